//! The chunks of a backup during its upload.
//!
//! A snapshot of the server must contain them, although the upload has their rows already. So a chunk shares its long
//! rows with the upload, and encodes them again for a snapshot.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use minicbor::Decoder;
use tribune_base::cbor;

use super::{Loader, RestoreError, Value, value};
use crate::table::Record;

/// A chunk that a [`Loader`] has added.
#[derive(Clone)]
pub(crate) struct KeptChunk(Arc<[Part]>);

enum Part {
    /// Short values.
    Encoded(Bytes),
    Long(Box<Record>),
}

impl Loader {
    /// Like [`add`](Self::add), and returns what it takes to write the chunk again.
    pub(crate) fn add_and_keep(&mut self, chunk: &[u8]) -> Result<KeptChunk, RestoreError> {
        let encoded = |bytes: &[u8]| Part::Encoded(Bytes::copy_from_slice(bytes));
        let (mut decoder, mut parts, mut kept) = (Decoder::new(chunk), Vec::new(), 0);
        while decoder.position() < chunk.len() {
            let start = decoder.position();
            let value = value(&mut decoder, !self.has_header)?;
            if let Value::Record(record) = &value
                && LONG <= decoder.position() - start
            {
                parts.extend((kept < start).then(|| encoded(&chunk[kept..start])));
                parts.push(Part::Long(record.clone().into()));
                kept = decoder.position();
            }
            self.add_value(value)?;
        }
        parts.push(encoded(&chunk[kept..]));
        Ok(KeptChunk(parts.into()))
    }
}

impl KeptChunk {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::new();
        for part in &*self.0 {
            match part {
                Part::Encoded(values) => bytes.extend_from_slice(values),
                Part::Long(record) => cbor::encode_to(&mut bytes, record),
            }
        }
        bytes.into()
    }
}

impl PartialEq for KeptChunk {
    fn eq(&self, other: &Self) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for KeptChunk {}

impl fmt::Debug for KeptChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_bytes().fmt(f)
    }
}

/// From this length on, a record takes less memory than its encoding.
const LONG: usize = 512;

#[test]
fn a_kept_chunk_shares_its_long_rows_and_gives_the_same_bytes() {
    use crate::{Store, kv};

    let mut store = Store::default();
    for (at, len) in (1..).zip([9, 600, 70_000, 0, 30_000, 30_000, 5]) {
        let (key, value) = (format!("k{at}").into(), vec![7; len].into());
        store.apply(tribune_base::id::Index(at), &kv::Command::Set { key, value, flags: 0 }.into());
    }
    let (mut loader, mut shared) = (Loader::for_backup(), 0);
    for chunk in store.view().to_chunks() {
        let kept = loader.add_and_keep(&chunk).unwrap();
        assert_eq!(kept.to_bytes(), chunk);
        for part in &*kept.0 {
            if let Part::Long(record) = part
                && let Record::Kv(kv::Record::Entry(entry)) = &**record
            {
                let row = loader.state().all().kv_get(entry.key()).1.unwrap();
                shared += usize::from(std::ptr::eq(row.value(), entry.value()));
            }
        }
    }
    assert_eq!((shared, loader.finish().as_ref()), (4, Ok(store.view())));
}
