//! The pages in which a datacenter gets the changes of global rows, and how it applies them.
//!
//! A page has the present contents of the rows whose numbers follow the cursor. So its cost depends only on the number of
//! changed rows, and a copy that has fallen behind skips the versions in between.

use std::sync::Arc;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::{bug, cbor};

use super::{
    Checkpoint, Content, Epoch, Federation, Lost, LostId, MatchedChange, Name, Position,
    PossibleLoss, Standing, Unconfirmed, Version, touch,
};
use crate::acl::{self, Body, RowKey};
use crate::kv;
use crate::outcome::Reply;
use crate::table::{Command, Snapshot, Tx};

/// The next changes of global rows.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Page {
    /// The epoch of its source.
    #[n(0)]
    pub epoch: Epoch,
    /// The number that the changes follow.
    #[n(1)]
    pub after: u64,
    /// The changes, in the order of their numbers.
    #[n(2)]
    pub updates: Vec<Update>,
    /// `None`: more changes follow.
    #[n(3)]
    pub end: Option<End>,
}

/// The last change of a row.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Update {
    /// The row.
    #[n(0)]
    pub name: Name,
    /// The change.
    #[n(1)]
    pub version: Version,
    /// `None`: the row is deleted, or has expired.
    #[n(2)]
    pub content: Option<Content>,
}

/// The state of a source after its last change.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct End {
    /// The number of that change.
    #[n(0)]
    number: u64,
    #[n(1)]
    checksum: u64,
    /// The newest deletion that it no longer sends.
    #[n(2)]
    pruned: u64,
    /// Its cluster and its index, unless it has a copy itself.
    #[n(3)]
    checkpoint: Option<Checkpoint>,
}

impl Snapshot {
    /// The changes after a number. `None`: this datacenter cannot tell them, because its own copy is incomplete or older.
    pub fn page_after(&self, after: u64) -> Option<Page> {
        let federation = self.federation().filter(|it| it.has_page_after(after))?;
        let position = &federation.position;
        let mut page =
            Page { epoch: federation.epoch().clone(), after, updates: Vec::new(), end: None };
        let mut len = 0;
        for (name, version) in federation.versions.after(after) {
            if PAGE_LEN_MAX <= len || PAGE_ROWS_MAX <= page.updates.len() {
                return Some(page);
            }
            let content = self.global_row(name).filter(|_| !version.is_deletion);
            let update = Update { name: name.clone(), version, content };
            len += cbor::encode(&update).len();
            page.updates.push(update);
        }
        let own = || Checkpoint { cluster: position.own.clone(), index: self.index() };
        let checkpoint = (federation.is_primary() || federation.has_handed_over()).then(own);
        let (checksum, pruned) = (federation.versions.checksum(), position.pruned);
        page.end = Some(End { number: position.complete, checksum, pruned, checkpoint });
        Some(page)
    }
}

pub(super) fn apply(tx: &mut Tx<'_>, page: &Page) -> Reply {
    let is_next = |it: &Federation| {
        (it.epoch(), it.position.cursor) == (&page.epoch, page.after) && !it.is_primary()
    };
    let Some(before) = tx.state.federation().filter(|it| is_next(it)) else { return Reply::Unmet };
    let before = (before.position.cursor, before.position.complete, before.unconfirmed.len());
    let mut writer = Writer::default();
    for update in &page.updates {
        writer.update(tx, update);
    }
    writer.finish(tx);
    if let Some(end) = &page.end {
        finish(tx, end);
    }
    let after = tx.state.federation.get_mut();
    // A page without changes only confirms the copy, and wakes no query.
    if before != (after.position.cursor, after.position.complete, after.unconfirmed.len()) {
        touch(tx);
    }
    Reply::Done
}

/// The source has no further change. Deletes the rows that it has not sent, and checks that both have the same rows.
fn finish(tx: &mut Tx<'_>, end: &End) {
    let is_behind = end.number < tx.state.federation.get_mut().position.cursor;
    if !is_behind {
        let mut writer = Writer::default();
        while let Some(name) =
            tx.state.federation.get_mut().unconfirmed.first().map(|it| it.0.clone())
        {
            writer.replace(tx, &name, None);
        }
        writer.finish(tx);
    }
    let federation = tx.state.federation.get_mut();
    if is_behind || federation.versions.checksum() != end.checksum {
        // Unless this datacenter has missed a deletion, the primary has lost committed entries.
        let is_explained = !is_behind && federation.position.complete < end.pruned;
        return federation.compare_all(|_| (!is_explained).then_some(end.number));
    }
    let position = &mut federation.position;
    (position.cursor, position.complete, position.known) = (end.number, end.number, 0);
    position.pruned = position.pruned.max(end.pruned);
    if let Some(checkpoint) = &end.checkpoint {
        confirm(tx, checkpoint.clone());
    }
}

