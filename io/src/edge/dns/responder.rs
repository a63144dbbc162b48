//! Answers a packet from the data of a [`Source`].

use std::sync::Arc;

use hickory_proto::op::{Message, Query};
use tribune_api::dns::{Answer, Config, Elsewhere, Question, Rcode};
use tribune_api::query::{QuerySource, Rows};
use tribune_base::rng::Rng;

use super::encode::{Header, Names, Writer};
use super::source::Source;
use super::wire::{Client, Transport, kind, request_header, write, write_name};

/// Answers packets one at a time, and reuses its buffers.
#[derive(Debug)]
pub struct Responder<S> {
    source: Arc<S>,
    rng: Rng,
    /// The name in the question, as text.
    name: String,
    /// Where to find the answer to the last question, if the catalog of this datacenter does not have it.
    elsewhere: Option<Elsewhere>,
    names: Names,
}

impl<S: Source> Responder<S> {
    /// Returns a responder for the data of `source`. `seed` determines the random order of records.
    pub fn new(source: Arc<S>, seed: u64) -> Self {
        let (name, names) = (String::new(), Names::default());
        Self { source, rng: Rng::new(seed), name, elsewhere: None, names }
    }

    /// Takes the location of the answer to the last question, if this datacenter does not have the answer. If
    /// that location does not have it either, send the response that [`respond`](Self::respond) has written.
    pub fn elsewhere(&mut self) -> Option<Elsewhere> {
        self.elsewhere.take()
    }

    /// Returns the source of the answers.
    pub(super) fn source(&self) -> &Arc<S> {
        &self.source
    }

    /// Appends the response to `packet`, which `caller` has sent, to `response`. `found` contains the results
    /// from other datacenters, if they were asked.
    ///
    /// Returns false, without a response, if `packet` is not a request. Otherwise two servers could answer
    /// each other's responses without end.
    pub fn respond(
        &mut self,
        packet: &[u8],
        transport: Transport,
        caller: &QuerySource,
        found: Option<&Rows>,
        response: &mut Vec<u8>,
    ) -> bool {
        let Some(header) = request_header(packet) else { return false };
        let refuse = |rcode: Rcode, names: &mut Names, response: &mut Vec<u8>| {
            let writer = Writer::new(response, names, true);
            writer.finish(Header { rcode: rcode as u8, ..header });
            true
        };
        if header.opcode != 0 {
            return refuse(Rcode::NotImp, &mut self.names, response);
        }
        let Ok(message) = Message::from_vec(packet) else {
            return refuse(Rcode::FormErr, &mut self.names, response);
        };
        let [query] = message.queries.as_slice() else {
            return refuse(Rcode::FormErr, &mut self.names, response);
        };
        let config = self.source.config();
        let client = Client::new(transport, message.edns.as_ref());
        let mut answer = self.answer(query, &client, caller, found, &config);
        let has_recursors = !config.recursors.addrs.is_empty();
        // The original leaves unknown addresses to recursors. In these responses, it sets the RA flag even if
        // it has no recursor. This server does the same.
        let needs_recursor = answer.elsewhere == Some(Elsewhere::Recursor);
        let recursion_available =
            has_recursors || needs_recursor && answer.rcode == Rcode::ServFail;
        self.elsewhere = answer.elsewhere.take().filter(|_| has_recursors || !needs_recursor);

        let mut writer = Writer::new(response, &mut self.names, !config.disable_compression);
        writer.question(query, &self.name);
        let header = Header { recursion_available, ..header };
        write(writer, header, &answer, &client, &config);
        true
    }

    fn answer(
        &mut self,
        query: &Query,
        client: &Client,
        caller: &QuerySource,
        found: Option<&Rows>,
        config: &Config,
    ) -> Answer {
        write_name(query.name(), &mut self.name);
        if client.version_unknown {
            // The OPT record has the response code for this error.
            return Answer::default();
        }
        if !matches!(query.query_class().into(), CLASS_IN | CLASS_ANY) {
            return Answer { rcode: Rcode::Refused, ..Answer::default() };
        }
        let kind = kind(query.query_type().into());
        let answers_max = client.answers_max(kind, config);
        let query_source = &client.caller(caller);
        let question = Question { name: &self.name, kind, answers_max, query_source, found };
        self.source.answer(&question, config, &mut self.rng)
    }
}

const CLASS_IN: u16 = 1;
const CLASS_ANY: u16 = 255;
