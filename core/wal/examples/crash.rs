//! Writes two batches, loses the end of the second one in a crash, and recovers the first. The file is a vector.

#![allow(clippy::print_stdout)]

use tribune_base::id::{Index, Term};
use tribune_wal::{Entry, Record, SegmentId, Tail, recover};

fn main() {
    let entry = |index, text: &'static str| {
        Record::Entry(Entry { index: Index(index), term: Term(1), payload: text.into() })
    };
    let (segment, mut tail, mut file) = (SegmentId(1), Tail::default(), Vec::new());
    tail.begin(segment, &mut file);
    tail.append(&[entry(1, "one"), entry(2, "two")], &mut file);
    // A real writer flushes the file first.
    tail.synced();

    tail.append(&[entry(3, "three")], &mut file);
    // The power fails before the last bytes are on the disk. A segment has its full length from the start.
    file.truncate(file.len() - 16);
    file.resize(4_096, 0);

    let recovered = recover(&[(segment, file.into())]);
    for entry in &recovered.entries {
        println!("entry {}: {:?}", entry.index, entry.payload);
    }
    println!("the log continues at {}", recovered.tail.position());
    assert!(recovered.entries.len() == 2 && recovered.torn && recovered.damage.is_none());
}