/// The rows here are those of the primary at this checkpoint.
pub(super) fn confirm(tx: &mut Tx<'_>, checkpoint: Checkpoint) {
    if tx.state.has_acl() {
        execute(tx, acl::Command::Copied(Ok(checkpoint.index)));
    }
    tx.state.federation.get_mut().position.confirmed = Some((tx.stamp, checkpoint));
}

/// Writes the rows of the primary. It collects those of access control, so that their rules are compiled once.
#[derive(Default)]
struct Writer {
    removed: Vec<RowKey>,
    written: Vec<acl::Row>,
}

impl Writer {
    fn update(&mut self, tx: &mut Tx<'_>, update: &Update) {
        let Update { name, version, .. } = update;
        let federation = tx.state.federation.get_mut();
        federation.position.cursor = federation.position.cursor.max(version.number);
        if federation.version(name) == Some(*version) {
            return;
        }
        // The key has had another content in between. Its index must change, or a `cas` would take it for unchanged.
        if let Name::Key(key) = name
            && federation.version(name).is_some()
            && tx.state.global_row(name) == update.content
        {
            delete(tx, key);
        }
        self.replace(tx, name, Some(update));
        let Federation { position, versions, unconfirmed, .. } = tx.state.federation.get_mut();
        // A primary that has lost committed entries gives their numbers to other changes.
        if let Some((other, own)) = versions.remove_number(version.number) {
            let loss = PossibleLoss { fork: version.number, at: Some(own.at), is_certain: true };
            unconfirmed.insert(other, loss.into());
            unconfirmed.remove(name);
        }
        versions.insert(name.clone(), *version);
        position.pruned = position.pruned.max(versions.prune());
    }

    /// Replaces a row by that of the primary. `None`: the primary knows nothing of it.
    fn replace(&mut self, tx: &mut Tx<'_>, name: &Name, update: Option<&Update>) {
        let (own, content) = (tx.state.global_row(name), update.and_then(|it| it.content.as_ref()));
        let loss = confirm_row(tx, name, update.filter(|_| own.is_none()));
        let is_superseded = |it: &PossibleLoss| {
            !it.is_certain && update.is_some_and(|new| it.fork < new.version.number)
        };
        // Each cluster creates these when it gets access control, and the primary may have none.
        if update.is_none() && matches!(&own, Some(Content::Acl(row)) if row.is_built_in()) {
            return;
        }
        let federation = tx.state.federation.get_mut();
        federation.forget_lost(name, content);
        let loss = loss.filter(|it| !is_superseded(it));
        let is_equivalent = Content::is_equivalent(own.as_ref(), content);
        // The version of a later change by the primary stands for the row.
        let is_earlier = |loss: &PossibleLoss| {
            loss.is_certain && update.is_some_and(|it| it.version.number <= loss.fork)
        };
        if !is_equivalent {
            federation.matched.remove(name);
        } else if let Some(loss) = loss.filter(|it| own.is_none() || is_earlier(it)) {
            let epoch = federation.epoch().number;
            federation.matched.insert(name.clone(), MatchedChange { loss, epoch });
        }
        if let Some(PossibleLoss { fork, at, .. }) = loss
            && (!is_equivalent || bug!(F11))
            && ![own.as_ref(), content].into_iter().flatten().any(|it| has_expired(it, tx))
        {
            let id = LostId { name: name.clone(), index: tx.effects.at };
            let lost = Arc::new(Lost { content: own, at, fork });
            tx.state.federation.get_mut().lost.insert(id, lost);
        }
        self.write(tx, name, content);
    }

