//! Decodes questions, and encodes answers within the length that the client accepts.
//!
//! The scope of an answer that depends on the client subnet (RFC 7871) is that subnet. Other answers have the scope 0,
//! so resolvers share them among all clients.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use hickory_proto::op::{Edns, Message};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use hickory_proto::rr::{Name, RData};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder, NameEncoding};
use tribune_api::dns::{
    self, Answer, Config, Destination, ForwardedQuestion, Owner, Question, Rcode, RecordData,
    RecordKind,
};
use tribune_api::query::QuerySource;
use tribune_core::View;
use tribune_core::request::dns::Attempt;
use tribune_core::saved_cache::AnswerKey;

use super::encode::{Header, Names, Section, Writer};

/// The transport of a question and its response.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Transport {
    /// UDP. Responses have at most 512 bytes, unless the client announces with EDNS that it accepts more.
    Udp,
    /// TCP.
    Tcp,
}

/// A question from a client.
#[derive(Clone, Debug)]
pub(super) struct ReceivedQuestion {
    pub(super) packet: Bytes,
    pub(super) transport: Transport,
    pub(super) from: SocketAddr,
}

impl ReceivedQuestion {
    pub(super) fn new(packet: &[u8], transport: Transport, from: SocketAddr) -> Self {
        Self { packet: Bytes::copy_from_slice(packet), transport, from }
    }

    /// Returns the question for another agent, which answers it with these settings. It has no token yet.
    pub(super) fn forwarded(&self, config: &Config) -> ForwardedQuestion {
        let client_datacenter = config.client_datacenter.as_ref().unwrap_or(&config.datacenter);
        ForwardedQuestion {
            packet: self.packet.clone(),
            tcp: self.transport == Transport::Tcp,
            client: self.from.ip(),
            node: config.node.clone(),
            zone: Config { client_datacenter: Some(client_datacenter.clone()), ..config.clone() },
            translate_wan_addrs: config.translate_wan_addrs,
            token: None,
        }
    }
}

/// Returns the client at the address `from`. Its agent is unknown.
pub(super) fn caller_at(from: SocketAddr) -> QuerySource {
    QuerySource { ip: Some(from.ip().to_canonical()), ..QuerySource::default() }
}

/// Returns an error response to `packet`, or nothing if `packet` is not a request.
pub(super) fn refuse(packet: &[u8], rcode: Rcode) -> Vec<u8> {
    let mut response = Vec::new();
    if let Some(header) = request_header(packet) {
        let mut names = Names::default();
        let mut writer = Writer::new(&mut response, &mut names, true);
        // Clients use the question to match a response with their request.
        let message = Message::from_vec(packet);
        if let Some([query]) = message.as_ref().ok().map(|it| it.queries.as_slice()) {
            writer.question(query, "");
        }
        if let Some(edns) =
            Client::new(Transport::Udp, message.ok().and_then(|it| it.edns).as_ref()).edns
        {
            writer.opt(edns.len_max, 0, edns.dnssec_ok, None);
        }
        writer.finish(Header { rcode: rcode as u8, ..header });
    }
    response
}

/// Returns the key of the responses that suit a question, once they are [`adapted`].
pub(super) fn answer_key(
    received: &ReceivedQuestion,
    attempt: &Attempt,
    view: &View,
    config: &Config,
) -> Option<AnswerKey> {
    let ReceivedQuestion { packet, transport, .. } = received;
    with_question(packet, |message, question| {
        let (spelled, kind_and_class) = first_question(packet)?;
        let client = Client::new(*transport, message.edns.as_ref());
        let subnet = client.edns.as_ref().and_then(|it| it.subnet.as_deref()).unwrap_or_default();
        let form = [&spelled.to_ascii_lowercase(), kind_and_class, subnet].concat();
        let format = u32::from(client.edns.is_some()) << 16 | client.len_max as u32;
        Some(AnswerKey::new(attempt, view, question, config, form).with_format(format))
    })
}

