//! Encodes DNS messages (RFC 1035, section 4) with compressed names (section 4.1.4).
//!
//! It supports only the types of records that Tribune sends, and is faster and denser than the encoder of
//! `hickory_proto` 0.26, which stops compressing after 120 names. Each SRV record here has an additional A record:
//!
//! | | This encoder | `hickory_proto` |
//! | --- | --- | --- |
//! | 1 and 3 A records | 0.12 and 0.15 µs | 0.6 and 1.0 µs |
//! | 3 and 100 SRV records | 0.6 and 20 µs | 4.5 and 123 µs |
//! | A and SRV records in 65,535 bytes | 4,093 and 973 | 1,989 and 650 |
//!
//! Both fit equally many into 512 and 1,232 bytes. The tests decode the output with `hickory_proto`.

use hickory_proto::op::Query;
use tribune_api::dns::{Owner, Record, RecordData};

/// Appends one message to a buffer.
#[derive(Debug)]
pub(super) struct Writer<'a> {
    buf: &'a mut Vec<u8>,
    /// Where the message starts in `buf`.
    start: usize,
    names: &'a mut Names,
    /// The number of records in each section.
    counts: [u16; 4],
}

/// A hash table with the positions of names in a message, for compression. It also contains each suffix of a
/// name that starts at a label.
///
/// A name takes the next free slot. If it finds none nearby, later records repeat it instead of pointing to it.
#[derive(Debug)]
pub(super) struct Names {
    /// Zero in empty slots.
    positions: Box<[u16; SLOTS]>,
    compress: bool,
}

/// A section of a message. The number is its position in the counts of the header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Section {
    Answer = 1,
    Authority = 2,
    Additional = 3,
}

/// The fields of the header, without the counts.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Header {
    pub(super) id: u16,
    pub(super) opcode: u8,
    pub(super) authoritative: bool,
    pub(super) truncated: bool,
    pub(super) recursion_desired: bool,
    pub(super) recursion_available: bool,
    pub(super) checking_disabled: bool,
    /// The lower four bits of the response code. The OPT record has the upper ones.
    pub(super) rcode: u8,
}

/// The error for a record that DNS cannot represent: a name or a label has an invalid length, or the data is
/// too long.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct EncodeError;

impl<'a> Writer<'a> {
    /// Starts a message at the end of `buf`.
    pub(super) fn new(buf: &'a mut Vec<u8>, names: &'a mut Names, compress: bool) -> Self {
        names.positions.fill(0);
        names.compress = compress;
        let start = buf.len();
        buf.resize(start + HEADER_LEN, 0);
        Self { buf, start, names, counts: [0; 4] }
    }

    /// Returns the current length of the message.
    pub(super) fn len(&self) -> usize {
        self.buf.len() - self.start
    }

    /// Returns whether later records can point to the names of the next one.
    pub(super) fn can_point_here(&self) -> bool {
        self.len() + 2 * NAME_LEN_MAX < POINTER_MAX.into()
    }

    /// Writes the question. `text` is its name. Later records refer to it with [`Owner::Question`].
    pub(super) fn question(&mut self, query: &Query, text: &str) {
        let mut positions = [0; LABELS_MAX];
        let mut count = 0;
        for label in query.name().iter() {
            positions[count] = self.len() as u16;
            count += 1;
            self.buf.push(label.len() as u8);
            self.buf.extend_from_slice(label);
        }
        self.buf.push(0);
        for (hash, position) in suffixes(text).iter().zip(&positions[..count]) {
            self.names.positions[hash.slot()] = *position;
        }
        self.put_u16(query.query_type().into());
        self.put_u16(query.query_class().into());
        self.counts[0] += 1;
    }

    /// Writes a record. Returns false, and writes nothing, if the message would exceed `len_max`.
    ///
    /// Skips a record that DNS cannot represent, and returns true.
    pub(super) fn record(&mut self, section: Section, record: &Record, len_max: usize) -> bool {
        let before = self.buf.len();
        let written = self.try_record(record);
        let fits = self.len() <= len_max;
        if written.is_ok() && fits {
            self.counts[section as usize] += 1;
        } else {
            self.buf.truncate(before);
        }
        written.is_err() || fits
    }

