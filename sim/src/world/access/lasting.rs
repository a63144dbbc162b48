//! The [faults that only an operator ends](LastingFault), and the invariants about them.
//!
//! DG-1 and DG-2 do not know the fault. They compare the catalog with each agent, and each replica with its source, and
//! expect exactly the differences in the findings of the servers. They also expect the services without a healthy instance.

mod services;

use std::collections::BTreeSet;

use tribune_acl::{Access, Resource};
use tribune_api::diagnosis::Finding;
use tribune_api::http::Method::{Delete, Get, Put};
use tribune_api::http::{Method, OwnedRequest, Request, Response};
use tribune_base::time::Duration;
use tribune_core::{Agent, Answer, Call, Reply, rpc};
use tribune_state::Status;
use tribune_state::acl::Kind;

use super::entries::is_copy;
use super::request::{SCRIPT_ADDRESS, Token};
use crate::oracle::entropy;
use crate::plan::{Accident, Errand, Fault, LastingFault};
use crate::trace::Place;
use crate::world::World;
use crate::world::host::Sender;
use crate::world::host::config::DATACENTERS;

/// The kinds and subjects of findings.
type Problems = BTreeSet<(String, String)>;

impl World {
    /// Runs [`Accident::Lasting`], if the plan has it and no other fault is left.
    pub(in crate::world) fn run_lasting_fault(&mut self) {
        let mut faults = self.plan.items.iter().map(|it| it.what);
        let lasting = faults.find(|it| matches!(it, Fault::Accident(Accident::Lasting { .. })));
        let Some(Fault::Accident(Accident::Lasting { fault, host, narrows })) = lasting else {
            return;
        };
        let stays =
            |it: &Fault| matches!(it, Fault::Errand(Errand::CutForGood | Errand::SwitchMode));
        if self.healed.len() != self.hosts.len() || self.plan.duplicate_name || self.plan.has(stays)
        {
            return;
        }
        self.access.is_calm = false;
        // The catalog of the other faults may have to wait for each agent's next comparison.
        self.await_diagnosis(MINUTE * 2 + self.plan.knobs.sync.0 * 2, None);
        self.note(Place::World, "lasting", fault as u64, || format!("{fault:?}"));
        match fault {
            LastingFault::FullQuota => self.fill_quota(host),
            LastingFault::ServiceToken => self.revoke_service_token(host, narrows),
            LastingFault::ReplicationToken => self.revoke_replication_token(narrows),
            LastingFault::BrokenCheck => return self.break_check(host),
            LastingFault::UnusedToken => return self.revoke_unused_token(host, narrows),
        }
        self.await_diagnosis(MINUTE, None);
    }

    fn fill_quota(&mut self, host: usize) {
        self.plan.setup.quota = Some(1);
        self.restart_servers(0);
        // Until then, the quota counts only a part of the state.
        self.wait(MINUTE, |world| {
            let leader = world.leader().and_then(|it| world.hosts[it].agent());
            leader.is_some_and(|it| it.version().applied == it.raft().last().index)
        });
        self.register(host, Token::ROOT);
        self.await_diagnosis(MINUTE, Some(("registration_refused", "quota")));
        self.plan.setup.quota = None;
        self.restart_servers(0);
    }

