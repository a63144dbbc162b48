//! The permissions that each plan needs. A new kind of plan does not compile without them.

use tribune_acl::{Access, Caller, Needs, Resource};
use tribune_state::{Command, Refusal, Reply, Snapshot, session};

use super::{Context, Plan, PoolCall, Query, WriteAnswer};
use crate::v1::agent::{AgentCall, XdsList};
use crate::v1::keyring::KeyringOperation;
use crate::v1::operator::OperatorCall;
use crate::v1::{acl, coordinate, txn};
use crate::wire::error::Error;
use crate::wire::http::Response;

/// Who decides whether the caller of a request may make it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Authority {
    /// The request needs no valid token.
    None,
    /// The agent that has received the request.
    Agent,
    /// A server of this datacenter.
    Server,
    /// The agent to which a server forwards the request.
    Recipient,
}

impl Plan {
    /// Who checks the permissions.
    pub fn authority(&self) -> Authority {
        match self {
            Self::Answer(_)
            | Self::Status(_)
            | Self::Agent(AgentCall::Xds { list: XdsList::Listeners, .. }) => Authority::None,
            Self::Acl { change, .. }
                if matches!(**change, acl::Change::Bootstrap(_) | acl::Change::Login(_)) =>
            {
                Authority::None
            }
            Self::Read(read)
                if matches!(
                    read.query,
                    Query::Acl(acl::Query::Replication)
                        | Query::Coordinate(coordinate::Query::Datacenters)
                ) =>
            {
                Authority::None
            }
            _ if self.is_survey() => Authority::Server,
            Self::Agent(_) | Self::Pool(_) => Authority::Agent,
            Self::Remote(_) | Self::OtherAgent(_) => Authority::Recipient,
            Self::Write(_)
            | Self::Acl { .. }
            | Self::Lock(_)
            | Self::Read(_)
            | Self::Download(_)
            | Self::Operator { .. } => Authority::Server,
        }
    }

    /// Whether an operator needs the plan to see and end an outage. For these, a server that has had no leader
    /// since its start also accepts the tokens in its log.
    pub fn is_for_outages(&self) -> bool {
        matches!(
            self,
            Self::Agent(
                AgentCall::Diagnose { .. }
                    | AgentCall::Members { .. }
                    | AgentCall::Metrics(_)
                    | AgentCall::Itself { .. }
                    | AgentCall::Host { .. }
                    | AgentCall::Log(_)
                    | AgentCall::Xds { list: XdsList::Clients, .. }
                    | AgentCall::Reload
                    | AgentCall::Leave
            ) | Self::Pool(PoolCall::Join { .. } | PoolCall::ForceLeave { .. })
                | Self::Operator { call: OperatorCall::RaftConfiguration { stale: true }, .. }
        ) || self.is_agent_load()
    }

    /// Whether the plan can give its caller access that would outlast the permissive mode.
    pub fn grants_access(&self) -> bool {
        matches!(self, Self::Agent(AgentCall::SetToken(..)) | Self::Pool(PoolCall::Keyring(_)))
            || matches!(self, Self::Write(it) if matches!(it.entry.commands[..], [Command::Trust(_) | Command::Federation(_), ..]))
    }

    /// Lists the permissions for the plan. Rows in answers need none, because they are filtered.
    pub fn needs(&self, state: &Snapshot, context: &Context, needs: &mut Needs<'_>) {
        match self {
            Self::Answer(_) | Self::Status(_) | Self::Remote(_) | Self::OtherAgent(_) => {}
            Self::Write(write) => {
                for command in write.entry.commands_to_authorize() {
                    state.needs(command, needs);
                    txn::needs_list_for(command, context, needs);
                }
            }
            Self::Lock(lock) => needs.write(Resource::Key, &lock.request.key),
            Self::Read(read) => read.query.module().needs(context, needs),
            Self::Acl { change, .. }
                if matches!(
                    **change,
                    acl::Change::Bootstrap(_) | acl::Change::Login(_) | acl::Change::Logout
                ) => {}
            Self::Acl { .. } | Self::Download(_) => needs.management(),
            Self::Agent(call) => call.needs(&context.node, None, needs),
            Self::Pool(call) => call.needs(&context.node, needs),
            Self::Operator { call, .. } => call.needs(state, needs),
        }
    }

    /// The response if the caller lacks a permission for the plan.
    pub fn refusal(
        &self,
        caller: &Caller,
        state: &Snapshot,
        context: &Context,
    ) -> Option<Response> {
        let denied = caller.permissions.check(|it| self.needs(state, context, it)).err()?;
        // Clients expect other responses than 403 from transactions and from the keyring.
        let operations = if let Self::Write(write) = self
            && write.answer == WriteAnswer::Txn
            && denied.access != Access::List
        {
            write.entry.commands.clone()
        } else if let Self::Read(read) = self
            && let Query::Txn(query) = &read.query
            && denied.access != Access::List
        {
            query.commands().collect()
        } else if denied.resource == Resource::Keyring {
            let verb = if denied.access == Access::Read { "Reading" } else { "Modifying" };
            return Some(Error::Keyring(format!("{verb} keyring denied by ACLs")).into());
        } else {
            return Some(Error::Denied(caller.lacks(&denied)).into());
        };
        let outcomes = operations.iter().map(|it| {
            match caller.permissions.check(|needs| state.needs(it, needs)) {
                Ok(()) => Ok(Reply::Done),
                Err(denied) => Err(Refusal::new(Error::Denied(caller.lacks(&denied)).to_string())),
            }
        });
        let only_reads = matches!(self, Self::Read(_));
        Some(txn::response(&outcomes.collect::<Vec<_>>(), only_reads, context.pretty_always))
    }
}

impl PoolCall {
    fn needs(&self, node: &str, needs: &mut Needs<'_>) {
        match self {
            Self::Join { .. } => needs.write(Resource::Agent, node),
            Self::ForceLeave { .. } => needs.write(Resource::Operator, ""),
            Self::FireEvent(event) => needs.write(Resource::Event, &event.name),
            Self::Events(_) => {}
            Self::Keyring(call) if call.operation == KeyringOperation::List => {
                needs.read(Resource::Keyring, "");
            }
            Self::Keyring(_) => needs.write(Resource::Keyring, ""),
        }
    }
}

impl OperatorCall {
    fn needs(&self, state: &Snapshot, needs: &mut Needs<'_>) {
        match self {
            Self::Page(page) if !page.is_about_servers() => {}
            Self::RaftConfiguration { .. }
            | Self::AutopilotHealth
            | Self::AutopilotState
            | Self::KvReplication
            | Self::Page(_) => {
                needs.read(Resource::Operator, "");
            }
            Self::RemovePeer(_) | Self::TransferLeader { .. } | Self::Abandon => {
                needs.write(Resource::Operator, "");
            }
            Self::Session(_) => needs.all_below(Resource::Session, b"", Access::Read),
            Self::RenewSession(id) => state.needs(&session::Command::Renew(*id).into(), needs),
        }
    }
}