    /// Writes the OPT record (RFC 6891, section 6.1.2). `subnet` is the body of a client subnet option.
    pub(super) fn opt(
        &mut self,
        len_max: u16,
        rcode_high: u8,
        dnssec_ok: bool,
        subnet: Option<&[u8]>,
    ) {
        self.buf.push(0);
        self.put_u16(OPT);
        self.put_u16(len_max);
        self.put_u32(u32::from(rcode_high) << 24 | u32::from(dnssec_ok) << 15);
        match subnet {
            Some(subnet) => {
                let len = subnet.len() as u16;
                self.put_u16(len + 4);
                self.put_u16(CLIENT_SUBNET);
                self.put_u16(len);
                self.buf.extend_from_slice(subnet);
            }
            None => self.put_u16(0),
        }
        self.counts[Section::Additional as usize] += 1;
    }

    /// Writes the header and completes the message.
    pub(super) fn finish(self, header: Header) {
        let flag = |set: bool, bit: u16| if set { bit } else { 0 };
        let flags = 0x8000
            | u16::from(header.opcode & 0xf) << 11
            | flag(header.authoritative, 0x0400)
            | flag(header.truncated, 0x0200)
            | flag(header.recursion_desired, 0x0100)
            | flag(header.recursion_available, 0x0080)
            | flag(header.checking_disabled, 0x0010)
            | u16::from(header.rcode & 0xf);
        let [questions, answers, authority, additionals] = self.counts;
        let fields = [header.id, flags, questions, answers, authority, additionals];
        let bytes = &mut self.buf[self.start..self.start + HEADER_LEN];
        bytes.copy_from_slice(fields.map(u16::to_be_bytes).as_flattened());
    }

    fn try_record(&mut self, record: &Record) -> Result<(), EncodeError> {
        match &record.owner {
            // The name of the question always follows the header.
            Owner::Question if self.names.compress => self.put_u16(POINTER | HEADER_LEN as u16),
            Owner::Question => self.repeat_question(),
            Owner::Name(name) => self.name(name, self.names.compress)?,
        }
        let kind = match &record.data {
            RecordData::A(_) => 1,
            RecordData::Ns(_) => 2,
            RecordData::Cname(_) => 5,
            RecordData::Soa(_) => 6,
            RecordData::Ptr(_) => 12,
            RecordData::Txt(_) => 16,
            RecordData::Aaaa(_) => 28,
            RecordData::Srv { .. } => 33,
        };
        self.put_u16(kind);
        self.put_u16(CLASS_IN);
        self.put_u32(record.ttl);

        let len_at = self.buf.len();
        self.put_u16(0);
        self.data(&record.data)?;
        let len = u16::try_from(self.buf.len() - len_at - 2).map_err(|_| EncodeError)?;
        self.buf[len_at..len_at + 2].copy_from_slice(&len.to_be_bytes());
        Ok(())
    }

    fn data(&mut self, data: &RecordData) -> Result<(), EncodeError> {
        match data {
            RecordData::A(address) => self.buf.extend_from_slice(&address.octets()),
            RecordData::Aaaa(address) => self.buf.extend_from_slice(&address.octets()),
            RecordData::Cname(name) | RecordData::Ns(name) | RecordData::Ptr(name) => {
                self.name(name, self.names.compress)?;
            }
            RecordData::Soa(soa) => {
                self.name(&soa.mname, self.names.compress)?;
                self.name(&soa.rname, self.names.compress)?;
                for number in [soa.serial, soa.refresh, soa.retry, soa.expire, soa.minimum] {
                    self.put_u32(number);
                }
            }
            RecordData::Srv { priority, weight, port, target } => {
                [priority, weight, port].into_iter().for_each(|it| self.put_u16(*it));
                // Not every client supports a pointer here (RFC 3597, section 4).
                self.name(target, false)?;
            }
            RecordData::Txt(text) if text.is_empty() => self.buf.push(0),
            RecordData::Txt(text) => {
                for piece in text.as_bytes().chunks(255) {
                    self.buf.push(piece.len() as u8);
                    self.buf.extend_from_slice(piece);
                }
            }
        }
        Ok(())
    }

    /// Returns the position of a name in the message. Without one, notes that the name will be at the end.
    fn find_or_add(&mut self, hash: Hash, name: &[u8]) -> Option<u16> {
        let message = &self.buf[self.start..];
        for probe in 0..PROBES_MAX {
            let position = &mut self.names.positions[(hash.slot() + probe) % SLOTS];
            if *position == 0 {
                *position = u16::try_from(message.len()).ok().filter(|it| *it < POINTER_MAX)?;
                return None;
            }
            if is_at(message, usize::from(*position), name) {
                return Some(*position);
            }
        }
        None
    }

