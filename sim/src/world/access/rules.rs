//! A naive model of permissions. It reads the text of all policies for each request, and uses neither the
//! parser, the compiler nor the filters of the servers.

use std::collections::BTreeSet;

use tribune_acl::Access::{self as Level, Deny, Read, Write};
use tribune_base::id::Index;
use tribune_local::LocalServices;
use tribune_state::Snapshot;
use tribune_state::acl::{Body, Kind, MANAGEMENT};

use super::Access;
use super::request::{Action, PREFIXES, QUERIES, Request, Token, Verdict};
use crate::world::host::config::DATACENTERS;

/// The circumstances of a decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) datacenter: usize,
    pub(super) token: Option<Token>,
    pub(super) is_permissive: bool,
    /// The index of the state with the tokens, policies and roles.
    pub(super) rules_at: Index,
    /// The index of the state with all other rows.
    pub(super) rows_at: Index,
}

/// The rules of a caller, each with its block and name, and the access where none applies.
pub(super) struct Rules<'a>(Vec<(&'a str, &'a str, Level)>, Level);

impl Rules<'_> {
    pub(super) fn access(&self, resource: &str, name: &str) -> Level {
        let equal =
            |a: &str, b: &str| if resource == "key" { a == b } else { a.eq_ignore_ascii_case(b) };
        let matching = self.0.iter().filter_map(|&(block, label, access)| {
            let length = match block.strip_prefix(resource)? {
                "" if equal(label, name) => usize::MAX,
                "_prefix" if equal(label, name.get(..label.len())?) => label.len(),
                _ => return None,
            };
            Some((length, access == Deny, access))
        });
        matching.max().map_or(if resource == "acl" { Deny } else { self.1 }, |it| it.2)
    }

    fn reads(&self, resource: &str, name: &str) -> bool {
        self.access(resource, name) != Deny
    }

    fn permits(&self, action: &Action) -> bool {
        let writes = |resource, name: &str| self.access(resource, name) == Write;
        match action {
            Action::List(_)
            | Action::Changes(_)
            | Action::Health(_)
            | Action::Dns(_)
            | Action::Execute(_) => true,
            Action::Get(key) => self.reads("key", key),
            Action::Tokens => self.reads("acl", ""),
            Action::Version(node) => self.reads("agent", node),
            Action::Set(key) => writes("key", key),
            Action::SetBoth(a, b) => writes("key", a) && writes("key", b),
            Action::DeleteTree(prefix) => {
                let below = self.0.iter().map(|it| it.1).filter(|it| it.starts_with(prefix));
                below.chain([*prefix]).all(|it| writes("key", it))
            }
            Action::Register(_, service) | Action::RegisterAtAgent(service) => {
                writes("service", service)
            }
            Action::Define(n) => writes("query", &format!("q{n}")),
            Action::Manage(_) => writes("acl", ""),
        }
    }

    fn keys(&self, state: &Snapshot, prefix: &str) -> BTreeSet<u64> {
        let rows = state.all().kv_list(prefix.as_bytes()).1;
        rows.filter(|it| self.reads("key", &String::from_utf8_lossy(it.0)))
            .map(|it| it.1.flags())
            .collect()
    }

    fn instances(&self, state: &Snapshot, service: &str) -> BTreeSet<u64> {
        let rows = state.all().service(service).1.into_iter();
        let visible =
            rows.filter(|it| self.reads("service", service) && self.reads("node", &it.node.name));
        visible.map(|it| it.service.port as u64).collect()
    }
}

impl Access {
    /// The right response to a request.
    pub(super) fn expected(&self, action: &Action, case: Case) -> Verdict {
        let Some(rules) = self.rules(case) else { return Verdict::UnknownToken };
        if !rules.permits(action) {
            return Verdict::Denied;
        }
        let log = &self.logs[case.datacenter];
        let state = log.state(case.rows_at);
        Verdict::Permitted(match *action {
            Action::Get(prefix) | Action::List(prefix) => rules.keys(state, prefix),
            Action::Health(service) | Action::Dns(service) => rules.instances(state, service),
            Action::Changes(after) => {
                let later = log.since(after).filter(|it| *it <= case.rows_at);
                let keys = |index| rules.keys(log.state(index), PREFIXES[0]);
                let versions: Vec<_> = [after].into_iter().chain(later).map(keys).collect();
                versions.windows(2).flat_map(|it| &it[0] ^ &it[1]).collect()
            }
            Action::Execute(n) => match QUERIES[n] {
                (service, token @ Some(_)) if state.acl_status().settings.is_enforced => {
                    let own = self.rules(Case { token, is_permissive: false, ..case });
                    own.map(|it| it.instances(state, service)).unwrap_or_default()
                }
                (service, _) => rules.instances(state, service),
            },
            Action::Tokens
            | Action::Version(_)
            | Action::Set(_)
            | Action::DeleteTree(_)
            | Action::SetBoth(..)
            | Action::Register(..)
            | Action::RegisterAtAgent(_)
            | Action::Define(_)
            | Action::Manage(_) => BTreeSet::new(),
        })
    }

    /// The services of an agent that were registered with a token which may not write them now.
    pub(in crate::world) fn denied_services(&self, local: &LocalServices) -> Vec<&'static str> {
        let denied = |request: &Request| {
            let Action::RegisterAtAgent(name) = request.action else { return None };
            local.service(name).filter(|it| it.port == request.number() as i64)?;
            let mut cases = self.cases(request, self.indexes()[request.datacenter]);
            cases
                .any(|it| self.rules(it).is_none_or(|it| !it.permits(&request.action)))
                .then_some(name)
        };
        self.requests.iter().filter_map(denied).collect()
    }

    /// The rules of the caller. `None`: its token does not exist.
    pub(super) fn rules(&self, case: Case) -> Option<Rules<'_>> {
        if case.is_permissive {
            let enforced = self.rules(Case { is_permissive: false, ..case });
            return Some(Rules(
                vec![("acl", "", enforced.map_or(Deny, |it| it.access("acl", "")))],
                Write,
            ));
        }
        let mut rules = Rules(Vec::new(), self.default_policy());
        let Some(token) = case.token else { return Some(rules) };
        let rows = self.logs[case.datacenter].state(case.rules_at).all();
        let own = rows.acl_row((Kind::Token, token.accessor()))?.grants()?;
        let roles = own.roles.iter().filter_map(|it| rows.acl_row((Kind::Role, it.id))?.grants());
        for grants in roles.chain([own]) {
            for it in &grants.services {
                rules.0.extend([
                    ("service", &*it.name, Write),
                    ("service_prefix", "", Read),
                    ("node_prefix", "", Read),
                ]);
            }
            for row in grants.policies.iter().filter_map(|it| rows.acl_row((Kind::Policy, it.id))) {
                if row.id == MANAGEMENT {
                    return Some(Rules(vec![("acl", "", Write)], Write));
                }
                // A policy of the workload names at most one datacenter.
                if let Body::Policy(policy) = &row.body
                    && policy.datacenters.iter().all(|it| it == DATACENTERS[case.datacenter])
                {
                    rules.0.extend(policy.rules.lines().map(parse));
                }
            }
        }
        Some(rules)
    }
}

/// Parses `key "a" { policy = "read" }` or `acl = "read"`.
fn parse(line: &str) -> (&str, &str, Level) {
    let mut parts = line.split('"');
    let [block, first, _, second] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    let (name, access) = if second.is_empty() { ("", first) } else { (first, second) };
    let access = match access {
        "read" => Read,
        "write" => Write,
        _ => Deny,
    };
    (block.trim_end_matches([' ', '=']), name, access)
}
