//! How a datacenter becomes the primary, and what it does then: it numbers the changes of global rows.

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::id::Index;

use super::fence::not_primary;
use super::follow::{own_cluster, unnumbered_checkpoint};
use super::{
    Checkpoint, Cluster, Configured, Epoch, Federation, Lineage, Name, Position, Version, copy,
    touch,
};
use crate::outcome::{Outcome, Refusal, Reply};
use crate::shared::Shared;
use crate::table::{Command, Snapshot, Tx};
use crate::watch::ChangedTopic;

/// Executes a command if the fence lets it pass. In the primary, its changes of global rows get the next numbers.
pub(crate) fn apply_and_number(tx: &mut Tx<'_>, command: &Command) -> Outcome {
    let Some(federation) = tx.state.federation() else { return Snapshot::apply(tx, command) };
    let is_primary = federation.is_primary();
    tx.state.check_fence(command)?;
    let earlier = tx.effects.key_changes_len();
    tx.effects.global_acl_rows.clear();
    let outcome = Snapshot::apply(tx, command);
    if is_primary {
        let mut names: Vec<_> = tx.effects.global_acl_rows.drain(..).map(Name::Acl).collect();
        for change in tx.effects.key_changes_from(earlier) {
            shared_keys(tx.state, change, &mut names);
        }
        number(tx, names);
    }
    outcome
}

fn shared_keys(state: &Snapshot, change: &ChangedTopic, out: &mut Vec<Name>) {
    let name = |key| Name::Key(Bytes::copy_from_slice(key));
    match change {
        ChangedTopic::Key { old, new } => {
            let key = new.as_ref().or(old.as_ref()).map(|it| it.key());
            out.extend(key.filter(|it| state.is_shared(it)).map(name));
        }
        ChangedTopic::Tree(tree) => {
            for folder in state.federation().map_or(&[][..], Federation::folders) {
                out.extend(tree.rows(folder.as_bytes()).map(|it| name(it.key())));
            }
        }
        ChangedTopic::Topic(_) => {}
    }
}

/// Gives the present contents of these rows the next numbers.
pub(super) fn number(tx: &mut Tx<'_>, names: Vec<Name>) {
    if names.is_empty() {
        return;
    }
    for name in names {
        // This datacenter may have lost the same change before it became the primary.
        if tx.state.federation.get_mut().has_lost(&name) {
            let content = tx.state.global_row(&name);
            tx.state.federation.get_mut().forget_lost(&name, content.as_ref());
        }
        let is_deletion = !exists(tx.state, &name);
        let Federation { position, versions, matched, .. } = tx.state.federation.get_mut();
        // From now on, the version stands for the row.
        matched.remove(&name);
        let number = position.cursor + 1;
        let created =
            versions.get(&name).filter(|it| !it.is_deletion).map_or(number, |it| it.created);
        versions.insert(name, Version { number, created, at: tx.stamp, is_deletion });
        (position.cursor, position.complete) = (number, number);
        position.pruned = position.pruned.max(versions.prune());
    }
    touch(tx);
}

fn exists(state: &Snapshot, name: &Name) -> bool {
    // The content of a key would be a copy of its value.
    if let Name::Key(key) = name {
        return state.all().kv_get(key).1.is_some();
    }
    state.global_row(name).is_some()
}

pub(super) fn begin(tx: &mut Tx<'_>, configured: &Configured) -> Outcome {
    if tx.state.federation().is_some() {
        return Ok(Reply::Done);
    }
    if let Some(primary) = &configured.primary {
        return Err(Refusal::new(not_primary(&configured.datacenter, primary)));
    }
    create(tx, configured, 1, None);
    Ok(Reply::Done)
}

/// Creates the record, with this datacenter as the primary.
fn create(tx: &mut Tx<'_>, configured: &Configured, epoch: u64, forced_at: Option<Checkpoint>) {
    let own = own_cluster(tx.state, configured);
    let names: Vec<_> = tx.state.global_acl_rows().map(|it| Name::Acl(it.key())).collect();
    let fork = names.len() as u64;
    let first = Epoch { number: epoch, primary: own.clone(), fork, began: tx.stamp, forced_at };
    let confirmed = Some((tx.stamp, Checkpoint { cluster: own.clone(), index: tx.effects.at }));
    let position = Position { confirmed, ..Position::new(own, Lineage::new(first), tx.stamp) };
    tx.state.federation.0 = Some(Shared::new(Federation::new(position)));
    number(tx, names);
    touch(tx);
}

pub(super) fn hand_over(tx: &mut Tx<'_>, to: &Cluster, number: u64) -> Outcome {
    let federation = require_record(tx.state)?;
    let current = federation.epoch();
    if (current.number, &current.primary) == (number, to) {
        return Ok(Reply::Done);
    }
    // The request is for this datacenter, and must not follow the primary like a global write.
    federation.check_primary().map_err(|it| Refusal::new(it.text))?;
    check_higher(current, number)?;
    let own = federation.position.own.clone();
    if to.datacenter == own.datacenter {
        return Err(Refusal::new(format!("{} is the primary datacenter already", own.datacenter)));
    }
    federation.check_not_retired(&to.datacenter)?;
    let fork = federation.position.complete.saturating_sub(bug!(F02).into());
    let epoch = Epoch { number, primary: to.clone(), fork, began: tx.stamp, forced_at: None };
    tx.state.federation.get_mut().position.lineage.push(epoch);
    copy::confirm(tx, Checkpoint { cluster: own, index: tx.effects.at });
    touch(tx);
    Ok(Reply::Done)
}

