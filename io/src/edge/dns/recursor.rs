//! Queries to recursors, for names in other zones and for the addresses of hosts with such names.
//!
//! The agent caches no responses, but remembers failures for a short time. It sends each question from a new
//! socket with a random id. It accepts only a response to this socket with the same id and the same question
//! (RFC 5452).
//!
//! The recursors are asked one after the other, and one that has failed ten times in a row is asked last. At most 256
//! questions are in progress. With several recursors, 4,096 more wait for up to three seconds, and further ones get
//! SERVFAIL.

use std::collections::VecDeque;
use std::io;
use std::mem::DropGuard;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tokio::time::{self, Instant};
use tracing::debug;
use tribune_api::dns::name::{self, Lookup, NameError};
use tribune_api::dns::{Config, Rcode, Recursors};
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::recursor_health::RecursorHealth;
use super::wire::{
    HEADER_LEN, ReceivedQuestion, Transport, encode, first_question, len_max, rcode, refuse,
    write_name,
};
use crate::entropy;
use crate::net;

/// The client for recursors. All DNS sockets of an agent share it.
#[derive(Debug)]
pub struct Recursion {
    /// A permit for each question that may still be sent.
    permits: Semaphore,
    /// A permit for each question that may wait for one of those.
    places: Semaphore,
    health: RecursorHealth,
    /// The sockets of the questions in progress. If a question arrives from one of them, this agent is
    /// configured as its own recursor.
    origins: Mutex<Vec<Origin>>,
    /// The questions that no recursor could answer, with the times of the failures, the oldest first. The
    /// agent does not repeat them for a while (RFC 9520). Otherwise agents that are configured as each
    /// other's recursors would ask each other without end.
    failures: Mutex<VecDeque<(Instant, Question)>>,
}

/// The transport, the address and the port of a socket.
type Origin = (Transport, IpAddr, u16);

/// The transport of a question, and its packet without the id.
type Question = (Transport, Vec<u8>);

/// Returns the final response to `question`. `response` is the one from the catalog. A response of a recursor
/// may replace it or add records to it.
pub(super) async fn complete(
    recursion: Option<&Arc<Recursion>>,
    question: &ReceivedQuestion,
    config: &Arc<Config>,
    response: Bytes,
) -> Bytes {
    let Some(recursion) = recursion else { return response };
    if config.recursors.addrs.is_empty() || response.len() < HEADER_LEN {
        return response;
    }
    let Ok(request) = Message::from_vec(&question.packet) else { return response };
    let unknown = response[2] & AUTHORITATIVE == 0;
    let mut response = if is_for_recursors(&request, unknown, config) {
        recursion.forward(question, &request, config).await
    } else {
        let extended = recursion.add_addresses(question, &request, config, &response).await;
        extended.unwrap_or_else(|| response.into())
    };
    response[3] |= RECURSION_AVAILABLE;
    response.into()
}

/// Returns the response to `question` if no server has answered it. The response is authoritative unless
/// recursors may know the name.
pub(super) fn failure(question: &ReceivedQuestion, config: &Config) -> Bytes {
    let mut response = refuse(&question.packet, Rcode::ServFail);
    if let (Ok(request), Some(flags)) = (Message::from_vec(&question.packet), response.get_mut(2))
        && !is_for_recursors(&request, true, config)
    {
        *flags |= AUTHORITATIVE;
    }
    response.into()
}

/// Returns whether `request` is a question for recursors: it is about another zone, or about an address that
/// is `unknown` in the catalog.
fn is_for_recursors(request: &Message, unknown: bool, config: &Config) -> bool {
    let [query] = request.queries.as_slice() else { return false };
    let is_query = request.metadata.op_code == OpCode::Query && query.query_class() == DNSClass::IN;
    let mut name = String::new();
    write_name(query.name(), &mut name);
    name.make_ascii_lowercase();
    is_query
        && match name::parse(&name, config) {
            Err(NameError::OutsideDomain) => true,
            Ok(parsed) => unknown && matches!(parsed.lookup, Lookup::Reverse(_)),
            Err(NameError::Unknown { .. }) => false,
        }
}

