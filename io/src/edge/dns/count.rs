//! Adds DNS questions to the [traffic](tribune_api::traffic) of the agent, and logs them.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use tracing::debug;
use tribune_api::dns::Config;
use tribune_api::traffic::{Origin, Protocol, RequestInfo, Target};
use tribune_base::time::Instant;

use super::source::Source;
use super::wire::{NAME_LEN_MAX, first_question, rcode, text_of_labels};
use crate::edge::traffic::traffic;
use crate::handle::AgentHandle;

/// Counts the questions that arrive at one moment.
pub(super) struct QuestionCounter<'a> {
    /// `None`: the source belongs to no agent, so nothing is counted.
    agent: Option<(&'a AgentHandle, Instant)>,
    config: Arc<Config>,
    origin: Origin<'a>,
}

impl<'a> QuestionCounter<'a> {
    /// For the clients of this agent.
    pub(super) fn new(source: &'a impl Source) -> Self {
        Self::of(source, Origin::Local)
    }

    pub(super) fn of(source: &'a impl Source, origin: Origin<'a>) -> Self {
        Self { agent: source.agent().map(|it| (it, it.now())), config: source.config(), origin }
    }

    /// Counts the question in `packet`. Its response is empty if it has got none.
    pub(super) fn count(&self, client: IpAddr, packet: &[u8], response: &[u8]) {
        let Some((agent, now)) = self.agent else { return };
        let (labels, type_and_class) = first_question(packet).unwrap_or((&[], &[0; 4]));
        let mut buffer = [0; NAME_LEN_MAX];
        let (name, client) = (text_of_labels(labels, &mut buffer), client.to_canonical());
        let info = RequestInfo {
            origin: self.origin,
            protocol: Protocol::Dns,
            address: Some(client),
            token: None,
            accessor: None,
            program: "",
            targets: &[Target::of_dns(name, &self.config)],
        };
        traffic(agent).record(now, &info, packet.len() + response.len());
        debug!(
            target: "tribune_io::edge::dns",
            name = &*agent.view().redactor(None).text(name),
            kind = %RecordType::from(u16::from_be_bytes([type_and_class[0], type_and_class[1]])),
            status = rcode(response).map(|it| ResponseCode::from_low(it).to_str()),
            %client,
            agent = self.origin.node(),
            "{}",
            if response.is_empty() { "dropped a DNS question" } else { "answered a DNS question" }
        );
    }
}