pub(super) fn take_over(tx: &mut Tx<'_>, configured: &Configured, epoch: u64) -> Outcome {
    let Some(federation) = tx.state.federation() else {
        let checkpoint = unnumbered_checkpoint(tx.state, configured);
        check_has_copied(tx.state, configured, checkpoint.index != Index(0))?;
        create(tx, configured, epoch, Some(checkpoint));
        return Ok(Reply::Done);
    };
    let (current, position) = (federation.epoch(), &federation.position);
    if current.number == epoch && federation.is_primary() {
        return Ok(Reply::Done);
    }
    check_higher(current, epoch)?;
    federation.check_not_retired(&position.own.datacenter)?;
    let checkpoint = match &position.confirmed {
        _ if federation.is_primary() => {
            Checkpoint { cluster: position.own.clone(), index: tx.effects.at }
        }
        Some((_, checkpoint)) => checkpoint.clone(),
        None => {
            let checkpoint = unnumbered_checkpoint(tx.state, configured);
            check_has_copied(tx.state, configured, checkpoint.index != Index(0))?;
            // All its rows are from before the record. The others know their deletions of those only by the checkpoint.
            let has_page = federation.versions.newest() != 0
                || federation.unconfirmed.values().any(|it| it.version.is_some());
            if !has_page && federation.lost.is_empty() {
                create(tx, configured, epoch, Some(checkpoint));
                return Ok(Reply::Done);
            }
            checkpoint
        }
    };
    // The rows of an incomplete copy become changes of this epoch.
    let fork = position.complete;
    let mut names: Vec<_> = federation.versions.after(fork).map(|it| it.0.clone()).collect();
    names.extend(federation.unconfirmed.iter().map(|it| it.0.clone()));
    let (primary, began) = (position.own.clone(), tx.stamp);
    let federation = tx.state.federation.get_mut();
    for name in &names {
        federation.versions.remove(name);
    }
    federation.unconfirmed = Default::default();
    (federation.position.cursor, federation.position.known) = (fork, 0);
    let forced_at = Some(checkpoint);
    federation.position.lineage.push(Epoch { number: epoch, primary, fork, began, forced_at });
    number(tx, names);
    touch(tx);
    Ok(Reply::Done)
}

/// The others would replace all their tokens by those of a datacenter that has never had any.
fn check_has_copied(
    state: &Snapshot,
    configured: &Configured,
    has_copied: bool,
) -> Result<(), Refusal> {
    if has_copied || !state.has_acl() {
        return Ok(());
    }
    let name = &configured.datacenter;
    Err(Refusal::new(format!("{name} has never copied the tokens of the primary datacenter")))
}

fn check_higher(current: &Epoch, number: u64) -> Result<(), Refusal> {
    if current.number < number {
        return Ok(());
    }
    let Epoch { number, primary, .. } = current;
    Err(Refusal::new(format!(
        "The epoch is {number} already, with the primary {}",
        primary.datacenter
    )))
}

pub(super) fn share(tx: &mut Tx<'_>, folder: &str) -> Outcome {
    let federation = require_primary(tx.state)?;
    if federation.shares(folder.as_bytes()) {
        return Ok(Reply::Done);
    }
    if let Some(inner) = federation.folders.iter().find(|it| it.starts_with(folder)) {
        return Err(Refusal::new(format!("{folder:?} contains the shared folder {inner:?}")));
    }
    let mut rows = tx.state.all().kv_from(folder.as_bytes(), folder.as_bytes());
    if let Some((key, _)) = rows.find(|(_, it)| it.lock().is_some() || it.expiry().is_some()) {
        let key = String::from_utf8_lossy(key);
        return Err(Refusal::new(format!(
            "The key {key:?} has a lock or a TTL, which keys in a shared folder cannot have"
        )));
    }
    drop(rows);
    let mut names = vec![Name::Folder(folder.to_owned())];
    names.extend(tx.state.names_in(folder));
    tx.state.federation.get_mut().add_folder(folder);
    number(tx, names);
    Ok(Reply::Done)
}

pub(super) fn unshare(tx: &mut Tx<'_>, folder: &str) -> Outcome {
    let federation = require_primary(tx.state)?;
    match federation.folders.iter().find(|it| folder.starts_with(*it)) {
        Some(shared) if shared != folder => {
            return Err(Refusal::new(format!(
                "{folder:?} is a part of the shared folder {shared:?}"
            )));
        }
        Some(_) => {
            tx.state.federation.get_mut().remove_folder(folder);
            number(tx, vec![Name::Folder(folder.to_owned())]);
        }
        None => {}
    }
    Ok(Reply::Done)
}

fn require_record(state: &Snapshot) -> Result<&Federation, Refusal> {
    state
        .federation()
        .ok_or_else(|| Refusal::new("This datacenter has no record of its federation"))
}

pub(super) fn require_primary(state: &Snapshot) -> Result<&Federation, Refusal> {
    let federation = require_record(state)?;
    federation.check_primary().map(|()| federation)
}
