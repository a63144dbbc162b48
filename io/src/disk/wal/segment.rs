//! Maps segments for reading.
#![allow(unsafe_code, reason = "only unsafe code can map a file: see `map`")]

use std::fs::File;
use std::io;

use bytes::Bytes;
use memmap2::{Advice, Mmap};

use crate::platform;

/// Maps `file` into memory and returns its content. Dropping the last slice of it removes the mapping.
///
/// Flushes the file first, because the caller treats the content as durable. An earlier process may have
/// written data that is only in the page cache.
pub(super) fn map(file: &File) -> io::Result<Bytes> {
    file.sync_data()?;
    if file.metadata()?.len() == 0 {
        return Ok(Bytes::new());
    }
    // SAFETY: While the bytes are borrowed, they must not change, and the file must not shrink. `Lock` keeps
    // other processes out of the directory. The parent module never writes to a segment while it is mapped,
    // and never truncates one. All blocks of a segment are allocated before it is used.
    let map = unsafe { Mmap::map(file)? };
    // Ignore an error: the advice only makes reading faster.
    _ = map.advise(Advice::Sequential);
    platform::load_mapping(&map)?;
    Ok(Bytes::from_owner(map))
}
