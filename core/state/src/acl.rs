//! Access control: tokens, policies, roles, auth methods and binding rules.
//!
//! `row` has the rows, `write` the rules for changes, `index` their storage, and `permissions` finds out what
//! a token permits. The `compiled` permissions are part of each snapshot, so no server has a cache that could be outdated.

mod compiled;
mod index;
mod permissions;
mod row;
mod watch;
mod write;

use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource, Sealed};
use tribune_base::id::{Index, Uuid};
use tribune_base::time::WallTime;
use tribune_base::{bug, cbor};

use self::index::Rows;
pub use self::row::{
    ANONYMOUS, ANONYMOUS_SECRET, AuthMethod, BindingRule, Body, GlobalMethod, Grants,
    INITIAL_MANAGEMENT, Identity, Kind, LOGIN_DESCRIPTION, Link, MANAGEMENT, Policy, READ_ONLY,
    Row, RowKey, StoredSecret, Token,
};
pub use self::watch::{Revision, Watch};
pub(crate) use self::write::restore;
use crate::format::Format;
use crate::outcome::Outcome;
use crate::reader::Reader;
use crate::table::{self, Snapshot, Tx};

/// A change of access control. Those that write one row reply with it.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Stores the settings of the leader, and adds the built-in rows.
    #[n(0)]
    Configure(#[n(0)] Settings),
    /// Adds the first management token, if [`Status::bootstrapped`] is this index.
    #[n(1)]
    Bootstrap(#[n(0)] Box<Row>, #[n(1)] Index),
    /// Adds a row.
    #[n(2)]
    Create(#[n(0)] Box<Row>),
    /// Replaces a row.
    #[n(3)]
    Update(#[n(0)] Box<Row>),
    /// Removes a row, if it exists. The tokens and binding rules of an auth method are removed with it.
    #[n(4)]
    Delete(#[n(0)] RowKey),
    /// Removes tokens that have expired by the leader's clock.
    #[n(5)]
    Expire,
    /// Removes and writes rows as the primary datacenter has done.
    #[n(6)]
    Copy(#[n(0)] Vec<RowKey>, #[n(1)] Vec<Row>),
    /// The copy is complete up to this index of the primary datacenter, or has failed for this reason.
    #[n(7)]
    Copied(#[n(0)] Result<Index, String>),
    /// Replaces sealed secrets, each by the same secret under a new cluster key.
    #[n(8)]
    Reseal(#[n(0)] Vec<(SealedIn, Sealed, Sealed)>),
    /// Is refused with this text. It replaces a command of an agent that its token does not permit.
    #[n(9)]
    Refuse(#[n(0)] String),
}

/// The row that contains a sealed secret.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum SealedIn {
    /// A token or an auth method.
    #[n(0)]
    Row(#[n(0)] RowKey),
    /// A prepared query.
    #[n(1)]
    Query(#[n(0)] Uuid),
}

/// The settings on which permissions depend.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Settings {
    /// The name of this datacenter. Empty: no leader has had access control yet.
    #[n(0)]
    pub datacenter: String,
    /// The access where there is no rule.
    #[n(1)]
    pub default: Access,
    /// Whether the token of a prepared query limits what it finds.
    #[n(2)]
    pub is_enforced: bool,
    /// Whether the global rows are copies from another datacenter.
    #[n(3)]
    pub is_secondary: bool,
}

/// The data of the table besides its rows.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Status {
    /// The settings of the leader.
    #[n(0)]
    pub settings: Settings,
    /// The index of the last bootstrap. Zero: there was none.
    #[n(1)]
    pub bootstrapped: Index,
    /// The last index at which the permissions of an existing token may have changed.
    #[n(2)]
    pub revised: Index,
    /// The last index at which a global row was removed.
    #[n(3)]
    pub removed: Index,
    /// The index of the primary datacenter up to which its rows are copied, and when it has confirmed that.
    #[n(4)]
    pub copied: (Index, WallTime),
    /// Why the copy has last failed, and since when.
    #[n(5)]
    pub copy_error: (String, WallTime),
}

/// No table reacts to access control.
#[derive(Clone, Debug)]
pub enum Change {}

/// All rows.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic;

#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(0)]
    Status(#[n(0)] Box<Status>),
    #[n(1)]
    Row(#[cbor(n(0), with = "cbor::shared")] Arc<Row>),
}

/// The rows change rarely. One pointer for all of them keeps snapshots cheap.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table(Arc<Rows>);

impl Table {
    pub(crate) fn size(&self) -> usize {
        self.0.by_key.size()
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, _: &Command, needs: &mut Needs<'_>) {
        needs.management();
    }

    fn format(command: &Command) -> Format {
        if matches!(command, Command::Create(row) | Command::Update(row) if row.global_method().is_some())
        {
            return Format::FIFTH;
        }
        let Command::Create(row) = command else { return Format::FIRST };
        let is_oidc = matches!(&row.body, Body::AuthMethod(it) if it.is_oidc());
        // A restore can bring the method without the format.
        if is_oidc || row.login_name().is_some() { Format::THIRD } else { Format::FIRST }
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        write::apply(tx, command)
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        if self.0.status != Status::default() {
            out(Record::Status(self.0.status.clone().into()));
        }
        self.0.by_key.values().for_each(|it| out(Record::Row(Arc::clone(it))));
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        let rows = Arc::make_mut(&mut self.0);
        match record {
            Record::Status(status) => rows.status = *status,
            Record::Row(row)
                if rows.get(row.key()).or_else(|| rows.with_secret_of(&row)).is_some() =>
            {
                return Err("two rows of access control have the same id or secret");
            }
            Record::Row(row) => rows.insert(row),
        }
        Ok(())
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let mut rebuilt = Self::default();
        // A record that is refused makes the tables differ.
        state.acl.save(&mut |it| _ = rebuilt.restore(it));
        if rebuilt == state.acl {
            Ok(())
        } else {
            Err("an index of access control does not match the rows")
        }
    }
}

/// Rows of access control. Their topic is [`Topic`].
impl<'a> Reader<'a> {
    /// All rows, by kind and id.
    pub fn acl_rows(self) -> impl Iterator<Item = &'a Row> {
        self.acl().into_iter().flat_map(|it| it.by_key.values()).map(|it| &**it)
    }

    /// The rows of one kind, by id.
    pub fn acl_rows_of(self, kind: Kind) -> impl Iterator<Item = &'a Row> {
        let keys = move || (kind, Uuid(0))..=(kind, Uuid(u128::MAX));
        self.acl().into_iter().flat_map(move |it| it.by_key.range(keys())).map(|it| &**it.1)
    }

    /// The row with this id.
    pub fn acl_row(self, key: RowKey) -> Option<&'a Row> {
        self.acl()?.get(key)
    }

    /// The row with this name.
    pub fn acl_row_named(self, kind: Kind, name: &str) -> Option<&'a Row> {
        self.acl()?.named(kind, name)
    }

    fn acl(self) -> Option<&'a Rows> {
        self.sees(Resource::Acl, "").then_some(&self.state.acl.0)
    }
}

impl Snapshot {
    /// The settings of access control, and the progress of its copy.
    pub fn acl_status(&self) -> &Status {
        &self.acl.0.status
    }

    /// Whether a leader has set up access control.
    pub fn has_acl(&self) -> bool {
        !self.acl_status().settings.datacenter.is_empty()
    }

    /// The index that a bootstrap needs in the reset file. Zero: it needs none. Tokens from another cluster count as a
    /// bootstrap, because they have been managed there.
    pub fn bootstrap_reset_index(&self) -> Index {
        let status = self.acl_status();
        let has_tokens = self.all().acl_rows_of(Kind::Token).any(|it| it.id != ANONYMOUS);
        let restored = if has_tokens { self.restored_at() } else { Index(0) };
        let copied = if bug!(F12) { Index(0) } else { status.copied.0 };
        let indexes = [status.bootstrapped, copied, restored];
        indexes.into_iter().find(|it| *it != Index(0)).unwrap_or_default()
    }

    /// When the next token expires.
    pub fn next_token_expiry(&self) -> Option<WallTime> {
        self.acl.0.by_expiry.first().map(|((at, _), ())| *at)
    }

    /// A row as clients see it: its links have names, and none leads to a deleted row.
    pub fn with_names(&self, row: &Row) -> Row {
        self.acl.0.with_names(row)
    }

    /// All sealed secrets, each with its row and with the owner for which it is sealed.
    pub fn sealed_secrets(&self) -> impl Iterator<Item = (SealedIn, Vec<u8>, &Sealed)> {
        let in_rows = self.all().acl_rows().filter_map(|row| match &row.body {
            Body::Token(it) => Some((
                SealedIn::Row(row.key()),
                it.secret.digest.0.to_vec(),
                it.secret.sealed.as_ref()?,
            )),
            Body::AuthMethod(it) => Some((
                SealedIn::Row(row.key()),
                row.id.0.to_be_bytes().to_vec(),
                it.credential.as_ref()?,
            )),
            Body::Policy(_) | Body::Role(_) | Body::BindingRule(_) => None,
        });
        in_rows.chain(self.all().prepared_queries().1.filter_map(|query| {
            let secret = query.stored_token.as_ref()?;
            Some((SealedIn::Query(query.id), secret.digest.0.to_vec(), secret.sealed.as_ref()?))
        }))
    }
}