    fn revoke_service_token(&mut self, host: usize, narrows: bool) {
        let (token, node) = (self.create_token(host), self.hosts[host].name.clone());
        let has_status = |status| {
            let node = &node;
            move |world: &mut Self| {
                world
                    .access
                    .newest(0)
                    .all()
                    .node_checks(node)
                    .1
                    .iter()
                    .any(|it| it.service_id == "aged" && it.status == status)
            }
        };
        // After the other faults, the agent may still pause before it writes to the catalog.
        self.wait(MINUTE, |world| {
            world.register(host, token);
            world.wait(STABLE_MIN, has_status(Status::Passing))
        });
        self.revoke(host, token, narrows);
        let holds = self.wait(MINUTE, has_status(Status::Critical));
        self.access.checks.require(
            holds,
            ("AC-11", "checks after their token was revoked"),
            || format!("the catalog misses the failure at {node}"),
        );
        // The end of this TTL makes the agent write the service again.
        self.insist(host, Token::ROOT, Put, "agent/check/pass/service:aged", "");
        self.insist(
            host,
            Token::ROOT,
            Put,
            "catalog/deregister",
            &format!(r#"{{"Node":"{node}","ServiceID":"aged"}}"#),
        );
        let reason = if narrows { "Permission denied" } else { "ACL not found" };
        let is_refused = self.access.is_closed() && self.plan.setup.has_certificates();
        self.await_diagnosis(MINUTE, is_refused.then_some(("registration_refused", reason)));
        self.register(host, Token::ROOT);
    }

    fn revoke_unused_token(&mut self, host: usize, narrows: bool) {
        if !std::mem::replace(&mut self.plan.setup.saves_cache, true) {
            self.crash(host);
            self.start(host);
        }
        let tokens = [(); 2].map(|()| self.create_token(host));
        tokens.into_iter().for_each(|it| self.register(host, it));
        let finds = |world: &mut Self, token| {
            let response = world.ask(host, token, Get, "health/service/aged?stale", "");
            response.status == 200 && !response.body.starts_with(b"[]")
        };
        let has_view = |world: &mut Self, token: Token| {
            let views = world.hosts[host].agent().and_then(|it| it.view().local_views);
            let digest = Some(token.secret().digest());
            views.is_some_and(|it| it.iter().any(|it| it.0 == digest && !it.1.rows.is_empty()))
        };
        self.wait(MINUTE * 2, |world| {
            tokens.iter().all(|it| finds(world, *it) && has_view(world, *it))
        });
        self.revoke(host, tokens[1], narrows);
        self.run_until(self.now + Duration::from_secs(2));
        for server in 0..self.plan.servers {
            self.net.cut(host, server, true);
            self.net.cut(server, host, true);
        }
        let works =
            tokens.map(|it| self.ask(host, it, Get, "agent/service/aged", "").status == 200);
        self.access.checks.require(
            works == [true, false],
            ("AC-12", "tokens in an outage"),
            || format!("the valid and the revoked token work: {works:?}"),
        );
        self.run_until(self.now + Duration::from_secs(2));
        self.crash(host);
        self.start(host);
        let works = tokens.map(|it| finds(self, it));
        self.access.checks.require(
            works == [true, false],
            ("VW-8", "lookups after a restart in an outage"),
            || format!("the valid and the revoked token find the service: {works:?}"),
        );
    }

    fn revoke_replication_token(&mut self, narrows: bool) {
        self.access.replication_token = self.create_token(0);
        self.restart_servers(1);
        self.await_diagnosis(MINUTE, None);
        self.revoke(0, self.access.replication_token, narrows);
        self.insist(0, Token::ROOT, Put, "kv/p/a/aged", "");
        let next = self.create_token(0);
        self.await_diagnosis(
            MINUTE,
            Some(("acl_replication_failed", if narrows { "acl:read" } else { "ACL not found" })),
        );
        self.access.replication_token = next;
        self.restart_servers(1);
    }

    /// Waits until the findings have been exactly the problems for some seconds. One of them must have the kind and
    /// name the cause in `expected`.
    fn await_diagnosis(&mut self, time_max: Duration, expected: Option<(&str, &str)>) {
        let (mut since, mut last) = (self.now, <(Problems, Problems, Vec<Finding>)>::default());
        let is_true = self.wait(time_max + STABLE_MIN, |world| {
            let findings = world.findings();
            let names_cause = expected.is_none_or(|(kind, cause)| {
                findings.iter().any(|it| {
                    it.kind == kind && it.problem.contains(cause) && !it.advice.is_empty()
                })
            });
            let named = findings.iter().map(|it| (it.kind.clone(), it.subject.clone())).collect();
            last = (world.problems(&named), named, findings);
            if last.0 != last.1 || !names_cause {
                since = world.now;
            }
            since + STABLE_MIN <= world.now
        });
        let (problems, named, findings) = last;
        let text = || {
            format!(
                "the problems are {problems:?} with {expected:?}, and the findings {findings:?}"
            )
        };
        self.access.checks.require(
            named.is_subset(&problems),
            ("DG-2", "diagnoses without a false finding"),
            text,
        );
        self.access.checks.require(is_true, ("DG-1", "diagnoses that name each problem"), text);
    }

    /// What is wrong, as the diagnosis should name it.
    fn problems(&mut self, named: &Problems) -> Problems {
        let of_services = self.problems_of_services(named);
        let clocks: Vec<_> = (0..self.hosts.len()).map(|it| self.wall(it)).collect();
        let mut all = Vec::new();
        for (n, host) in self.hosts.iter().enumerate() {
            let state = self.access.newest(host.datacenter);
            let meta = state.all().node(&host.name).1.and_then(|it| it.meta.as_ref());
            let is_outdated = host.agent().map(Agent::local).is_none_or(|it| {
                meta != Some(&it.config().meta) || entropy::problem(state, it, &[]).is_some()
            });
            // A token stays until the leader's clock has reached its expiry. A server goes by its own clock, and a
            // client agent by that of any server that it asks.
            let has_expired = |at| match host.is_server {
                true => at <= clocks[n],
                false => {
                    clocks.iter().any(|it| at <= *it)
                        && named.contains(&("token_refused".into(), host.name.clone()))
                }
            };
            let lacks_token = self.access.has_tokens()
                && state.token(&Token::for_dns(n).secret().digest()).is_none_or(|(row, it)| {
                    row.token().and_then(|it| it.expires).is_some_and(has_expired)
                        || [Resource::Service, Resource::Node]
                            .iter()
                            .any(|of| it.most(*of, b"") < Access::Read)
                });
            all.extend(is_outdated.then_some(("registration_refused", &*host.name)));
            all.extend(lacks_token.then_some(("token_refused", &*host.name)));
        }
        let access = &mut self.access;
        let lacks_rows = access.has_secondary() && !is_copy(access.newest(1), access.newest(0));
        all.extend(lacks_rows.then_some(("acl_replication_failed", DATACENTERS[0])));
        all.extend(access.replica_problem().map(|_| ("kv_replication_failed", DATACENTERS[0])));
        all.into_iter().map(|it| (it.0.to_owned(), it.1.to_owned())).chain(of_services).collect()
    }

    /// The findings of all servers, except the one that reports a past event.
    fn findings(&mut self) -> Vec<Finding> {
        let mut all = Vec::new();
        for n in (0..self.hosts.len()).filter(|it| self.hosts[*it].is_server).collect::<Vec<_>>() {
            if self.hosts[n].agent().is_some_and(|it| it.is_acting()) {
                self.step(n, |world| world.hosts[n].submit(Sender::Operator, Call::Stats));
            }
            if let Some(Ok(Reply::Stats(stats))) = self.operator_reply.take() {
                all.extend(
                    stats.server.iter().flat_map(|it| self.hosts[n].diagnose_services(&it.state)),
                );
                all.extend(stats.findings.into_iter().filter(|it| it.kind != "copy_refused"));
            }
        }
        all
    }

    fn register(&mut self, host: usize, token: Token) {
        self.insist(
            host,
            token,
            Put,
            "agent/service/register",
            r#"{"Name":"aged","Check":{"TTL":"3s","Status":"passing"}}"#,
        );
    }

    /// Creates a token with a policy of its own, which lets it register the service and replicate.
    fn create_token(&mut self, host: usize) -> Token {
        let token = Token(self.access.homes.len());
        self.access.homes.push(None);
        self.insist(host, Token::ROOT, Put, "acl/policy", &policy(token, "write"));
        let body = format!(
            r#"{{"AccessorID":"{}","SecretID":"{}","Policies":[{{"Name":"aged-{}"}}]}}"#,
            token.accessor(),
            token.secret().0,
            token.0
        );
        self.insist(host, Token::ROOT, Put, "acl/token", &body);
        token
    }

    fn revoke(&mut self, host: usize, token: Token, narrows: bool) {
        let own =
            self.access.newest(0).all().acl_row_named(Kind::Policy, &format!("aged-{}", token.0));
        match own.filter(|_| narrows).map(|it| it.id) {
            Some(id) => self.insist(
                host,
                Token::ROOT,
                Put,
                &format!("acl/policy/{id}"),
                &policy(token, "deny"),
            ),
            None => self.insist(
                host,
                Token::ROOT,
                Delete,
                &format!("acl/token/{}", token.accessor()),
                "",
            ),
        }
    }

    fn restart_servers(&mut self, datacenter: usize) {
        for n in 0..self.hosts.len() {
            if self.hosts[n].is_server
                && self.hosts[n].datacenter == datacenter
                && self.violation().is_none()
            {
                self.crash(n);
                self.start(n);
            }
        }
    }

    /// Repeats a request until it succeeds.
    fn insist(&mut self, host: usize, token: Token, method: Method, path: &str, body: &str) {
        let mut last = None;
        let holds = self.wait(MINUTE * 2, |world| {
            last.insert(world.ask(host, token, method, path, body)).status == 200
        });
        self.access.checks.require(holds, ("LV-2", "requests of the operator"), || {
            format!("{path} gets {last:?}")
        });
    }

    fn ask(
        &mut self,
        host: usize,
        token: Token,
        method: Method,
        path: &str,
        body: &str,
    ) -> Response {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let request = Request::new(method, &format!("/v1/{path}"), query, body.to_owned().into())
            .to_owned("");
        let request = OwnedRequest {
            token: self.access.has_tokens().then(|| token.secret()),
            remote: Some(SCRIPT_ADDRESS),
            ..request
        };
        self.step(host, |world| {
            world.serve(host, Sender::Operator, rpc::Request::Http(request), None);
        });
        let end = self.now + MINUTE;
        while self.operator_reply.is_none()
            && self.now < end
            && self.violation().is_none()
            && self.advance()
        {}
        let reply = self.operator_reply.take().unwrap_or_else(|| Ok(Response::empty(504).into()));
        reply.map_or_else(Response::from, |it| Answer::from(it).into())
    }

    /// Returns whether the condition holds within this time.
    fn wait(&mut self, time_max: Duration, mut condition: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.now + time_max;
        while self.violation().is_none() && self.now < end {
            if condition(self) {
                return true;
            }
            self.run_until(self.now + Duration::from_millis(500));
        }
        false
    }
}

fn policy(token: Token, access: &str) -> String {
    let rules = format!(
        "acl = {access:?}\nkey_prefix \"\" {{ policy = {access:?} }}\nservice \"aged\" {{ policy = {access:?} }}\n\
         node_prefix \"\" {{ policy = \"read\" }}\n"
    );
    format!(r#"{{"Name":"aged-{}","Rules":{rules:?}}}"#, token.0)
}

const MINUTE: Duration = Duration::from_mins(1);

/// Longer than the TTL of the service, and than servers take to ask a client agent again.
const STABLE_MIN: Duration = Duration::from_secs(4);
