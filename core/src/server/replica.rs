//! The replicated state of this server.

use bytes::Bytes;
use tribune_acl::{Access, Caller, Needs, Resource};
use tribune_api::error::Error;
use tribune_api::limits::Limit;
use tribune_base::bug;
use tribune_base::id::{Index, LogId};
use tribune_base::secret::Digest;
use tribune_state::catalog::{self, Row, RowName};
use tribune_state::entry::Envelope;
use tribune_state::receipt::Fate;
use tribune_state::{
    Applied, Check, Command, Entry, Permit, Registration, Service, Snapshot, Store, acl,
};

use crate::contract::security::rotated_token;
use crate::cx::Cx;
use crate::wire::rpc::{RpcError, SyncCaller};

/// The state after the applied log entries.
#[derive(Debug)]
pub(crate) struct Replica {
    store: Store,
    /// The last applied entry. It may have changed nothing.
    applied: Index,
    acl: acl::Watch,
}

impl Replica {
    /// The state of a snapshot that ends with the entry at `applied`.
    pub(crate) fn new(store: Store, applied: Index) -> Self {
        Self { acl: acl::Watch::new(store.view()), store, applied }
    }

    /// The tokens whose permissions may have changed since the last call.
    pub(crate) fn take_revision(&mut self) -> Option<acl::Revision> {
        self.acl.revised(self.store.view())
    }

    /// Marks an entry as applied.
    pub(crate) fn advance(&mut self, to: Index) {
        assert_eq!(self.applied.next(), to, "an entry is applied out of order");
        self.applied = to;
    }

    /// Executes the commands of the entry `at`. `results` limits the rows in the outcomes. `None`: they have none.
    /// `proposed` is what this leader has kept of the entry.
    ///
    /// # Panics
    ///
    /// This release does not know the entry. Without it, the state would differ from that of other servers.
    pub(crate) fn apply(
        &mut self,
        at: LogId,
        (bytes, proposed): (&Bytes, Option<(Envelope, Entry)>),
        results: Option<Limit>,
    ) -> (Fate, Applied) {
        let decode = || Envelope::decode(bytes).unwrap_or_else(|it| panic!("entry {at}: {it}"));
        debug_assert!(proposed.as_ref().is_none_or(|it| *it == decode()));
        let (envelope, entry) = proposed.unwrap_or_else(decode);
        self.store.apply_logged(at.index, (envelope, &entry), results)
    }

    /// The caller with this token, or the anonymous one. `None`: the token is not valid.
    pub(crate) fn caller(&self, cx: &Cx, token: Option<Digest>) -> Option<Caller> {
        cx.acl().caller(self.view(), token, cx.wall())
    }

    /// Authorises the entry of the caller with this token. `None`: a server answers for the entry.
    pub(crate) fn authorize<'a>(
        &self,
        cx: &Cx,
        entry: &'a mut Entry,
        token: Option<Digest>,
    ) -> Result<Permit<'a>, RpcError> {
        let caller =
            if token.is_some() { self.caller(cx, token) } else { Some(Caller::UNRESTRICTED) };
        let permit = Permit::new(entry, &caller.ok_or(RpcError::Denied)?.permissions, self.view());
        let initial = cx.acl().initial_management.as_ref().map(|it| it.digest);
        let own_token = rotated_token(self.view()).or(initial);
        Ok(permit.map_err(|_| RpcError::Denied)?.completed(self.view(), own_token, cx.wall()))
    }

    /// Replaces the commands that an agent may not make by refusals, so that its other commands succeed.
    pub(crate) fn authorize_sync(&self, cx: &mut Cx, entry: &mut Entry, sync: &SyncCaller) {
        let agent = self.caller(cx, sync.tokens.agent).unwrap_or_else(Caller::powerless);
        let agent = agent.strict().unwrap_or(agent);
        let owns_node = sync.is_proven
            || agent.permissions.access(Resource::Node, sync.node.as_bytes()) == Access::Write;
        for (n, command) in entry.commands.iter_mut().enumerate() {
            // A service needs no permission for its node, if the node stays as it is.
            if let Command::Catalog(catalog::Command::Register(it)) = command {
                it.skip_node_update |= !owns_node && it.services.len() + it.checks.len() != 0;
            }
            let list = |needs: &mut Needs<'_>| {
                if owns_node {
                    needs.grant_node(&sync.node);
                }
                self.view().needs(command, needs);
            };
            if agent.permissions.check(list).is_ok() {
                continue;
            }
            let caller = self.caller(cx, sync.tokens.commands.get(n).copied().flatten());
            if let Err(error) = caller.ok_or(Error::UnknownToken).and_then(|it| cx.check(&it, list))
            {
                let update =
                    self.health_update(command, &sync.node).filter(|_| owns_node && !bug!(A17));
                *command = update
                    .map_or_else(|| acl::Command::Refuse(error.to_string()).into(), Command::from);
            }
        }
    }

    /// Reduces a registration to the status and output of checks that the catalog has. The agent of `node` may write
    /// these without the token of their service, which can end. `None`: the registration asks for more.
    fn health_update(&self, command: &Command, node: &str) -> Option<Registration> {
        let Command::Catalog(catalog::Command::Register(wanted)) = command else { return None };
        let rows = self.view().all();
        rows.node(node).1.filter(|it| wanted.node == node && it.id == wanted.id)?;
        let is_stored = |new: &Service| {
            let row =
                rows.catalog_row(&RowName::Service { node: node.to_owned(), id: new.id.clone() });
            matches!(row, Some(Row::Service { service, .. }) if service.same(new))
        };
        let updated = |new: &Check| {
            let name = RowName::Check { node: node.to_owned(), id: new.id.clone() };
            let Row::Check(old) = rows.catalog_row(&name)? else { return None };
            // After a refusal, the agent sends each check alone, and only for its health.
            let is_same = wanted.services.is_empty()
                || (&old.name, &old.notes, &old.kind) == (&new.name, &new.notes, &new.kind);
            (is_same && old.service_id == new.service_id).then(|| Check {
                status: new.status,
                output: new.output.clone(),
                ..Check::clone(&old)
            })
        };
        let checks = wanted.checks.iter().map(updated).collect::<Option<_>>()?;
        let update = Registration { services: Vec::new(), checks, ..Registration::clone(wanted) };
        wanted.services.iter().all(is_stored).then_some(update)
    }

    /// The last applied entry.
    pub(crate) const fn applied(&self) -> Index {
        self.applied
    }

    /// The state, for reading.
    pub(crate) const fn store(&self) -> &Store {
        &self.store
    }

    /// The rows.
    pub(crate) fn view(&self) -> &Snapshot {
        self.store.view()
    }
}