/// Decodes a packet, and passes on the name and the type of its question.
pub(super) fn with_question<T>(
    packet: &[u8],
    read: impl FnOnce(&Message, &Question<'_>) -> Option<T>,
) -> Option<T> {
    let message = Message::from_vec(packet).ok()?;
    let query = message.queries.first()?;
    let (mut name, kind) = (String::new(), kind(query.query_type().into()));
    write_name(query.name(), &mut name);
    let question = Question {
        name: &name,
        kind,
        answers_max: 0,
        query_source: &QuerySource::default(),
        found: None,
    };
    read(&message, &question)
}

/// Returns the response to an earlier question as one to this question: with its id, flags, spelling and EDNS, and with the
/// records that fit and are not `withdrawn`. `None`: all are withdrawn, and only servers know whether the name has others.
pub(super) fn adapted(
    response: &[u8],
    withdrawn: &BTreeSet<&Destination>,
    question: &ReceivedQuestion,
    config: &Config,
) -> Option<Vec<u8>> {
    let (mut message, request) =
        (Message::from_vec(response).ok()?, Message::from_vec(&question.packet).ok()?);
    let client = Client::new(question.transport, request.edns.as_ref());
    let count = message.answers.len();
    message.answers.retain(|it| destination(&it.data).is_none_or(|it| !withdrawn.contains(&it)));
    if message.answers.len() < count {
        let name = request.queries.first()?.name();
        message.answers.iter().find(|it| it.name == *name)?;
        message.answers.iter().find(|it| !matches!(it.data, RData::CNAME(_)))?;
        drop_unused_hosts(&mut message);
    }
    message.metadata.id = request.metadata.id;
    message.metadata.recursion_desired = request.metadata.recursion_desired;
    message.metadata.checking_disabled = request.metadata.checking_disabled;
    message.metadata.truncation &= client.transport == Transport::Udp;
    message.queries = request.queries;
    message.edns = client.edns.as_ref().map(|own| {
        let mut edns = message.edns.take().unwrap_or_default();
        edns.set_max_payload(own.len_max).set_dnssec_ok(own.dnssec_ok);
        edns
    });
    loop {
        let encoded = encode(&message, config)?;
        if encoded.len() <= client.len_max {
            return Some(encoded);
        }
        let count = message.answers.len().checked_sub(1)? * 3 / 4;
        message.answers.truncate(count);
        drop_unused_hosts(&mut message);
        message.metadata.truncation |= config.enable_truncate || count == 0;
    }
}

pub(super) fn encode(message: &Message, config: &Config) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    if config.disable_compression {
        encoder.set_name_encoding(NameEncoding::Uncompressed);
    }
    message.emit(&mut encoder).ok()?;
    Some(bytes)
}

/// Returns whether a response had room for another instance, so that it omits none.
pub(super) fn is_complete(response: &[u8], asked: &ReceivedQuestion, config: &Config) -> bool {
    let has_room = with_question(&asked.packet, |message, question| {
        let client = Client::new(asked.transport, message.edns.as_ref());
        let count = u16::from_be_bytes(*response.get(6..)?.first_chunk()?);
        Some(
            usize::from(count) < client.answers_max(question.kind, config)
                && response.len() + INSTANCE_LEN <= client.len_max,
        )
    });
    has_room == Some(true)
}

/// Returns the names that the aliases in a response lead to.
pub(super) fn aliases(response: &[u8]) -> Vec<String> {
    // Most responses have none, and need no decoding. These bytes are the type and the class of an alias.
    if !response.windows(4).any(|it| it == [0, 5, 0, 1]) {
        return Vec::new();
    }
    let answers = Message::from_vec(response).map(|it| it.answers).unwrap_or_default();
    let aliases = answers.iter().filter(|it| matches!(it.data, RData::CNAME(_)));
    aliases.filter_map(|it| Some(destination(&it.data)?.0)).collect()
}

/// Keeps only the additional records about the hosts of SRV records.
fn drop_unused_hosts(Message { answers, additionals, .. }: &mut Message) {
    additionals.retain(|host| {
        answers.iter().any(|it| matches!(&it.data, RData::SRV(it) if it.target == host.name))
    });
}

fn destination(data: &RData) -> Option<Destination> {
    let host = |name: &Name| {
        let mut text = String::new();
        write_name(name, &mut text);
        text.trim_end_matches('.').to_ascii_lowercase()
    };
    if let RData::SRV(it) = data {
        Some((host(&it.target), Some(it.port)))
    } else if let RData::CNAME(it) = data {
        Some((host(it), None))
    } else {
        data.ip_addr().map(|it| (it.to_string(), None))
    }
}

/// Returns the name of the first question in a message, and its type and class.
pub(super) fn first_question(message: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut end = HEADER_LEN;
    while *message.get(end)? != 0 {
        end += 1 + usize::from(message[end]);
    }
    Some((&message[HEADER_LEN..end], message.get(end + 1..end + 5)?))
}

