//! DNS questions, each with its [`Exchange`]. The packet of a simulated question is its name
//! without the domain, and the response lists the ports of the instances.

use std::net::IpAddr;

use tribune_api::dns::{
    self, Elsewhere, ForwardedQuestion, Question, Rcode, Record, RecordData, RecordKind,
};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::query::QuerySource;
use tribune_base::rng::Rng;
use tribune_core::request::dns::{Action, Attempt, Exchange};
use tribune_core::rpc::Recipient;
use tribune_core::{Answer, Reply, RequestId};
use tribune_state::excerpt::Subject;

use super::{Sender, World};
use crate::oracle::local_views::check_answer;
use crate::world::access::user_at;

/// A question for the instances with this name, under the default settings.
pub(in crate::world) fn question(name: String, client: IpAddr) -> ForwardedQuestion {
    ForwardedQuestion {
        packet: name.into(),
        tcp: false,
        client,
        node: String::new(),
        zone: dns::Config::new(""),
        translate_wan_addrs: false,
        token: None,
    }
}

impl World {
    /// Serves the question of a client. If it has a token, that is the agent's token for DNS.
    pub(in crate::world) fn ask_dns(&mut self, n: usize, sender: Sender, asked: ForwardedQuestion) {
        let attempt = match asked.token {
            Some(_) => Attempt::forwarded(&asked, &Recipient::AnyServer),
            None => Attempt::FIRST,
        };
        self.evaluate_dns(n, sender, Exchange::new(attempt, asked));
    }

    pub(super) fn evaluate_dns(&mut self, n: usize, sender: Sender, mut exchange: Exchange) {
        let (attempt, asked) = (exchange.attempt.clone(), exchange.question.clone());
        let (view, now) = (self.hosts[n].view(), self.hosts[n].shell.now);
        let name = &format!("{}.consul.", String::from_utf8_lossy(&asked.packet));
        let (kind, query_source) = (RecordKind::Srv, &QuerySource::default());
        let question = Question { name, kind, answers_max: usize::MAX, query_source, found: None };
        let own = dns::Config::new(&view.context.datacenter);
        let zone = dns::Config { udp_answer_limit: 0, ..attempt.config(&asked, &own) };
        let rng = &mut Rng::new(self.now.0 ^ n as u64);
        let answer = attempt.step((&view, now), &question, &zone, rng).answer;
        let port = |it: &Record| {
            if let RecordData::Srv { port, .. } = it.data { Some(port) } else { None }
        };
        let ports: Vec<u16> = answer.answers.iter().filter_map(port).collect();
        let service = name.split('.').next().unwrap_or_default();
        let elsewhere = answer.elsewhere.filter(|it| attempt.follows(it));
        // The questions of users may set limits on the age, and their tokens may expire.
        if let Some(views) = view.local_views.as_ref().filter(|it| it.is_cut_off())
            && user_at(Some(asked.client)).is_none()
            && !matches!(elsewhere, Some(Elsewhere::View(_)))
        {
            let key = (attempt.token(&view).map(|it| it.digest), service);
            let ports = (elsewhere.is_none() && answer.rcode != Rcode::ServFail).then_some(&*ports);
            self.oracles.of(n).on_local_check(n, check_answer(views, key, ports));
        }
        match exchange.on_evaluated(elsewhere, &view, now) {
            Action::Submit(call) | Action::AskServer(call) => {
                let shell = &mut self.hosts[n].shell;
                shell.questions.insert(RequestId(shell.next_request), exchange);
                return self.hosts[n].submit(sender, call);
            }
            Action::Respond if answer.rcode == Rcode::ServFail => {
                return self.respond(n, sender, Ok(Response::text(500, "SERVFAIL")));
            }
            Action::Respond => {}
            action @ (Action::Evaluate | Action::RespondViaRecursors(_)) => {
                unreachable!("no question needs {action:?}")
            }
        }
        let subject = Subject::Service(service.into());
        let source = match &view.local_views {
            None => {
                self.access.on_dns_answer(asked.client, &view);
                Some(&view.snapshot)
            }
            Some(views) => {
                let confirmed = self.oracles.of(n).local_views.confirmed(n, views);
                self.access.on_local_answer(Some(asked.client), views, confirmed, now);
                let mut views = views.iter().map(|it| it.1).filter(|it| !it.is_amended);
                views.find(|it| *it.rows.subject() == subject).map(|it| it.rows.state())
            }
        };
        if let Some(state) = source.filter(|_| user_at(Some(asked.client)).is_none()) {
            self.oracles.of(n).on_resolved(state.index(), service, &ports);
        }
        self.respond(n, sender, Ok(Response::text(200, format!("{ports:?}"))));
    }

    /// The call of a question has ended.
    pub(super) fn on_dns_reply(&mut self, n: usize, id: RequestId, result: Result<Reply, Error>) {
        let host = &mut self.hosts[n];
        let view = host.view();
        let Some(exchange) = host.shell.questions.get_mut(&id) else { return };
        // The packets of these questions have no place for a failure, so their clients get the whole result.
        let response = result.clone().map(|it| Answer::from(it).into());
        if matches!(exchange.on_reply(result, &view), Action::Evaluate) {
            return self.retry_later(n, id);
        }
        host.shell.questions.remove(&id);
        if let Some(sender) = host.shell.senders.remove(&id) {
            self.respond(n, sender, response);
        }
    }

    /// Answers a question after its confirmation, unless it was cancelled.
    pub(super) fn retry_dns(&mut self, n: usize, id: RequestId) {
        let shell = &mut self.hosts[n].shell;
        if let Some(exchange) = shell.questions.remove(&id)
            && let Some(sender) = shell.senders.remove(&id)
        {
            self.evaluate_dns(n, sender, exchange);
        }
    }
}
