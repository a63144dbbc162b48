//! Questions, answers and records as plain data.

use std::net::{Ipv4Addr, Ipv6Addr};

use tribune_state::excerpt::Subject;

use crate::v1::query::{Execution, QuerySource, Rows};

/// A question of a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Question<'a> {
    /// The name as the client wrote it. The last dot is optional.
    pub name: &'a str,
    /// The requested type of records.
    pub kind: RecordKind,
    /// The highest number of records in the answer section, which depends on the client's
    /// transport.
    pub answers_max: usize,
    /// The client.
    pub query_source: &'a QuerySource,
    /// The instances of a prepared query in other datacenters, if those were asked.
    pub found: Option<&'a Rows>,
}

/// A type of records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // Named as in RFC 1035, 2782, 3596 and 5936.
pub enum RecordKind {
    A,
    Aaaa,
    Any,
    Axfr,
    Cname,
    Ns,
    Ptr,
    Soa,
    Srv,
    Txt,
    /// A type that this zone does not have.
    Other,
}

/// A response code (RFC 1035, section 4.1.1), with the number it has on the wire.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Rcode {
    /// The name exists, with or without records of the requested type.
    #[default]
    NoError = 0,
    /// The packet is invalid.
    FormErr = 1,
    /// The server cannot answer at the moment.
    ServFail = 2,
    /// The name does not exist.
    NxDomain = 3,
    /// The server does not support this operation.
    NotImp = 4,
    /// The name belongs to another zone, and there is no recursor.
    Refused = 5,
}

/// The answer to a question.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Answer {
    /// The response code.
    pub rcode: Rcode,
    /// Whether this server is an authority for the zone.
    pub authoritative: bool,
    /// Where to find missing records. The rest of this answer is for the case that nothing is found
    /// there.
    pub elsewhere: Option<Elsewhere>,
    /// Whether records are missing because of a limit.
    pub truncated: bool,
    /// Whether the address of the client decides the order of the records.
    pub depends_on_client: bool,
    /// The requested records, in random order.
    pub answers: Vec<Record>,
    /// The records of the zone itself.
    pub authority: Vec<Record>,
    /// Records that the client would ask for next.
    pub additionals: Vec<Record>,
}

/// Where to find records that this datacenter does not have.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Elsewhere {
    /// At a recursor: the name, or the host that it leads to, belongs to another zone.
    Recursor,
    /// Here, once the leader has confirmed that the state of this server is current.
    Leader,
    /// Here, once a server has confirmed this client agent's view of the subject.
    View(Subject),
    /// At a server, because this client agent has no view for the question.
    Server,
    /// In the datacenter that the name contains.
    Datacenter(String),
    /// In the other datacenters of a prepared query without instances here. Ask the same question
    /// again with the instances that they have [found](Question::found).
    Query(Box<Execution>),
}

/// A record of the zone.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Record {
    /// The name of the record.
    pub owner: Owner,
    /// How long clients may cache the record, in seconds.
    pub ttl: u32,
    /// The content of the record.
    pub data: RecordData,
}

/// The name of a record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Owner {
    /// The name in the question, as the client wrote it.
    Question,
    /// Another name, without the last dot.
    Name(String),
}

/// The content of a record. Names have no last dot.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RecordData {
    /// An IPv4 address.
    A(Ipv4Addr),
    /// An IPv6 address.
    Aaaa(Ipv6Addr),
    /// The canonical name.
    Cname(String),
    /// A name server of the zone.
    Ns(String),
    /// The name of an address.
    Ptr(String),
    /// The zone itself (RFC 1035, section 3.3.13).
    Soa(Box<SoaData>),
    /// The location of a service (RFC 2782).
    Srv {
        /// Clients try the lowest first. It is always 1 in this zone.
        priority: u16,
        /// The share of clients among instances of equal priority.
        weight: u16,
        /// The port.
        port: u16,
        /// The host.
        target: String,
    },
    /// A text of any length. The encoder splits it into pieces of at most 255 bytes.
    Txt(String),
}

/// The start of authority (RFC 1035, section 3.3.13). Times in seconds.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // Named as in the RFC.
pub struct SoaData {
    pub mname: String,
    pub rname: String,
    pub serial: u32,
    pub refresh: u32,
    pub retry: u32,
    pub expire: u32,
    pub minimum: u32,
}

impl Record {
    /// A record of the name in the question.
    pub const fn of_question(ttl: u32, data: RecordData) -> Self {
        Self { owner: Owner::Question, ttl, data }
    }

    /// A record of `name`.
    pub fn of(name: impl Into<String>, ttl: u32, data: RecordData) -> Self {
        Self { owner: Owner::Name(name.into()), ttl, data }
    }
}
