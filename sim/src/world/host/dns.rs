//! DNS questions, by the steps of [`tribune_core::request::dns`]. The packet of a simulated question is its name
//! without the domain, and the response lists the ports of the instances.

use std::net::IpAddr;

use tribune_api::dns::{
    self, Elsewhere, ForwardedQuestion, Question, Rcode, Record, RecordData, RecordKind,
};
use tribune_api::http::Response;
use tribune_api::query::QuerySource;
use tribune_base::rng::Rng;
use tribune_core::RequestId;
use tribune_core::request::dns::Attempt;
use tribune_core::rpc::Recipient;
use tribune_state::excerpt::Subject;

use super::{Sender, World};
use crate::oracle::local_views::check_answer;
use crate::world::access::user_at;

/// A question that waits for a confirmation: of the leader, or of a local view.
pub(super) type Unconfirmed = (ForwardedQuestion, Attempt);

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
        self.attempt_dns(n, sender, asked, attempt);
    }

    pub(super) fn attempt_dns(
        &mut self,
        n: usize,
        sender: Sender,
        asked: ForwardedQuestion,
        attempt: Attempt,
    ) {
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
        match elsewhere {
            Some(it @ (Elsewhere::Leader | Elsewhere::View(_))) => {
                let call = attempt.confirmation_for(&it, &view).expect("both are at this agent");
                let host = &mut self.hosts[n];
                host.shell.questions.insert(RequestId(host.shell.next_request), (asked, attempt));
                return host.submit(sender, call);
            }
            Some(Elsewhere::Server) => {
                let call = attempt.forward(asked, Recipient::AnyServer, &view);
                return self.submit(n, sender, call);
            }
            Some(Elsewhere::Datacenter(it)) => {
                let call = attempt.forward(asked, Recipient::Datacenter(it), &view);
                return self.submit(n, sender, call);
            }
            Some(it @ (Elsewhere::Recursor | Elsewhere::Query(_))) => {
                unreachable!("no question needs {it:?}")
            }
            None if answer.rcode == Rcode::ServFail => {
                return self.respond(n, sender, Ok(Response::text(500, "SERVFAIL")));
            }
            None => {}
        }
        let subject = Subject::Service(service.into());
        let source = match &view.local_views {
            None => {
                self.access.on_dns_answer(asked.client, &view);
                Some(&view.snapshot)
            }
            Some(views) => {
                self.access.on_local_answer(Some(asked.client), views, now);
                let mut views = views.iter().map(|it| it.1).filter(|it| !it.is_amended);
                views.find(|it| *it.rows.subject() == subject).map(|it| it.rows.state())
            }
        };
        if let Some(state) = source.filter(|_| user_at(Some(asked.client)).is_none()) {
            self.oracles.of(n).on_resolved(state.index(), service, &ports);
        }
        self.respond(n, sender, Ok(Response::text(200, format!("{ports:?}"))));
    }

    /// Returns whether the request that has succeeded is a confirmation. Its question then starts again.
    pub(super) fn confirm_dns(&mut self, n: usize, id: RequestId) -> bool {
        let is_question = self.hosts[n].shell.questions.contains_key(&id);
        if is_question {
            self.retry_later(n, id);
        }
        is_question
    }

    /// Answers a question after its confirmation, unless it was cancelled.
    pub(super) fn retry_dns(&mut self, n: usize, id: RequestId) {
        let host = &mut self.hosts[n];
        if let Some((asked, attempt)) = host.shell.questions.remove(&id)
            && let Some(sender) = host.shell.senders.remove(&id)
        {
            let attempt = attempt.confirmed(&host.view());
            self.attempt_dns(n, sender, asked, attempt);
        }
    }
}
