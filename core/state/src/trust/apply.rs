//! The execution of the commands. Each function checks all conditions before it changes the table.

use std::sync::Arc;

use tribune_base::secret::Digest;
use tribune_base::time::{Duration, WallTime};

use super::{
    CLOCK_DIFFERENCE_MAX, GRACE, Holder, INVALID_TOKEN, Invitation, Join, Keys, LIFETIME,
    NAME_TAKEN, Row, Stage, Table,
};
use crate::catalog::{self, Deregistration, SERF_HEALTH, Status};
use crate::format::Format;
use crate::outcome::{Reason, Refusal};
use crate::table::{Snapshot, Table as _, Tx};

/// `is_proven`: the applicant has had a certificate for this name and id.
pub(super) fn join(
    state: &mut Snapshot,
    join: &Join,
    is_proven: bool,
    now: WallTime,
) -> Result<(), Refusal> {
    let Join { holder, invitation, attempt } = join;
    let own = state.trust.holders.get(&holder.id);
    let is_repeated = own.is_some_and(|it| it.attempt == Some(*attempt));
    if let Some(digest) = invitation {
        state.trust.check_invitation(digest, holder, is_repeated, now)?;
    }
    state.trust.check_holder(holder)?;
    if let Some(other) = own.filter(|it| !it.has_name(&holder.name)) {
        return refuse(format!("The node id belongs to node {:?}", other.holder.name));
    }
    if !holder.is_server && state.trust.named(&holder.name).any(|it| it.holder.is_server) {
        return refuse(format!(
            "The name {:?} belongs to a server. A client agent needs another node_name, and an empty data directory",
            holder.name
        ));
    }
    // Gossip can be forged, so a failure does not make a name free for each holder of a join token.
    let token = invitation.and_then(|it| state.trust.invitations.get(&it));
    let is_general = token.is_some_and(|(it, _)| !it.is_server && it.node.ends_with('*'));
    let node = state.all().node(&holder.name).1;
    let is_running = node.is_some_and(|it| it.id == Some(holder.id));
    let is_owner = is_proven
        && (is_running || node.is_none())
        && state.trust.named(&holder.name).all(|it| it.holder.id == holder.id);
    if is_general && !is_repeated && !is_owner && is_in_use(state, &holder.name, now) {
        return refuse(format!(
            "The name {:?} is in use. Evict or deregister that node, or use a join token for exactly this name",
            holder.name
        ));
    }
    // A token that may write the node also admits the running agent of that node. This refusal is the last one,
    // because the agent waits for it to end.
    if is_alive(state, &holder.name) && !is_owner && !(is_running && invitation.is_none()) {
        return refuse(format!("Node {:?} {NAME_TAKEN}", holder.name));
    }
    let table = &mut state.trust;
    if let Some((used, _)) = invitation.and_then(|it| table.invitations.get_mut(&it)) {
        used.uses = used.uses.map(|it| it - u64::from(!is_repeated));
    }
    // One name has one valid certificate.
    table.evict(&holder.name);
    table.remove_holders(|it| it.expires + GRACE + CLOCK_DIFFERENCE_MAX < now);
    table.insert(holder, Some(*attempt), now);
    Ok(())
}

/// A holder without a row is accepted: its certificate may be from before the loss of all servers.
pub(super) fn confirm(state: &mut Snapshot, holder: &Holder, now: WallTime) -> Result<(), Refusal> {
    let table = &mut state.trust;
    table.check_holder(holder)?;
    // A late request must not undo a newer one, which its agent would not repeat. Servers of format 1 let it.
    let recorded = table.holders.get(&holder.id).map(|it| it.holder.version);
    let kept = recorded.filter(|it| *it == table.keys.version && Format::SECOND <= state.format);
    if holder.is_server {
        // A server that has lost its data directory has another id now.
        table.remove_holders(|it| it.holder.is_server && it.has_name(&holder.name));
    }
    table.insert(&Holder { version: kept.unwrap_or(holder.version), ..holder.clone() }, None, now);
    Ok(())
}

pub(super) fn evict(tx: &mut Tx<'_>, name: &str) -> Result<(), Refusal> {
    let Some(row) = tx.state.trust.named(name).next() else {
        return refuse(format!(
            "Node {name:?} has no valid certificate of the cluster's own CA. Revoke other \
             certificates with crl_file"
        ));
    };
    if row.holder.is_server && is_alive(tx.state, name) {
        return refuse(format!("Server {name:?} is alive and has the cluster key. Stop it first"));
    }
    let node = Deregistration { node: name.to_owned(), ..Deregistration::default() };
    catalog::Table::apply(tx, &catalog::Command::Deregister(node))?;
    tx.state.trust.evict(name);
    Ok(())
}

impl Table {
    pub(super) fn invite(
        &mut self,
        invitation: &Invitation,
        ttl: Duration,
        now: WallTime,
    ) -> Result<(), Refusal> {
        if !self.keys.is_secure {
            return refuse("Join tokens need servers that were started with -secure");
        }
        if self.invitations.contains_key(&invitation.digest) {
            return refuse("The join token exists already");
        }
        let expired = self.invitations.values().filter(|(_, expires)| *expires <= now);
        let expired: Vec<_> = expired.map(|(it, _)| it.digest).collect();
        if INVITATIONS_MAX <= self.invitations.len() - expired.len() {
            return refuse(format!("There are {INVITATIONS_MAX} join tokens. Delete some"));
        }
        expired.iter().for_each(|it| _ = self.invitations.remove(it));
        self.invitations.insert(invitation.digest, (invitation.clone(), now + ttl));
        Ok(())
    }