impl Default for Recursion {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(IN_PROGRESS_MAX),
            places: Semaphore::new(WAITING_MAX),
            health: RecursorHealth::default(),
            origins: Mutex::default(),
            failures: Mutex::default(),
        }
    }
}

impl Recursion {
    /// Returns the recursors' response to `question`, truncated to the length that the client accepts.
    async fn forward(
        &self,
        question: &ReceivedQuestion,
        request: &Message,
        config: &Config,
    ) -> Vec<u8> {
        let failed = || refuse(&question.packet, Rcode::ServFail);
        if self.is_own(question) {
            debug!("this agent is configured as its own recursor");
            return failed();
        }
        let response = self.ask(&question.packet, question.transport, &config.recursors).await;
        let Some(mut response) = response else { return failed() };
        response[..2].copy_from_slice(&question.packet[..2]);
        if config.disable_compression
            && let Ok(message) = Message::from_vec(&response)
        {
            response = encode(&message, config).unwrap_or(response);
        }
        if response.len() <= len_max(question.transport, request) {
            return response;
        }
        let message = Message::from_vec(&response).ok();
        message.and_then(|it| encode(&it.truncate(), config)).unwrap_or_else(failed)
    }

    /// Returns `response` with the addresses of the hosts in other zones that it names. Returns `None` if
    /// there are none to add.
    async fn add_addresses(
        self: &Arc<Self>,
        question: &ReceivedQuestion,
        request: &Message,
        config: &Arc<Config>,
        response: &[u8],
    ) -> Option<Vec<u8>> {
        let message = Message::from_vec(response).ok()?;
        let kind = request.queries.first()?.query_type();
        let mut questions = JoinSet::new();
        for host in hosts(&message, config) {
            let (this, config, transport) =
                (Arc::clone(self), Arc::clone(config), question.transport);
            questions.spawn(async move {
                let records = this.records(host, kind, transport, &config.recursors).await;
                records.unwrap_or_default()
            });
        }
        let records: Vec<_> = questions.join_all().await.into_iter().flatten().collect();
        if records.is_empty() {
            return None;
        }
        let mut count = records.len();
        loop {
            let mut extended = message.clone();
            if kind == RecordType::SRV {
                extended.additionals.extend_from_slice(&records[..count]);
            } else {
                extended.answers.extend_from_slice(&records[..count]);
                extended.metadata.truncation |= config.enable_truncate && count < records.len();
            }
            let bytes = encode(&extended, config)?;
            if bytes.len() <= len_max(question.transport, request) {
                return Some(bytes);
            }
            // Drop half of the records and try again. It does not matter which ones remain.
            count = count.checked_sub(count.div_ceil(2).max(1))?;
        }
    }

    /// Asks recursors for the addresses of `host`. Returns the address records, and the aliases that lead to
    /// them. `kind` is the record type in the client's question.
    async fn records(
        &self,
        host: Name,
        kind: RecordType,
        transport: Transport,
        recursors: &Recursors,
    ) -> Option<Vec<Record>> {
        let kind = if kind == RecordType::AAAA { kind } else { RecordType::A };
        let mut records = self.look_up(host, kind, transport, recursors).await?;
        records.retain(|it| matches!(it.data, RData::A(_) | RData::AAAA(_) | RData::CNAME(_)));
        Some(records)
    }

    /// Returns the records in the answer to a question. `None`: no recursor has answered.
    pub(super) async fn look_up(
        &self,
        name: Name,
        kind: RecordType,
        transport: Transport,
        recursors: &Recursors,
    ) -> Option<Vec<Record>> {
        let mut question = Message::new(0, MessageType::Query, OpCode::Query);
        question.metadata.recursion_desired = true;
        question.add_query(Query::query(name, kind));
        let packet = question.to_vec().ok()?;
        let mut response = self.ask(&packet, transport, recursors).await?;
        if response[2] & TRUNCATED != 0 {
            response = self.ask(&packet, Transport::Tcp, recursors).await.unwrap_or(response);
        }
        Some(Message::from_vec(&response).ok()?.answers)
    }