/// Returns the name with these labels in lower case, with the backslashes of [`write_name`]. It is empty if they are too long.
pub(super) fn text_of_labels<'a>(labels: &[u8], buffer: &'a mut [u8; NAME_LEN_MAX]) -> &'a str {
    let Some(text) = buffer.get_mut(..labels.len()) else { return "" };
    // Without the lengths of the labels, this loop can take many bytes at once.
    for (byte, written) in labels.iter().zip(text.iter_mut()) {
        *written = if is_plain(*byte) { byte.to_ascii_lowercase() } else { b'\\' };
    }
    let mut at = 0;
    while let Some(len) = labels.get(at) {
        text[at] = b'.';
        at += 1 + usize::from(*len);
    }
    str::from_utf8(text.get(1..).unwrap_or_default()).unwrap_or_default()
}

/// The length of a name in a message (RFC 1035, section 2.3.4).
pub(super) const NAME_LEN_MAX: usize = 255;

/// Whether a byte of a label can be part of a name in the catalog.
const fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && !matches!(byte, b'.' | b'\\')
}

/// Returns the response code of a message.
pub(super) fn rcode(message: &[u8]) -> Option<u8> {
    message.get(3).map(|it| it & 0x0f)
}

/// Returns the maximum length of a response to `request`.
pub(super) fn len_max(transport: Transport, request: &Message) -> usize {
    Client::new(transport, request.edns.as_ref()).len_max
}

/// The properties of a client that determine the form of its response.
#[derive(Debug)]
pub(super) struct Client {
    transport: Transport,
    /// The maximum length of a message to the client.
    len_max: usize,
    /// The EDNS parameters of the request (RFC 6891), if it has any.
    edns: Option<ClientEdns>,
    /// Whether the request has an EDNS version that this server does not support.
    pub(super) version_unknown: bool,
}

#[derive(Debug)]
struct ClientEdns {
    len_max: u16,
    dnssec_ok: bool,
    /// The body of a client subnet option (RFC 7871).
    subnet: Option<Vec<u8>>,
    /// The address in that option.
    addr: Option<IpAddr>,
}

impl Client {
    pub(super) fn new(transport: Transport, edns: Option<&Edns>) -> Self {
        let version_unknown = edns.is_some_and(|it| it.version() != 0);
        let edns = edns.map(|it| ClientEdns {
            len_max: it.max_payload().clamp(UDP_LEN, UDP_LEN_MAX),
            dnssec_ok: it.flags().dnssec_ok,
            subnet: it.option(EdnsCode::Subnet).and_then(subnet_response),
            addr: it.option(EdnsCode::Subnet).and_then(subnet_addr),
        });
        let len_max = match transport {
            Transport::Udp => edns.as_ref().map_or(UDP_LEN, |it| it.len_max),
            Transport::Tcp => TCP_LEN_MAX,
        };
        Self { transport, len_max: len_max.into(), edns, version_unknown }
    }

    /// Returns `caller` with the address of the original client, if a resolver has sent it in a client subnet
    /// option.
    pub(super) fn caller<'a>(&self, caller: &'a QuerySource) -> Cow<'a, QuerySource> {
        match self.edns.as_ref().and_then(|it| it.addr) {
            Some(ip) => Cow::Owned(QuerySource { ip: Some(ip), ..caller.clone() }),
            None => Cow::Borrowed(caller),
        }
    }

    /// Returns whether the client gets at most [`UDP_ANSWERS_MAX`] records, even if more would fit.
    fn gets_few_records(&self) -> bool {
        self.transport == Transport::Udp && self.len_max <= UDP_LEN.into()
    }

    /// Returns the maximum number of records to select. Encoding may omit some of them to limit the length.
    pub(super) fn answers_max(&self, kind: RecordKind, config: &Config) -> usize {
        match (self.transport, kind) {
            _ if self.gets_few_records() => match config.udp_answer_limit {
                0 => UDP_ANSWERS_MAX,
                limit => limit.min(UDP_ANSWERS_MAX),
            },
            (_, RecordKind::Srv) => SRV_ANSWERS_MAX.min(self.len_max / RECORD_LEN_MIN),
            (Transport::Udp, _) => self.len_max / RECORD_LEN_MIN,
            (Transport::Tcp, _) => TCP_ANSWERS_MAX,
        }
    }

    /// Returns the length of the OPT record in the response.
    fn opt_len(&self) -> usize {
        let subnet = |it: &ClientEdns| it.subnet.as_ref().map_or(0, |it| 4 + it.len());
        self.edns.as_ref().map_or(0, |it| OPT_LEN + subnet(it))
    }
}

