//! Reads a stream of changes.

use std::io::{self, Write};

/// Server-sent events that arrive in pieces.
#[derive(Debug, Default)]
pub struct Events {
    /// The beginning of an event whose end has not arrived.
    event: Vec<u8>,
    /// The id of the last event, from which another connection continues.
    pub id: Option<String>,
    /// Set by the comment that the token has hidden changes.
    pub(crate) is_filtered: bool,
}

impl Events {
    /// Writes the data of the events in `bytes` to `out`, one line for each event.
    pub fn read(&mut self, bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
        for part in bytes.split_inclusive(|it| *it == b'\n') {
            self.event.extend_from_slice(part);
            if !self.event.ends_with(b"\n\n") {
                continue;
            }
            for line in std::mem::take(&mut self.event).split_inclusive(|it| *it == b'\n') {
                self.is_filtered |= line == b": filtered\n";
                if let Some(id) = line.strip_prefix(b"id: ") {
                    self.id = Some(String::from_utf8_lossy(id).trim_end().to_owned());
                } else if let Some(data) = line.strip_prefix(b"data: ") {
                    out.write_all(data)?;
                }
            }
        }
        Ok(())
    }

    /// The connection has ended. The next one repeats an event that was cut off.
    pub(crate) fn discard_incomplete(&mut self) {
        self.event.clear();
    }
}

#[test]
fn an_event_that_is_cut_off_is_neither_printed_nor_skipped() {
    let (mut events, mut out) = (Events::default(), Vec::new());
    events.read(b"id: 7\n\nid: 9\ndata: [", &mut out).unwrap();
    events.discard_incomplete();
    assert_eq!(events.id.as_deref(), Some("7"));
    events.read(b"id: 9\ndata: [1]\n\n", &mut out).unwrap();
    assert_eq!(out, b"[1]\n");
}

#[test]
fn each_event_is_printed_on_one_line_even_if_it_arrives_in_pieces() {
    let text = b"id: 7\n\nid: 9\ndata: [1]\n\nevent: compacted\nid: 12\ndata: {}\n\n";
    for len in 1..text.len() {
        let (mut events, mut out) = (Events::default(), Vec::new());
        text.chunks(len).for_each(|it| events.read(it, &mut out).unwrap());
        assert_eq!(out, b"[1]\n{}\n", "in pieces of {len} bytes");
        assert_eq!(events.id.as_deref(), Some("12"));
    }
}