    pub(super) fn revoke(&mut self, digest: &Digest) -> Result<(), Refusal> {
        self.invitations.remove(digest).map_or_else(|| refuse("No such join token"), |_| Ok(()))
    }

    pub(super) fn rotate(&mut self) -> Result<(), Refusal> {
        if self.keys.ids.is_empty() {
            return refuse("The cluster has no key: it needs one only for ACLs and its own CA");
        }
        // In the other stages, no certificate depends on the second key, so another one can replace it.
        if self.keys.stage == Stage::Switching {
            return refuse("The previous rotation has not ended yet");
        }
        Arc::make_mut(&mut self.keys).stage = Stage::Requested;
        self.invitations = Default::default();
        Ok(())
    }

    pub(super) fn set_keys(&mut self, keys: &Keys, now: WallTime) -> Result<(), Refusal> {
        let follows = match (self.keys.stage, keys.stage) {
            (Stage::Stable, Stage::Stable) | (Stage::Requested, Stage::Distributing) => true,
            (Stage::Distributing, Stage::Switching) | (Stage::Switching, Stage::Stable) => {
                self.lagging(now).next().is_none()
            }
            _ => false,
        };
        if !follows || keys.version.checked_sub(1) != Some(self.keys.version) {
            return refuse("The cluster keys or their holders have changed");
        }
        // A join token names the key that signs.
        if keys.stage == Stage::Switching {
            self.invitations = Default::default();
        }
        self.keys = Arc::new(keys.clone());
        Ok(())
    }

    pub(super) fn lagging(&self, now: WallTime) -> impl Iterator<Item = &Row> {
        let valid = self.holders.values().filter(move |it| !it.is_evicted && now < it.expires);
        valid.filter(|it| it.holder.version != self.keys.version)
    }

    fn check_invitation(
        &self,
        digest: &Digest,
        holder: &Holder,
        is_repeated: bool,
        now: WallTime,
    ) -> Result<(), Refusal> {
        let found = self.invitations.get(digest).filter(|(_, expires)| now < *expires);
        if let Some(invited) = found.and_then(|it| it.0.datacenter.as_ref()) {
            return refuse(format!(
                "The join token is only for the new datacenter {}. Copy all of it",
                invited.name
            ));
        }
        let Some((invitation, _)) = found.filter(|(it, _)| is_repeated || it.uses != Some(0))
        else {
            return refuse(INVALID_TOKEN);
        };
        if invitation.is_server != holder.is_server {
            let role = if invitation.is_server { "servers" } else { "client agents" };
            return refuse(format!("The join token is only for {role}"));
        }
        let (pattern, name) = (invitation.node.to_lowercase(), holder.name.to_lowercase());
        if !pattern.strip_suffix('*').map_or(pattern == name, |it| name.starts_with(it)) {
            return refuse(format!("The join token is only for nodes called {pattern:?}"));
        }
        Ok(())
    }

    fn check_holder(&self, holder: &Holder) -> Result<(), Refusal> {
        match self.holders.get(&holder.id) {
            Some(row) if row.is_evicted => refuse(format!(
                "Node {:?} was evicted. It can join again only with an empty data directory",
                holder.name
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Row> {
        self.holders.values().filter(|it| it.has_name(name))
    }

    fn evict(&mut self, name: &str) {
        for row in self.named(name).cloned().collect::<Vec<_>>() {
            self.holders.insert(row.holder.id, Row { is_evicted: true, ..row });
        }
    }

    fn insert(&mut self, holder: &Holder, attempt: Option<Digest>, now: WallTime) {
        let row =
            Row { holder: holder.clone(), expires: now + LIFETIME, is_evicted: false, attempt };
        self.holders.insert(holder.id, row);
    }

    fn remove_holders(&mut self, which: impl Fn(&Row) -> bool) {
        let ids = self.holders.values().filter(|it| which(it)).map(|it| it.holder.id);
        ids.collect::<Vec<_>>().iter().for_each(|it| _ = self.holders.remove(it));
    }
}

impl Row {
    /// Whether the holder has this name. An evicted one has lost its name.
    fn has_name(&self, name: &str) -> bool {
        !self.is_evicted && self.holder.name.eq_ignore_ascii_case(name)
    }
}

/// Whether a node has a certificate that it can renew, or rows besides those that gossip causes.
fn is_in_use(state: &Snapshot, node: &str, now: WallTime) -> bool {
    let (rows, checks) = (state.all().node_services(node).1, state.all().node_checks(node).1);
    let is_bare_member = matches!(checks[..], [only] if only.id == SERF_HEALTH);
    state.trust.named(node).any(|it| now < it.expires + GRACE)
        || rows.is_some_and(|it| !it.services.is_empty() || !is_bare_member)
}

fn is_alive(state: &Snapshot, node: &str) -> bool {
    let (_, checks) = state.all().node_checks(node);
    checks.iter().any(|it| it.id == SERF_HEALTH && it.status != Status::Critical)
}

fn refuse(text: impl Into<String>) -> Result<(), Refusal> {
    Err(Refusal { reason: Reason::Invalid, text: text.into() })
}

const INVITATIONS_MAX: usize = 1_000;
