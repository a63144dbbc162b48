//! The settings of access control, and the first rows.

use std::sync::Arc;

use tribune_acl::{Caller, ClusterKey, ClusterKeys};
use tribune_api::acl::{AgentToken, Settings};
use tribune_api::http::{self, Method};
use tribune_api::plan::{self, Context};
use tribune_base::id::Uuid;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_core::Config;
use tribune_core::config::KvReplication;
use tribune_raft::Payload;
use tribune_shell::Disk;
use tribune_state::acl::{self, Body, Grants, Link, Policy, Row};
use tribune_state::{Command, Entry};

use super::Access;
use super::request::{Action, FAR, KEYS, NODES, QUERIES, SERVICES, Token};
use super::workload::draw_rules;
use crate::choice::SeededChoice;
use crate::plan::Plan;
use crate::time::SimTime;
use crate::world::host::EPOCH;
use crate::world::host::config::{DATACENTERS, first_disk};

impl Access {
    pub(super) const fn has_secondary(&self) -> bool {
        self.setup.secondary != 0
    }

    /// Whether the second entry of each log has rows for users, or the management token.
    pub(in crate::world) fn has_first_rows(&self) -> bool {
        self.setup.has_users || self.has_tokens()
    }

    /// The token of the operator and of the clients with scripts.
    pub(in crate::world) fn management_token(&self) -> Option<Secret> {
        self.has_tokens().then(|| Token::ROOT.secret())
    }

    pub(super) fn default_policy(&self) -> tribune_acl::Access {
        let allows = self.setup.allows_by_default || !self.has_tokens();
        if allows { tribune_acl::Access::Write } else { tribune_acl::Access::Deny }
    }

    /// Whether a caller without a token may never do anything.
    pub(super) fn is_closed(&self) -> bool {
        self.has_tokens() && !self.setup.allows_by_default && !self.switches_modes
    }

    pub(super) fn settings(&self, n: usize) -> Settings {
        let tokens = [
            (AgentToken::Dns, Token::for_dns(n)),
            (AgentToken::Replication, self.replication_token),
        ];
        let own = self.setup.lacks_certificates.then_some((AgentToken::Agent, Token::ROOT));
        let tokens = tokens.into_iter().chain(own);
        Settings {
            mode: self.agents[n].mode,
            default: self.default_policy(),
            primary: (self.agents[n].datacenter != 0).then(|| DATACENTERS[0].into()),
            tokens: tokens.map(|(purpose, it)| (purpose, it.secret().0.as_str().into())).collect(),
            ..Settings::default()
        }
    }

    /// Completes the configuration of an agent.
    pub(in crate::world) fn configure(&self, n: usize, config: &mut Config) {
        let (context, datacenter) = (Arc::make_mut(&mut config.context), self.agents[n].datacenter);
        if self.has_tokens() {
            context.acl = self.settings(n);
            if config.server {
                context.cluster_keys = cluster_keys(datacenter);
            }
        }
        let prefix = self.setup.replicated_prefix.filter(|_| datacenter == 1);
        config.kv_replication = prefix.map(|it| KvReplication {
            source: DATACENTERS[0].into(),
            prefixes: vec![it.into()],
            token: self.has_tokens().then(|| self.replication_token.secret()),
        });
    }

    /// The disks of all hosts. The logs have the first rows, so that users can begin at once.
    pub(in crate::world) fn first_disks(&self, plan: &Plan) -> Vec<Disk> {
        let count = usize::from(self.has_first_rows()) * (1 + usize::from(self.has_secondary()));
        let entries: Vec<_> = (0..count).map(|it| self.first_entry(it).encode()).collect();
        let disk = |(n, agent): (usize, &super::Agent)| {
            let mut disk = first_disk(n, plan);
            if let Some(entry) = entries.get(agent.datacenter).filter(|_| agent.is_server) {
                disk.append(Payload::Command(entry.clone()));
            }
            disk
        };
        self.agents.iter().enumerate().map(disk).collect()
    }

    fn first_entry(&self, datacenter: usize) -> Entry {
        let context = Context {
            cluster_keys: cluster_keys(datacenter),
            ..Context::new(DATACENTERS[datacenter], "")
        };
        let mut commands = first_data(&context, datacenter, self.has_tokens());
        if datacenter == 0 && self.has_tokens() {
            let settings = acl::Settings {
                datacenter: context.datacenter.clone(),
                default: self.default_policy(),
                is_enforced: true,
                is_secondary: false,
            };
            let rows = first_rows(&context, self.choice, self.setup.expiries_from);
            commands.push(acl::Command::Configure(settings).into());
            commands.push(acl::Command::Copy(Vec::new(), rows).into());
        }
        commands.into()
    }
}

pub(super) fn cluster_keys(datacenter: usize) -> ClusterKeys {
    ClusterKeys([ClusterKey([datacenter as u8; 32])].into())
}

/// The commands for the first keys, instances and prepared queries.
fn first_data(context: &Context, datacenter: usize, has_tokens: bool) -> Vec<Command> {
    let services = || SERVICES.into_iter().chain((datacenter != 0).then_some(FAR));
    let instances =
        NODES.into_iter().flat_map(|node| services().map(move |it| Action::Register(node, it)));
    let actions =
        (0..QUERIES.len()).map(Action::Define).chain(KEYS.map(Action::Set)).chain(instances);
    let commands = |(action, number): (Action, u64)| {
        let (mut method, mut path, query, body) = action.http(number, has_tokens);
        if let Action::Define(_) = action {
            (method, path) = (Method::Post, "/v1/query".into());
        }
        let request = http::Request::new(method, &path, &query, body.into());
        let plan::Plan::Write(mut write) = plan::plan(&request, &Caller::UNRESTRICTED, context)
        else {
            panic!("{action:?} is refused");
        };
        write.identify(|| Uuid(number.into()));
        write.hide_secrets(context);
        write.entry.commands
    };
    actions.zip(1..).flat_map(commands).collect()
}

/// The first policies, roles and tokens. Some tokens expire during the run, which is sooner than the API permits.
fn first_rows(
    context: &Context,
    mut choice: SeededChoice,
    expiries_from: Option<SimTime>,
) -> Vec<Row> {
    let choice = &mut choice;
    let link = |id| vec![Link { id: Uuid(id), name: String::new() }];
    let named = |id, body| Row { name: format!("first-{id}"), ..Row::new(Uuid(id), "", body) };
    let (policies, role) = ([11, 12, 13], 14);
    let policy =
        |id| named(id, Body::Policy(Policy { rules: draw_rules(choice), datacenters: Vec::new() }));
    let mut rows = policies.map(policy).to_vec();
    rows.push(named(role, Body::Role(Grants { policies: link(policies[0]), ..Grants::default() })));
    for token in (0..Token::FIRST_COUNT).map(Token) {
        let secret = context.store_secret(token.secret().borrowed());
        let mut body = acl::Token { secret, grants: Grants::management(), ..acl::Token::default() };
        if token != Token::ROOT {
            body.grants.policies = link(choice.pick(&policies));
            body.grants.roles = if choice.permille(500) { link(role) } else { Vec::new() };
            let at = expiries_from.map(|it| it + choice.up_to(Duration::from_secs(3)));
            body.expires =
                at.filter(|_| choice.permille(300)).map(|it| EPOCH + it.since(SimTime(0)));
        }
        rows.push(Row::new(token.accessor(), "", Body::Token(body)));
    }
    rows
}