/// Writes `answer`, and omits the records that do not fit, additional ones first. Services are an exception:
/// without the address of an instance, the client would need another question. So this omits both the
/// instance and its address.
///
/// Omitted additional records do not set the truncation bit, because they are optional (RFC 2181, section 9).
/// The limit of [`Client::gets_few_records`] does not set it either, because every client would then repeat
/// its question over TCP.
pub(super) fn write(
    mut writer: Writer<'_>,
    header: Header,
    answer: &Answer,
    client: &Client,
    config: &Config,
) {
    let len_max = client.len_max.saturating_sub(client.opt_len());
    let fits = |section, writer: &mut Writer<'_>, records: &[dns::Record]| {
        records.iter().all(|it| writer.record(section, it, len_max))
    };
    let before = writer.len();
    let selected_all = !answer.truncated || client.gets_few_records();
    let (mut is_complete, is_empty);
    if client.edns.is_some() && client.transport == Transport::Udp && is_service(answer) {
        let compress = !config.disable_compression;
        is_complete = write_service(&mut writer, answer, len_max, compress) && selected_all;
        is_empty = writer.len() == before;
    } else {
        is_complete = fits(Section::Answer, &mut writer, &answer.answers) && selected_all;
        is_empty = writer.len() == before;
        is_complete &= fits(Section::Authority, &mut writer, &answer.authority);
        fits(Section::Additional, &mut writer, &answer.additionals);
    }

    if let Some(edns) = &client.edns {
        let rcode_high = if client.version_unknown { BADVERS_HIGH } else { 0 };
        let scoped = edns.subnet.as_deref().filter(|_| answer.depends_on_client).map(with_scope);
        let subnet = scoped.as_deref().or(edns.subnet.as_deref());
        writer.opt(edns.len_max, rcode_high, edns.dnssec_ok, subnet);
    }
    // The truncation bit asks the client to repeat the question over TCP, so it is only for UDP.
    let may_truncate = config.enable_truncate || is_empty;
    let truncated = !is_complete && may_truncate && client.transport == Transport::Udp;
    writer.finish(Header {
        authoritative: answer.authoritative,
        truncated,
        rcode: answer.rcode as u8,
        ..header
    });
}

/// Returns whether `answer` contains the instances of a service (SRV records).
fn is_service(answer: &Answer) -> bool {
    let srv = |it: &dns::Record| matches!(it.data, RecordData::Srv { .. });
    answer.answers.first().is_some_and(srv) && answer.authority.is_empty()
}

/// Writes the instances of a service and the addresses of their hosts, and then other records about these
/// hosts if they fit. Returns whether all instances fit.
fn write_service(writer: &mut Writer<'_>, answer: &Answer, len_max: usize, compress: bool) -> bool {
    // The additional records have the same order as the instances.
    let is_address = |it: &&dns::Record| address_len(it, compress) != 0;
    let addresses = || answer.additionals.iter().filter(is_address);
    // `reserved` is the length of the addresses of all instances up to the current one.
    let (mut unreserved, mut reserved, mut count) = (addresses().peekable(), 0, 0);
    for instance in &answer.answers {
        let mut needed = reserved;
        while let Some(address) = unreserved.next_if(|it| is_about(it, instance)) {
            needed += address_len(address, compress && writer.can_point_here());
        }
        // Always write the first instance, even if its addresses do not fit.
        let room = if count == 0 { len_max } else { len_max.saturating_sub(needed) };
        if !writer.record(Section::Answer, instance, room) {
            break;
        }
        (reserved, count) = (needed, count + 1);
    }
    let is_complete = count == answer.answers.len();
    let written = answer.answers[..count].iter().filter(|_| !is_complete);
    let hosts: BTreeSet<_> = written.filter_map(target_of).collect();
    let is_needed = |it: &&dns::Record| {
        is_complete || matches!(&it.owner, Owner::Name(name) if hosts.contains(name))
    };
    let others = answer.additionals.iter().filter(|it| !is_address(it));
    let mut additionals = addresses().chain(others).filter(is_needed);
    additionals.all(|it| writer.record(Section::Additional, it, len_max));
    is_complete
}

/// Returns the host of a service instance.
const fn target_of(instance: &dns::Record) -> Option<&String> {
    if let RecordData::Srv { target, .. } = &instance.data { Some(target) } else { None }
}

/// Returns whether `additional` is about the host of a service instance.
fn is_about(additional: &dns::Record, instance: &dns::Record) -> bool {
    matches!(&additional.owner, Owner::Name(name) if Some(name) == target_of(instance))
}

