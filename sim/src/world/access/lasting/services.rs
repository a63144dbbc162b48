//! A check that fails all instances of a service. The diagnosis names it (DG-1), and the service fails open on request (CH-7).

use std::collections::BTreeMap;

use tribune_api::http::Method::{Delete, Get, Put};
use tribune_state::catalog::SERF_HEALTH;
use tribune_state::{Snapshot, Status};

use super::{MINUTE, Problems};
use crate::oracle::aggregate::worst;
use crate::world::World;
use crate::world::access::request::Token;

impl World {
    pub(super) fn break_check(&mut self, host: usize) {
        // A check that a user has added to the node would decide about the instances too.
        let state = self.access.newest(self.hosts[host].datacenter);
        let checks = state.all().node_checks(&self.hosts[host].name).1;
        if checks.iter().any(|it| it.is_of_node() && it.id != SERF_HEALTH) {
            return;
        }
        for port in 1..=INSTANCES {
            let check = r#"{"TTL":"24h","Status":"passing"}"#;
            let body = format!(
                r#"{{"Name":"doomed","ID":"doomed-{port}","Port":{port},"Check":{check}}}"#
            );
            self.insist(host, Token::ROOT, Put, "agent/service/register", &body);
        }
        self.await_instances(host, INSTANCES);
        self.report_checks(host, "fail");
        self.await_diagnosis(MINUTE * 2, Some(("service_down", "the dependency is gone")));
        self.await_diagnosis(MINUTE, Some(("mass_failure", "the dependency is gone")));
        self.await_instances(host, 0);
        let entry = r#"{"Kind":"service-defaults","Name":"doomed","FailOpen":true}"#;
        self.insist(host, Token::ROOT, Put, "config", entry);
        self.await_instances(host, INSTANCES);
        self.restart_servers(0);
        self.await_diagnosis(MINUTE * 2, Some(("service_down", "It fails open")));
        self.await_instances(host, INSTANCES);
        self.insist(host, Token::ROOT, Delete, "config/service-defaults/doomed", "");
        self.await_instances(host, 0);
        self.report_checks(host, "pass");
        self.await_diagnosis(MINUTE, None);
    }

    fn report_checks(&mut self, host: usize, verb: &str) {
        for port in 1..=INSTANCES {
            let path =
                format!("agent/check/{verb}/service:doomed-{port}?note=the+dependency+is+gone");
            self.insist(host, Token::ROOT, Put, &path, "");
        }
    }

    /// Waits until the agent has this number of instances for a client that wants passing ones.
    fn await_instances(&mut self, host: usize, count: usize) {
        let mut last = None;
        let holds = self.wait(MINUTE * 2, |world| {
            let response =
                world.ask(host, Token::ROOT, Get, "health/service/doomed?stale&passing", "");
            let body = String::from_utf8_lossy(&response.body);
            last = (response.status == 200).then(|| body.matches(r#""Service":"doomed""#).count());
            last == Some(count)
        });
        self.access.checks.require(
            holds,
            ("CH-7", "lookups of a service that may fail open"),
            || format!("a lookup finds {last:?} instances instead of {count}"),
        );
    }

    /// What is wrong with services. Only a plan that breaks a check waits long enough for the findings that are not yet `named`.
    pub(super) fn problems_of_services(&mut self, named: &Problems) -> Problems {
        let mut problems = Problems::new();
        for datacenter in 0..=usize::from(self.access.has_secondary()) {
            let state = self.access.newest(datacenter);
            problems.extend(down_services(state).map(|it| ("service_down".to_owned(), it)));
            let mass_failures = state.all().mass_failure_names();
            problems.extend(mass_failures.map(|it| ("mass_failure".to_owned(), it.to_owned())));
        }
        problems.retain(|it| self.plan.breaks_check() || named.contains(it));
        problems
    }
}

/// The services with a critical instance and without a usable one. This reads only the rows of nodes, services and checks.
fn down_services(state: &Snapshot) -> impl Iterator<Item = String> {
    let mut statuses = BTreeMap::<String, Vec<Status>>::new();
    for node in state.all().nodes().1 {
        let checks = state.all().node_checks(&node.name).1;
        for service in
            state.all().node_services(&node.name).1.into_iter().flat_map(|it| it.services)
        {
            let own =
                checks.iter().copied().filter(|it| it.is_of_node() || it.service_id == service.id);
            statuses
                .entry(service.name.to_lowercase())
                .or_default()
                .push(worst(&Vec::from_iter(own)));
        }
    }
    statuses.into_iter().filter(|it| it.1.iter().min() == Some(&Status::Critical)).map(|it| it.0)
}

const INSTANCES: usize = 3;