    fn write(&mut self, tx: &mut Tx<'_>, name: &Name, content: Option<&Content>) {
        match (name, content) {
            (Name::Acl(key), Some(Content::Acl(row))) => {
                let mut row = acl::Row::clone(row);
                // This datacenter can go on showing a secret that it has sealed.
                let own = tx.state.all().acl_row(*key).and_then(acl::Row::token);
                if let Body::Token(token) = &mut row.body
                    && let Some(own) = own.filter(|it| it.secret.digest == token.secret.digest)
                {
                    token.secret.sealed.clone_from(&own.secret.sealed);
                }
                self.written.push(row);
            }
            (Name::Acl(key), _) => self.removed.extend((!bug!(F05)).then_some(*key)),
            (Name::Datacenter(name), Some(Content::Datacenter(standing))) => {
                tx.state.federation.get_mut().set_standing(name, *standing);
            }
            (Name::Datacenter(name), _) => {
                tx.state.federation.get_mut().set_standing(name, Standing::Active);
            }
            (Name::Member(name), Some(Content::Member(member))) => {
                tx.state.federation.get_mut().members.insert(name.clone(), member.clone());
            }
            (Name::Member(name), _) => _ = tx.state.federation.get_mut().members.remove(name),
            (Name::Folder(folder), Some(_)) => share(tx, folder),
            (Name::Folder(folder), None) => tx.state.federation.get_mut().remove_folder(folder),
            (Name::Key(key), Some(Content::Key(value, flags))) => {
                // A lock from before the folder was shared would delete the key here when it ends.
                if tx.state.all().kv_get(key).1.is_some_and(|it| it.lock().is_some()) {
                    delete(tx, key);
                }
                execute(
                    tx,
                    kv::Command::Set { key: key.clone(), value: value.clone(), flags: *flags },
                );
            }
            (Name::Key(key), _) => delete(tx, key),
        }
    }

    fn finish(self, tx: &mut Tx<'_>) {
        if !self.removed.is_empty() || !self.written.is_empty() {
            execute(tx, acl::Command::Copy(self.removed, self.written));
        }
    }
}

/// Confirms a row, and returns why it was possibly lost. `missing` is the primary's change, if there is no such row here.
fn confirm_row(tx: &mut Tx<'_>, name: &Name, missing: Option<&Update>) -> Option<PossibleLoss> {
    let federation = tx.state.federation.get_mut();
    if let Some(row) = federation.unconfirmed.remove(name) {
        return row.loss;
    }
    // The deletion has no version: it was made before the record, or many others have followed.
    let known = federation.position.known;
    // Before its first copy by the record, a datacenter has had only the rows of access control.
    let has_had_kind = matches!(name, Name::Acl(_)) || federation.position.confirmed.is_some();
    let has_had = has_had_kind && missing.is_some_and(|it| it.version.created <= known);
    // A row that is listed was removed by the comparison with an earlier primary.
    let is_deleted = has_had && federation.version(name).is_none() && !federation.has_lost(name);
    is_deleted.then_some(PossibleLoss { fork: known, at: None, is_certain: true })
}

/// The primary sends all keys of a folder after the folder itself. Keys that it lacks are those of this datacenter.
fn share(tx: &mut Tx<'_>, folder: &str) {
    let names = tx.state.names_in(folder);
    let federation = tx.state.federation.get_mut();
    federation.add_folder(folder);
    for name in names {
        if let version @ Some(_) = federation.versions.remove(&name) {
            federation.unconfirmed.insert(name, Unconfirmed { loss: None, version });
        } else if !federation.unconfirmed.contains_key(&name) {
            federation
                .unconfirmed
                .insert(name, PossibleLoss { fork: 0, at: None, is_certain: true }.into());
        }
    }
}

impl Federation {
    /// Whether this datacenter can tell the changes after a number.
    pub fn has_page_after(&self, after: u64) -> bool {
        let position = &self.position;
        self.is_primary()
            || self.is_whole() && position.confirmed.is_some() && after <= position.complete
    }

    /// Whether this datacenter has given the current epoch to its primary, and has had no change since.
    fn has_handed_over(&self) -> bool {
        let Position { own, lineage, complete, .. } = &self.position;
        matches!(lineage.epochs(), [.., previous, current]
            if previous.primary == *own && current.forced_at.is_none() && current.fork == *complete)
    }

    /// Forgets the lost changes of a row that the primary now has.
    pub(super) fn forget_lost(&mut self, name: &Name, content: Option<&Content>) {
        if self.lost.is_empty() {
            return;
        }
        let mut recovered = Vec::new();
        for (id, lost) in self.lost_of(name) {
            if Content::is_equivalent(lost.content.as_ref(), content) {
                recovered.push(id.clone());
            }
        }
        for id in recovered {
            self.lost.remove(&id);
        }
    }
}

fn has_expired(content: &Content, tx: &Tx<'_>) -> bool {
    let Content::Acl(row) = content else { return false };
    row.token().and_then(|it| it.expires).is_some_and(|at| at <= tx.stamp)
}

fn delete(tx: &mut Tx<'_>, key: &Bytes) {
    execute(tx, kv::Command::Delete { key: key.clone() });
}

fn execute(tx: &mut Tx<'_>, command: impl Into<Command>) {
    Snapshot::apply(tx, &command.into()).expect("a copy is never refused");
}

/// A page that has reached one of these limits gets no further row. It becomes one entry of the log.
const PAGE_LEN_MAX: usize = 512 << 10;
pub(super) const PAGE_ROWS_MAX: usize = 2_000;
