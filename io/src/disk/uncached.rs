//! Reads a file slowly from the disk itself. The page cache can have bytes that the disk has lost.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::platform;

/// A file that is read in whole, aligned blocks, with a pause before each.
#[derive(Debug)]
pub(super) struct Uncached {
    file: File,
    /// The bytes of the file that follow the last block.
    rest: Range<u64>,
    buffer: Vec<u8>,
    /// The part of `buffer` that the caller has not got yet.
    unread: Range<usize>,
}

impl Uncached {
    /// Opens a file. Also returns its length.
    pub(super) fn open(path: &Path) -> io::Result<(Self, u64)> {
        let file = File::open(path)?;
        platform::bypass_page_cache(&file);
        let len = file.metadata()?.len();
        Ok((Self { file, rest: 0..len, buffer: vec![0; BLOCK_LEN + ALIGNMENT], unread: 0..0 }, len))
    }
}

impl Read for Uncached {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && !self.rest.is_empty() {
            thread::sleep(PAUSE);
            let start = self.buffer.as_ptr().align_offset(ALIGNMENT);
            let len = self.file.read_at(&mut self.buffer[start..][..BLOCK_LEN], self.rest.start)?;
            self.rest.start += len as u64;
            self.unread = start..start + len;
        }
        let len = (&self.buffer[self.unread.clone()]).read(out)?;
        self.unread.start += len;
        Ok(len)
    }
}

/// Direct reads need addresses and offsets that are multiples of a sector.
const ALIGNMENT: usize = 4096;
/// With [`PAUSE`], this gives 8 MiB a second.
const BLOCK_LEN: usize = 128 << 10;
const PAUSE: Duration = Duration::from_millis(16);