/// Returns the encoded length of an address record, or zero for other records. With compression, a
/// pointer replaces the name.
const fn address_len(record: &dns::Record, compress: bool) -> usize {
    let name_len = match &record.owner {
        Owner::Name(name) if !compress => name.len() + 2,
        Owner::Name(_) | Owner::Question => 2,
    };
    // Type, class, TTL and the length of the data.
    let head_len = name_len + 10;
    match record.data {
        RecordData::A(_) => head_len + 4,
        RecordData::Aaaa(_) => head_len + 16,
        RecordData::Cname(_)
        | RecordData::Ns(_)
        | RecordData::Ptr(_)
        | RecordData::Soa(_)
        | RecordData::Srv { .. }
        | RecordData::Txt(_) => 0,
    }
}

/// Returns the header for the response to `packet`, or `None` if `packet` is not a request.
pub(super) fn request_header(packet: &[u8]) -> Option<Header> {
    let [id_high, id_low, high, low, ..] = *packet.first_chunk::<12>()?;
    let is_response = high & 0x80 != 0;
    (!is_response).then_some(Header {
        id: u16::from_be_bytes([id_high, id_low]),
        opcode: high >> 3 & 0xf,
        recursion_desired: high & 0x01 != 0,
        checking_disabled: low & 0x10 != 0,
        ..Header::default()
    })
}

/// Replaces `text` by `name`. A backslash stands for each byte that cannot be part of a name in the catalog.
/// A dot within a label, for example, would otherwise separate two labels.
pub(super) fn write_name(name: &Name, text: &mut String) {
    text.clear();
    for label in name.iter() {
        if !text.is_empty() {
            text.push('.');
        }
        text.extend(label.iter().map(|it| if is_plain(*it) { char::from(*it) } else { '\\' }));
    }
}

/// Returns the body of the client subnet option for the response. Its scope is zero, so resolvers may give the
/// answer to all their clients.
fn subnet_response(option: &EdnsOption) -> Option<Vec<u8>> {
    let EdnsOption::Subnet(subnet) = option else { return None };
    let response = ClientSubnet::new(subnet.addr(), subnet.source_prefix(), 0);
    Vec::try_from(&response).ok()
}

/// Returns the body of a client subnet option that limits the answer to the subnet in it (RFC 7871, section 7.2.1).
fn with_scope(subnet: &[u8]) -> Vec<u8> {
    let mut scoped = subnet.to_vec();
    if let [_, _, source_prefix, scope_prefix, ..] = &mut scoped[..] {
        *scope_prefix = *source_prefix;
    }
    scoped
}

fn subnet_addr(option: &EdnsOption) -> Option<IpAddr> {
    let EdnsOption::Subnet(subnet) = option else { return None };
    Some(subnet.addr())
}

pub(super) const fn kind(number: u16) -> RecordKind {
    match number {
        1 => RecordKind::A,
        2 => RecordKind::Ns,
        5 => RecordKind::Cname,
        6 => RecordKind::Soa,
        12 => RecordKind::Ptr,
        16 => RecordKind::Txt,
        28 => RecordKind::Aaaa,
        33 => RecordKind::Srv,
        252 => RecordKind::Axfr,
        255 => RecordKind::Any,
        _ => RecordKind::Other,
    }
}

pub(super) const HEADER_LEN: usize = 12;

/// The maximum length of a UDP response without EDNS (RFC 1035, section 4.2.1).
const UDP_LEN: u16 = 512;

/// The most bytes that a UDP packet carries over IPv4.
const UDP_LEN_MAX: u16 = 65_507;

/// The maximum length of a message over TCP, whose length prefix has 16 bits.
const TCP_LEN_MAX: u16 = u16::MAX;

/// The maximum number of records in a UDP response without EDNS, even if the settings allow more.
const UDP_ANSWERS_MAX: usize = 8;

/// The maximum number of records in a TCP response.
const TCP_ANSWERS_MAX: usize = 4_096;

/// The maximum number of SRV records in any response.
const SRV_ANSWERS_MAX: usize = 1_024;

/// The length of the shortest record, which has an IPv4 address.
const RECORD_LEN_MIN: usize = 16;

/// The length of the records of an instance with a long name.
const INSTANCE_LEN: usize = 160;

/// The length of an OPT record without options.
const OPT_LEN: usize = 11;

/// The upper bits of the response code 16, which reports an unknown EDNS version (RFC 6891, section
/// 9). The lower bits are zero.
const BADVERS_HIGH: u8 = 1;