    /// Returns the recursors' response to `packet`, unless they have recently failed to answer it.
    async fn ask(
        &self,
        packet: &[u8],
        transport: Transport,
        recursors: &Recursors,
    ) -> Option<Vec<u8>> {
        let question = (transport, packet[2..].to_vec());
        if self.failures().iter().any(|(_, it)| *it == question) {
            return None;
        }
        // Without a permit, the recursors have not failed, so there is nothing to remember.
        let _permit = self.permit(recursors).await?;
        let response = self.ask_each(packet, transport, recursors).await;
        if response.is_none() {
            let mut failures = self.failures();
            if failures.len() == FAILURES_MAX {
                failures.pop_front();
            }
            failures.push_back((Instant::now(), question));
        }
        response
    }

    /// The permit to send a question. If a recursor has just fallen silent, the questions in progress end after its
    /// timeout, and the next recursor answers the waiting ones.
    async fn permit(&self, recursors: &Recursors) -> Option<SemaphorePermit<'_>> {
        if let Ok(permit) = self.permits.try_acquire() {
            return Some(permit);
        }
        let _place = self.places.try_acquire().ok().filter(|_| 1 < recursors.addrs.len())?;
        time::timeout(WAIT_MAX, self.permits.acquire()).await.ok()?.ok()
    }

    /// Asks one recursor after the other. Returns the first response that is not an error.
    async fn ask_each(
        &self,
        packet: &[u8],
        transport: Transport,
        recursors: &Recursors,
    ) -> Option<Vec<u8>> {
        let (mut packet, mut addrs) = (packet.to_vec(), recursors.addrs.clone());
        if recursors.random {
            Rng::new(entropy::draw().ok()? as u64).shuffle(&mut addrs);
        }
        self.health.move_to_end(&mut addrs);
        for addr in addrs {
            let id = entropy::draw().ok()? as u16;
            packet[..2].copy_from_slice(&id.to_be_bytes());
            let response = async {
                match transport {
                    Transport::Udp => self.ask_udp(&packet, addr).await,
                    Transport::Tcp => self.ask_tcp(&packet, addr).await,
                }
            };
            match time::timeout(recursors.timeout, response).await {
                Ok(Ok(response)) => {
                    self.health.on_response(addr);
                    if is_definite(&response) {
                        return Some(response);
                    }
                    debug!(%addr, rcode = rcode(&response), "a recursor failed");
                }
                Ok(Err(error)) => self.health.on_failure(addr, &error),
                Err(_) => self.health.on_failure(addr, &io::ErrorKind::TimedOut.into()),
            }
        }
        None
    }

    async fn ask_udp(&self, packet: &[u8], addr: SocketAddr) -> io::Result<Vec<u8>> {
        let any: SocketAddr = if addr.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
        // The operating system selects a random port, and drops packets from other addresses.
        let socket = UdpSocket::bind(any).await?;
        socket.connect(addr).await?;
        let _in_progress = self.track(Transport::Udp, socket.local_addr()?);
        socket.send(packet).await?;
        let mut response = Vec::with_capacity(usize::from(u16::MAX));
        loop {
            response.clear();
            socket.recv_buf(&mut response).await?;
            if is_answer(&response, packet) {
                return Ok(response);
            }
        }
    }

    async fn ask_tcp(&self, packet: &[u8], addr: SocketAddr) -> io::Result<Vec<u8>> {
        let mut stream = net::open(addr).await?;
        let _in_progress = self.track(Transport::Tcp, stream.local_addr()?);
        let len = u16::try_from(packet.len()).map_err(io::Error::other)?;
        stream.write_all(&[&len.to_be_bytes(), packet].concat()).await?;
        let mut response = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut response).await?;
        let is_answer = is_answer(&response, packet);
        is_answer.then_some(response).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Records the socket of a question that is about to be sent, until the result is dropped.
    fn track(&self, transport: Transport, from: SocketAddr) -> impl Send {
        let origin = origin(transport, from);
        self.origins().push(origin);
        DropGuard::new(origin, |origin| {
            let mut origins = self.origins();
            let position = origins.iter().position(|it| *it == origin);
            origins.swap_remove(position.expect("a question in progress has an origin"));
        })
    }

    /// Returns whether this agent has sent the question itself.
    fn is_own(&self, question: &ReceivedQuestion) -> bool {
        self.origins().contains(&origin(question.transport, question.from))
    }

    fn origins(&self) -> MutexGuard<'_, Vec<Origin>> {
        self.origins.lock().expect("no code panics while it holds the lock")
    }

    /// Removes the outdated failures and returns the others.
    fn failures(&self) -> MutexGuard<'_, VecDeque<(Instant, Question)>> {
        let mut failures = self.failures.lock().expect("no code panics while it holds the lock");
        while failures.front().is_some_and(|(at, _)| FAILURE_AGE_MAX <= at.elapsed()) {
            failures.pop_front();
        }
        failures
    }
}

