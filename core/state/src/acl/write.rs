//! The rules for changes of access control. The texts of refusals are those that clients expect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_acl::Sealed;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::WallTime;

use super::index::Rows;
use super::{
    ANONYMOUS, AuthMethod, Body, Command, Kind, Link, MANAGEMENT, READ_ONLY, Row, RowKey, SealedIn,
    Settings, StoredSecret, Token, Topic,
};
use crate::outcome::{Outcome, Refusal, Reply};
use crate::table::{Effects, Snapshot, Tx};

/// The execution of one command.
struct Writer<'a> {
    rows: &'a mut Rows,
    effects: &'a mut Effects,
    stamp: WallTime,
    is_secondary: bool,
    /// The policies and roles that it has changed, each with the former length of its rules.
    changed: BTreeMap<RowKey, usize>,
}

pub(super) fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
    let is_secondary = tx.state.is_secondary();
    let (rows, stamp) = (Arc::make_mut(&mut tx.state.acl.0), tx.stamp);
    let mut writer =
        Writer { rows, effects: &mut tx.effects, stamp, is_secondary, changed: BTreeMap::new() };
    let mut reply = Reply::Done;
    match command {
        Command::Configure(settings) => writer.configure(settings),
        Command::Bootstrap(row, previous) if *previous == writer.rows.status.bootstrapped => {
            reply = writer.create(row)?;
            writer.rows.status.bootstrapped = writer.effects.at;
        }
        Command::Bootstrap(..) => return refuse("ACL bootstrap no longer allowed"),
        Command::Create(row) => reply = writer.create(row)?,
        Command::Update(row) => reply = writer.update(row)?,
        Command::Delete(key) => writer.delete(*key)?,
        Command::Expire => {
            let due = writer.rows.by_expiry.range(..=(stamp, Uuid(u128::MAX))).take(EXPIRED_MAX);
            let due: Vec<_> = due.map(|((_, id), ())| (Kind::Token, *id)).collect();
            due.into_iter().for_each(|it| writer.remove(it));
        }
        Command::Copy(removed, written) => {
            for key in removed {
                writer.remove_copy(*key);
            }
            written.iter().for_each(|it| writer.put(it.clone()));
        }
        Command::Copied(Ok(index)) => writer.rows.status.copied = (*index, stamp),
        Command::Copied(Err(text)) => writer.rows.status.copy_error = (text.clone(), stamp),
        Command::Reseal(secrets) => {
            for (row, old, new) in secrets {
                match row {
                    SealedIn::Row(key) => writer.reseal(*key, old, new),
                    SealedIn::Query(id) => tx.state.prepared_query.reseal(*id, old, new),
                }
            }
        }
        Command::Refuse(text) => return refuse(text),
    }
    if !writer.changed.is_empty() {
        writer.rows.recompile(&writer.changed);
    }
    Ok(reply)
}

/// Replaces the rows by those of a backup. One without access control changes nothing, because no token
/// would be left. Copies from the primary datacenter stay.
pub(crate) fn restore(tx: &mut Tx<'_>, backup: &Snapshot) {
    if !backup.has_acl() {
        return;
    }
    let is_own = |it: &&Row| !it.is_global() || !tx.state.is_secondary();
    let removed = tx
        .state
        .all()
        .acl_rows()
        .filter(is_own)
        .map(Row::key)
        .filter(|it| backup.all().acl_row(*it).is_none());
    let command =
        Command::Copy(removed.collect(), backup.all().acl_rows().filter(is_own).cloned().collect());
    apply(tx, &command).expect("a copy is never refused");
    if backup.acl_status().bootstrapped != Index(0) {
        Arc::make_mut(&mut tx.state.acl.0).status.bootstrapped = tx.effects.at;
    }
}

