//! Log entries.

use std::net::IpAddr;

use bytes::Bytes;
use minicbor::{Decode, Decoder, Encode};
use tribune_base::cbor::{self, Malformed};
use tribune_base::id::Uuid;
use tribune_base::time::{LeaderTime, WallTime};

use crate::format::{Format, fields};
use crate::receipt::Mark;
use crate::table::Command;

/// A log entry: the commands of one request or of one synchronisation.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Entry {
    /// The leader's wall-clock time when it proposed the entry.
    #[n(0)]
    pub stamp: WallTime,
    /// Whether one failed command prevents the others.
    #[n(1)]
    pub atomic: bool,
    /// Applied in this order, at one index.
    #[n(2)]
    pub commands: Vec<Command>,
    /// The time that deadlines in the state are compared with. Zero: the leader does not know it yet.
    #[n(3)]
    pub clock: LeaderTime,
    /// The client that made the request. Entries have it only while some keys have a history.
    #[n(4)]
    pub author: Option<Box<Author>>,
}

/// What the log has about an entry besides the entry itself.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Envelope {
    /// The format. An entry or a mark that needs a newer one raises it.
    pub format: Format,
    /// The write that the entry has, or asks about.
    pub mark: Option<Mark>,
}

/// The client that has requested a change.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Author {
    /// The public id of its token, if it has one.
    #[n(0)]
    pub accessor: Option<Uuid>,
    /// Its address. `None`: it uses a Unix socket.
    #[n(1)]
    pub address: Option<IpAddr>,
    /// The node whose agent received the request.
    #[n(2)]
    pub agent: String,
}

/// Why bytes are not a log entry of this release. The server must stop: without the entry, its state
/// would differ from that of the others.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are damaged, or contain a command of a later release.
    #[error("damaged, or written by a later release: {0}")]
    Malformed(#[from] Malformed),
    /// A later release wrote the entry in another format.
    #[error("entry format {version} needs a later release")]
    Version {
        /// The number of the format.
        version: u64,
    },
}

impl Entry {
    /// The oldest format that has all commands of the entry.
    pub fn format(&self) -> Format {
        self.commands.iter().map(Command::format).fold(Format::FIRST, Format::max)
    }

    /// The bytes for the log: the version of the format, and the entry.
    pub fn encode(&self) -> Bytes {
        Envelope::default().encode(self)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    ///
    /// The bytes are damaged, or a later release wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Envelope::decode(bytes).map(|(_, entry)| entry)
    }
}

impl Envelope {
    /// The format in which `entry` is written.
    pub fn format_of(self, entry: &Entry) -> Format {
        let of_mark = if self.mark.is_some() { Format::SECOND } else { Format::FIRST };
        self.format.max(of_mark).max(entry.format())
    }

    /// The bytes for the log: the version of the format, the entry with its fields, and the mark if there is one.
    pub fn encode(self, entry: &Entry) -> Bytes {
        // Most entries fit without growing. The log keeps a copy without spare capacity.
        let mut buf = Vec::with_capacity(1_000);
        let format = self.format_of(entry);
        cbor::encode_to(&mut buf, &format.0);
        fields::encode_to(&mut buf, entry, format);
        if let Some(mark) = &self.mark {
            cbor::encode_to(&mut buf, mark);
        }
        Bytes::copy_from_slice(&buf)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    ///
    /// The bytes are damaged, or a later release wrote them.
    pub fn decode(bytes: &[u8]) -> Result<(Self, Entry), DecodeError> {
        let (version, rest) = cbor::decode_first(bytes)?;
        let (mut entry, rest): (Entry, _) = match Format(version) {
            Format::FIRST => (cbor::decode(rest)?, &[][..]),
            format if format.is_supported() => cbor::decode_first(rest)?,
            _ => return Err(DecodeError::Version { version }),
        };
        let mut decoder = Decoder::new(rest);
        fields::decode_into(&mut entry, &mut decoder)?;
        let mark = &rest[decoder.position()..];
        let mark = (!mark.is_empty()).then(|| cbor::decode(mark)).transpose()?;
        Ok((Self { format: Format(version), mark }, entry))
    }
}

/// An entry without a time. The leader sets it.
impl From<Command> for Entry {
    fn from(command: Command) -> Self {
        vec![command].into()
    }
}

/// Several commands that do not depend on each other.
impl From<Vec<Command>> for Entry {
    fn from(commands: Vec<Command>) -> Self {
        Self { stamp: WallTime(0), atomic: false, commands, clock: LeaderTime(0), author: None }
    }
}

#[cfg(test)]
mod tests;