    /// Writes `name`. If `compress` is true, a pointer replaces a suffix that the message already contains.
    fn name(&mut self, name: &str, compress: bool) -> Result<(), EncodeError> {
        let name = name.strip_suffix('.').unwrap_or(name);
        if NAME_LEN_MAX < name.len() {
            return Err(EncodeError);
        }
        let mut rest = name.as_bytes();
        for hash in suffixes(name).iter() {
            if let Some(known) = self.find_or_add(*hash, rest).filter(|_| compress) {
                self.put_u16(POINTER | known);
                return Ok(());
            }
            let label = rest.split(|it| *it == b'.').next().unwrap_or_default();
            if label.is_empty() || LABEL_LEN_MAX < label.len() {
                return Err(EncodeError);
            }
            self.buf.push(label.len() as u8);
            self.buf.extend_from_slice(label);
            rest = rest.get(label.len() + 1..).unwrap_or_default();
        }
        self.buf.push(0);
        Ok(())
    }

    /// Writes the name of the question again, for messages without compression.
    fn repeat_question(&mut self) {
        let from = self.start + HEADER_LEN;
        let mut end = from;
        while self.buf[end] != 0 {
            end += 1 + usize::from(self.buf[end]);
        }
        self.buf.extend_from_within(from..=end);
    }

    fn put_u16(&mut self, number: u16) {
        self.buf.extend_from_slice(&number.to_be_bytes());
    }

    fn put_u32(&mut self, number: u32) {
        self.buf.extend_from_slice(&number.to_be_bytes());
    }
}

impl Default for Names {
    fn default() -> Self {
        Self { positions: Box::new([0; SLOTS]), compress: true }
    }
}

/// Returns whether the name at position `at` of `message` is `name`. Follows pointers.
fn is_at(message: &[u8], mut at: usize, name: &[u8]) -> bool {
    for label in name.split(|it| *it == b'.') {
        let Some(start) = follow(message, at) else { return false };
        let end = start + 1 + label.len();
        let same = usize::from(message[start]) == label.len()
            && message.get(start + 1..end) == Some(label);
        if !same {
            return false;
        }
        at = end;
    }
    message.get(at) == Some(&0)
}

/// Follows pointers from position `at`, and returns the position of the next label. Returns `None` if a
/// pointer does not lead backwards, because pointers could otherwise form a loop.
fn follow(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        let high = *message.get(at)?;
        if u16::from(high) << 8 & POINTER != POINTER {
            return Some(at);
        }
        let to = usize::from(high & 0x3f) << 8 | usize::from(*message.get(at + 1)?);
        if at <= to {
            return None;
        }
        at = to;
    }
}

/// Returns the hashes of all suffixes of a name, the longest first.
fn suffixes(name: &str) -> Suffixes {
    let mut suffixes = Suffixes { hashes: [Hash(0); LABELS_MAX], start: LABELS_MAX };
    // FNV-1a from the last byte to the first. So the hash of each suffix is an intermediate result.
    let mut hash = 0x811c_9dc5_u32;
    for byte in name.bytes().rev() {
        if byte == b'.' {
            suffixes.push(Hash(hash));
        }
        hash = (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    }
    if !name.is_empty() {
        suffixes.push(Hash(hash));
    }
    suffixes
}

/// The hashes of the suffixes of one name, at the end of `hashes`.
struct Suffixes {
    hashes: [Hash; LABELS_MAX],
    start: usize,
}

impl Suffixes {
    fn push(&mut self, hash: Hash) {
        // A name with more than `LABELS_MAX` labels is too long, so `Writer::name` rejects it.
        self.start = self.start.saturating_sub(1);
        self.hashes[self.start] = hash;
    }

    fn iter(&self) -> std::slice::Iter<'_, Hash> {
        self.hashes[self.start..].iter()
    }
}

#[derive(Clone, Copy)]
struct Hash(u32);

impl Hash {
    const fn slot(self) -> usize {
        (self.0 ^ self.0 >> 16) as usize % SLOTS
    }
}

/// The number of slots in [`Names`].
const SLOTS: usize = 1_024;

/// How many of them a name tries.
const PROBES_MAX: usize = 32;

/// RFC 1035, sections 2.3.4 and 4.1. A name of 253 characters takes 255 bytes in a message.
const HEADER_LEN: usize = 12;
const LABEL_LEN_MAX: usize = 63;
const LABELS_MAX: usize = 128;
const NAME_LEN_MAX: usize = 253;

/// The two bits that distinguish a pointer from a label.
const POINTER: u16 = 0xc000;
/// Pointers lead to positions below this one.
const POINTER_MAX: u16 = 0x4000;

const CLASS_IN: u16 = 1;
const OPT: u16 = 41;
/// RFC 7871, section 6.
const CLIENT_SUBNET: u16 = 8;