impl Writer<'_> {
    fn configure(&mut self, settings: &Settings) {
        if self.rows.status.settings != *settings {
            (self.rows.status.settings, self.rows.status.revised) =
                (settings.clone(), self.effects.at);
            self.rows.recompile_all();
            self.effects.touch(Topic);
        }
        for row in Row::built_in() {
            // This is refused if the row exists.
            _ = self.create(&row);
        }
    }

    fn create(&mut self, row: &Row) -> Outcome {
        let (kind, mut row) = (row.kind(), row.clone());
        if self.rows.get(row.key()).is_some() {
            return refuse("Invalid Token: AccessorID is already in use");
        }
        if self.rows.with_secret_of(&row).is_some() {
            return refuse("Invalid Token: SecretID is already in use");
        }
        if kind.count_max() <= self.rows.counts[kind as usize] {
            return refuse(format!(
                "Cannot create another {}: the limit is {}",
                kind.name(),
                kind.count_max()
            ));
        }
        let method = row.auth_method();
        if !method.is_empty() && !self.has_method_of(&row) {
            return refuse(format!("cannot find auth method with name {method:?}"));
        }
        if let Body::Token(token) = &mut row.body
            && token.created == WallTime(0)
        {
            token.created = self.stamp;
        }
        self.link_and_put(row)
    }

    /// Whether the auth method of a token or binding rule exists.
    fn has_method_of(&self, row: &Row) -> bool {
        let method = match row.global_method() {
            Some(id) => self.rows.get((Kind::AuthMethod, id)),
            None => self.rows.named(Kind::AuthMethod, row.auth_method()),
        };
        method.is_some_and(|it| it.global_method() == row.global_method())
    }

    fn update(&mut self, row: &Row) -> Outcome {
        let mut row = row.clone();
        let Some(old) = self.rows.get(row.key()) else {
            return refuse(format!("cannot find {} {}", row.kind().name(), row.id));
        };
        if old.kind() != Kind::Token && old.global_method() != row.global_method() {
            return refuse("the Global field of an Auth Method is immutable");
        }
        match (&old.body, &mut row.body) {
            (Body::Token(old), Body::Token(new)) => {
                *new = Token { grants: new.grants.clone(), ..old.clone() }
            }
            (Body::Policy(before), Body::Policy(new))
                if matches!(row.id, MANAGEMENT | READ_ONLY) && before != new =>
            {
                return refuse(format!(
                    "Changing the Rules for the builtin {} policy is not permitted",
                    old.name
                ));
            }
            (Body::AuthMethod(old), Body::AuthMethod(new)) if old.kind != new.kind => {
                return refuse("the Type field of an Auth Method is immutable");
            }
            // The repetition of a lost change has no credential. It keeps one only for the same issuer.
            (Body::AuthMethod(old), Body::AuthMethod(new))
                if old.global.is_some()
                    && (old.global, &old.config) == (new.global, &new.config) =>
            {
                new.credential = new.credential.take().or_else(|| old.credential.clone());
            }
            (Body::BindingRule(old), Body::BindingRule(new))
                if old.auth_method != new.auth_method =>
            {
                return refuse("the AuthMethod field of an Binding Rule is immutable");
            }
            _ => {}
        }
        self.link_and_put(row)
    }

    /// Writes a client's row, if its name is free and its links lead to rows.
    fn link_and_put(&mut self, mut row: Row) -> Outcome {
        if self.rows.named(row.kind(), &row.name).is_some_and(|it| it.id != row.id) {
            let kind = row.kind();
            return refuse(format!(
                "Invalid {kind:?}: A {kind:?} with Name {:?} already exists",
                row.name
            ));
        }
        for (kind, links) in row.links_mut() {
            let mut seen = BTreeSet::new();
            *links = links.iter().map(|it| self.resolve(kind, it)).collect::<Result<_, _>>()?;
            links.retain(|it| seen.insert(it.id));
        }
        let key = row.key();
        self.put(row);
        Ok(Reply::Acl(
            self.rows.with_names(self.rows.get(key).expect("the row was written")).into(),
        ))
    }

    fn resolve(&self, kind: Kind, link: &Link) -> Result<Link, Refusal> {
        let (found, wanted) = match link.id {
            Uuid(0) => (self.rows.named(kind, &link.name), format!("name {:?}", link.name)),
            id => (self.rows.get((kind, id)), format!("ID \"{id}\"")),
        };
        let Some(row) = found else {
            return refuse(format!("No such ACL {} with {wanted}", kind.name()));
        };
        Ok(Link { id: row.id, name: String::new() })
    }

    fn delete(&mut self, key: RowKey) -> Result<(), Refusal> {
        let Some(row) = self.rows.get(key) else { return Ok(()) };
        match key {
            (Kind::Token, ANONYMOUS) => {
                return refuse("Delete operation not permitted on the anonymous token");
            }
            (Kind::Policy, MANAGEMENT | READ_ONLY) => {
                return refuse(format!(
                    "Delete operation not permitted on the builtin {} policy",
                    row.name
                ));
            }
            (Kind::AuthMethod, _) => {
                let issued = self.rows.by_key.values().filter(|it| it.belongs_to(row));
                // In a secondary datacenter, global tokens are those of the primary's auth method.
                let own: Vec<_> = issued
                    .filter(|it| !self.is_secondary || !it.is_global())
                    .map(|it| it.key())
                    .collect();
                own.into_iter().for_each(|it| self.remove(it));
            }
            _ => {}
        }
        self.remove(key);
        Ok(())
    }

    /// The indexes of the row stay, because clients see no difference.
    fn reseal(&mut self, key: RowKey, old: &Sealed, new: &Sealed) {
        let Some(mut row) = self.rows.remove(key) else { return };
        if let Body::Token(Token { secret: StoredSecret { sealed: Some(sealed), .. }, .. })
        | Body::AuthMethod(AuthMethod { credential: Some(sealed), .. }) =
            &mut Arc::make_mut(&mut row).body
            && sealed == old
        {
            sealed.clone_from(new);
        }
        self.rows.insert(row);
    }

    /// Writes a row in place of those with the same id or secret.
    fn put(&mut self, row: Row) {
        if self.rows.get(row.key()).is_some_and(|it| it.same(&row)) {
            return;
        }
        // A copied token may already link to a new policy or role.
        if self.rows.get(row.key()).is_some() || row.kind() != Kind::Token {
            self.revise(row.key());
        }
        if row.is_global() {
            self.effects.global_acl_rows.push(row.key());
        }
        let (old, at) = (self.rows.remove(row.key()), self.effects.at);
        if let Some(other) = self.rows.with_secret_of(&row) {
            self.remove(other.key());
        }
        self.rows.insert(Row { create: old.map_or(at, |it| it.create), modify: at, ..row }.into());
        self.effects.touch(Topic);
    }

    /// Removes a row that its source no longer has. A global auth method takes the local tokens of its logins along.
    fn remove_copy(&mut self, key: RowKey) {
        if let Some(method) =
            self.rows.get(key).filter(|it| key.0 == Kind::AuthMethod && it.is_global())
        {
            let issued =
                self.rows.by_key.values().filter(|it| it.belongs_to(method) && !it.is_global());
            let issued: Vec<_> = issued.map(|it| it.key()).collect();
            for key in issued {
                self.remove(key);
            }
        }
        self.remove(key);
    }

    fn remove(&mut self, key: RowKey) {
        let Some(row) = self.rows.get(key) else { return };
        if row.is_global() {
            self.rows.status.removed = self.effects.at;
            self.effects.global_acl_rows.push(key);
        }
        self.revise(key);
        self.rows.remove(key);
        self.effects.touch(Topic);
    }

    /// Records that the permissions of tokens may change with this row. Call this before the change.
    fn revise(&mut self, key: RowKey) {
        self.rows.status.revised = self.effects.at;
        if matches!(key.0, Kind::Policy | Kind::Role) {
            self.changed.entry(key).or_insert_with(|| self.rows.rules_len(key));
        }
    }
}

fn refuse<T>(text: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(text))
}

/// One command removes at most this many tokens.
const EXPIRED_MAX: usize = 1_000;