/// Returns the origin for a socket address. A socket for both IP versions reports IPv4 addresses in IPv6
/// notation, so this converts them back.
fn origin(transport: Transport, from: SocketAddr) -> Origin {
    (transport, from.ip().to_canonical(), from.port())
}

/// Returns the hosts in other zones whose addresses `message` does not contain.
fn hosts(message: &Message, config: &Config) -> Vec<Name> {
    let records = || message.answers.iter().chain(&message.additionals);
    let (mut hosts, mut text) = (Vec::new(), String::new());
    for record in records() {
        let host = if let RData::CNAME(host) = &record.data {
            &host.0
        } else if let RData::SRV(service) = &record.data {
            &service.target
        } else {
            continue;
        };
        write_name(host, &mut text);
        text.make_ascii_lowercase();
        let foreign = name::parse(&text, config) == Err(NameError::OutsideDomain);
        if foreign && !hosts.contains(host) && !records().any(|it| it.name == *host) {
            hosts.push(host.clone());
        }
        if hosts.len() == HOSTS_MAX {
            break;
        }
    }
    hosts
}

/// Returns whether `response` belongs to the question in `packet`. An error response may omit the question.
fn is_answer(response: &[u8], packet: &[u8]) -> bool {
    let same_question = || match (first_question(response), first_question(packet)) {
        (Some((name, kind)), Some((asked_name, asked_kind))) => {
            name.eq_ignore_ascii_case(asked_name) && kind == asked_kind
        }
        _ => false,
    };
    HEADER_LEN <= response.len()
        && response[..2] == packet[..2]
        && response[2] & RESPONSE != 0
        && (same_question() || response.len() == HEADER_LEN && !is_definite(response))
}

/// Returns whether `response` has a result: records, or that the name does not exist. Other response codes
/// are errors.
fn is_definite(response: &[u8]) -> bool {
    rcode(response).is_some_and(|it| [Rcode::NoError as u8, Rcode::NxDomain as u8].contains(&it))
}

/// The maximum number of questions in progress, so that enough sockets remain for other parts of the agent.
pub(super) const IN_PROGRESS_MAX: usize = 256;

/// How many further questions may wait, and for how long. Resolvers give up after five seconds.
const WAITING_MAX: usize = 4_096;
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The maximum number and age of remembered failures. RFC 9520 requires at least one second.
const FAILURES_MAX: usize = 256;
const FAILURE_AGE_MAX: Duration = Duration::from_secs(1);

/// The maximum number of hosts in one answer for which recursors are asked.
const HOSTS_MAX: usize = 16;

/// Flags in the third and fourth bytes of the header (RFC 1035, section 4.1.1).
const RESPONSE: u8 = 0x80;
const AUTHORITATIVE: u8 = 0x04;
const TRUNCATED: u8 = 0x02;
const RECURSION_AVAILABLE: u8 = 0x80;
