//! The names and the contents of global rows. Tokens and keys stay in their own tables.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::cbor;

use super::{Federation, Member, Standing};
use crate::acl::{self, RowKey, Token};
use crate::table::Snapshot;

/// Identifies a global row. A folder sorts before its keys.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(flat)]
pub enum Name {
    /// A row of access control.
    #[n(1)]
    Acl(#[n(0)] RowKey),
    /// The standing of a datacenter.
    #[n(2)]
    Datacenter(#[n(0)] String),
    /// A shared folder.
    #[n(3)]
    Folder(#[n(0)] String),
    /// A key in such a folder.
    #[n(4)]
    Key(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// The registration of a datacenter.
    #[n(5)]
    Member(#[n(0)] String),
}

/// The content of a global row. Each variant belongs to that of [`Name`].
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Content {
    /// A row of access control. Its source leaves out what it has sealed.
    #[n(1)]
    Acl(#[n(0)] Box<acl::Row>),
    /// A standing other than the default.
    #[n(2)]
    Datacenter(#[n(0)] Standing),
    /// The folder is shared.
    #[n(3)]
    Folder,
    /// The value and the flags of a key.
    #[n(4)]
    Key(#[cbor(n(0), with = "cbor::bytes")] Bytes, #[n(1)] u64),
    /// The datacenter takes part.
    #[n(5)]
    Member(#[n(0)] Member),
}

impl Content {
    /// Whether two rows have the same effect. The built-in token of each cluster has its own time of creation.
    pub fn is_equivalent(a: Option<&Self>, b: Option<&Self>) -> bool {
        let (Some(Self::Acl(a)), Some(Self::Acl(b))) = (a, b) else { return a == b };
        let (Some(token), Some(other)) = (a.token(), b.token()) else {
            return a.without_sealed().same(&b.without_sealed());
        };
        a.description == b.description
            && *token == Token { created: token.created, ..other.clone() }
    }
}

impl Snapshot {
    /// The content of a global row. `None`: there is no such row.
    pub fn global_row(&self, name: &Name) -> Option<Content> {
        match name {
            Name::Acl(key) => {
                let row = self.all().acl_row(*key).filter(|it| it.is_global())?;
                Some(Content::Acl(row.without_sealed().into()))
            }
            Name::Datacenter(name) => {
                self.federation()?.standings.get(name).copied().map(Content::Datacenter)
            }
            Name::Folder(name) => {
                self.federation()?.folders.contains(name).then_some(Content::Folder)
            }
            Name::Member(name) => {
                self.federation()?.members.get(name).cloned().map(Content::Member)
            }
            Name::Key(key) => {
                let row = self.all().kv_get(key).1?;
                Some(Content::Key(Bytes::copy_from_slice(row.value()), row.flags()))
            }
        }
    }

    /// The global rows of access control.
    pub(super) fn global_acl_rows(&self) -> impl Iterator<Item = &acl::Row> {
        self.all().acl_rows().filter(|it| it.is_global())
    }

    /// The names of the keys in a folder.
    pub(super) fn names_in(&self, folder: &str) -> Vec<Name> {
        let keys = self.all().kv_from(folder.as_bytes(), folder.as_bytes());
        keys.map(|(key, _)| Name::Key(Bytes::copy_from_slice(key))).collect()
    }
}

impl Federation {
    /// Returns whether the folder is new.
    pub(super) fn add_folder(&mut self, folder: &str) -> bool {
        let Err(at) = self.folders.binary_search_by(|it| it.as_str().cmp(folder)) else {
            return false;
        };
        self.folders.insert(at, folder.to_owned());
        true
    }

    /// The keys of the folder stay, as local ones.
    pub(super) fn remove_folder(&mut self, folder: &str) {
        self.folders.retain(|it| it != folder);
        let first = Name::Key(Bytes::copy_from_slice(folder.as_bytes()));
        let is_inside =
            |it: &&Name| matches!(it, Name::Key(key) if key.starts_with(folder.as_bytes()));
        let numbered = self.versions.names_from(&first).take_while(is_inside);
        let unconfirmed = self.unconfirmed.range(&first..).map(|it| it.0).take_while(is_inside);
        let matched = self.matched.range(&first..).map(|it| it.0).take_while(is_inside);
        let names: Vec<_> = numbered.chain(unconfirmed).chain(matched).cloned().collect();
        for name in names {
            // During a comparison, a lost folder can lie inside of another one.
            if !matches!(&name, Name::Key(key) if self.shares(key)) {
                self.versions.remove(&name);
                self.unconfirmed.remove(&name);
                self.matched.remove(&name);
            }
        }
    }
}
