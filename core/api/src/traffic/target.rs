//! What requests ask for.

#![allow(single_use_lifetimes, reason = "the derived codec has one")]

use std::borrow::Cow;

use minicbor::{Decode, Encode};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use tribune_acl::{Access, Permissions, Resource};
use tribune_base::id::Uuid;

use crate::dns::Config;
use crate::dns::name::{self, Lookup, NameError};
use crate::endpoint::{Cost, Route, before_token};
use crate::plan::Context;
use crate::v1::txn;
use crate::wire::http::Request;
use crate::wire::parameter::{decode, pairs};

/// What a request asks for.
#[derive(Clone, Debug, Decode, Encode, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Target<'a> {
    #[n(0)]
    pub(super) kind: TargetKind,
    /// Invariant: it has at most [`NAME_LEN_MAX`] bytes.
    #[n(1)]
    pub(super) name: Cow<'a, str>,
}

/// What the name of a target stands for.
#[derive(
    Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Decode, Deserialize, Encode, Serialize,
)]
#[cbor(index_only)]
#[serde(rename_all = "kebab-case")]
pub enum TargetKind {
    /// The instances of a service, in lower case. The empty name stands for all services.
    #[n(1)]
    Service,
    /// A prepared query, by its name or its id.
    #[n(2)]
    Query,
    /// Single keys that are directly in a folder.
    #[n(3)]
    Folder,
    /// All keys with a prefix.
    #[n(4)]
    Prefix,
    /// Changes of the keys in a folder.
    #[n(5)]
    FolderWrite,
    /// Anything in another datacenter.
    #[n(6)]
    Datacenter,
    /// Any other endpoint, or any other kind of DNS name.
    #[n(7)]
    Endpoint,
}

/// Finds the targets of a request in the remainder of its path, which is still percent-encoded, and in its parameters.
pub(crate) type Targets = for<'a> fn(&'a str, &Request<'a>) -> Vec<Target<'a>>;

impl<'a> Target<'a> {
    pub(crate) fn new(kind: TargetKind, name: impl Into<Cow<'a, str>>) -> Self {
        let mut name = name.into();
        let end = name.floor_char_boundary(NAME_LEN_MAX).min(before_token(&name).len());
        if end == name.len() {
            return Self { kind, name };
        }
        name.to_mut().truncate(end);
        // The beginning of a name stands for all names that have it.
        Self { kind: if kind == TargetKind::Folder { TargetKind::Prefix } else { kind }, name }
    }

    /// The instances of a service in this datacenter.
    pub fn service(name: impl Into<Cow<'a, str>>) -> Self {
        let mut target = Self::new(TargetKind::Service, name);
        if target.name.bytes().any(|it| it.is_ascii_uppercase()) {
            target.name.to_mut().make_ascii_lowercase();
        }
        target
    }

    /// Anything in the datacenter with this name, whose servers count the request too.
    pub fn datacenter(name: impl Into<Cow<'a, str>>) -> Self {
        Self::new(TargetKind::Datacenter, name)
    }

    /// The target of a DNS question for this name, which is in lower case and without the last dot.
    pub fn of_dns(name: &'a str, config: &'a Config) -> Self {
        let other = |name: &'static str| Self::new(TargetKind::Endpoint, name);
        let parsed = match name::parse(name, config) {
            Ok(parsed) => parsed,
            Err(NameError::OutsideDomain) => return other("DNS names of other domains"),
            Err(NameError::Unknown { .. }) => return other("other DNS names"),
        };
        if let Some(datacenter) = parsed.datacenter.filter(|it| *it != config.datacenter)
            && !matches!(parsed.lookup, Lookup::Inner | Lookup::Address(_))
        {
            return Self::datacenter(datacenter);
        }
        match parsed.lookup {
            Lookup::Service { name, .. }
            | Lookup::Location { name, .. }
            | Lookup::Mesh(name, _)
                if !name.is_empty() =>
            {
                Self::service(name)
            }
            Lookup::PreparedQuery(name) => Self::new(TargetKind::Query, name),
            Lookup::Node(_) => other("DNS names of nodes"),
            Lookup::Reverse(_) => other("reverse DNS names"),
            Lookup::Apex
            | Lookup::Inner
            | Lookup::Service { .. }
            | Lookup::Location { .. }
            | Lookup::Mesh(..)
            | Lookup::Address(_) => other("other DNS names"),
        }
    }

    /// The folder of a key, for a target of this kind.
    pub(crate) fn folder_of(kind: TargetKind, key: Cow<'a, str>) -> Self {
        let end = key.rfind('/').map_or(0, |it| it + 1);
        match key {
            Cow::Borrowed(key) => Self::new(kind, &key[..end]),
            Cow::Owned(key) => Self::new(kind, key[..end].to_owned()),
        }
    }

    pub(super) fn owned(&self) -> Target<'static> {
        Target { kind: self.kind, name: self.name.to_string().into() }
    }

    /// Whether the target may include a key with this prefix.
    pub(super) fn overlaps_keys(&self, prefix: &str) -> bool {
        let Some(rest) = prefix.strip_prefix(&*self.name) else {
            return self.kind.is_keys() && self.name.starts_with(prefix);
        };
        self.kind == TargetKind::Prefix || self.kind == TargetKind::Folder && !rest.contains('/')
    }

    /// Whether a caller with these permissions may see the name.
    pub(super) fn is_shown_to(&self, permissions: &Permissions) -> bool {
        let resource = match self.kind {
            TargetKind::Service => Resource::Service,
            // Everyone who knows the id of a query may execute it.
            TargetKind::Query if self.name.parse::<Uuid>().is_ok() => {
                return permissions.access(Resource::Acl, b"") == Access::Write;
            }
            TargetKind::Query => Resource::Query,
            TargetKind::Folder | TargetKind::Prefix | TargetKind::FolderWrite => Resource::Key,
            TargetKind::Datacenter | TargetKind::Endpoint => return true,
        };
        Access::Read <= permissions.access(resource, self.name.as_bytes())
    }
}

impl TargetKind {
    /// Whether the callers of such a target are consumers.
    pub(super) const fn is_read(self) -> bool {
        self.is_service() || self.is_keys()
    }

    pub(super) const fn is_service(self) -> bool {
        matches!(self, Self::Service | Self::Query)
    }

    const fn is_keys(self) -> bool {
        matches!(self, Self::Folder | Self::Prefix)
    }
}

impl Route {
    /// What a request with this route asks for, as far as its path and its parameters say. There is at least one target.
    pub fn targets<'a>(&self, request: &Request<'a>, context: &Context) -> Vec<Target<'a>> {
        if let Some(datacenter) = other_datacenter(request, context) {
            return vec![Target::datacenter(datacenter)];
        }
        let rest = self.remainder(request.path);
        let mut targets = self.targets.map(|find| find(rest, request)).unwrap_or_default();
        if targets.is_empty() {
            let name = if self.prefix().is_empty() { "other paths" } else { self.prefix() };
            targets.push(Target::new(TargetKind::Endpoint, name));
        }
        targets
    }

    /// The further targets in the body. This parses it, so call it only for a request that was admitted.
    pub fn targets_in_body(
        &self,
        request: &Request<'_>,
        context: &Context,
    ) -> Vec<Target<'static>> {
        if self.cost != Cost::Transaction || other_datacenter(request, context).is_some() {
            return Vec::new();
        }
        txn::read_targets(&request.body, context)
    }
}

fn other_datacenter<'a>(request: &Request<'a>, context: &Context) -> Option<Cow<'a, str>> {
    let name = decode(pairs(request.query).find(|it| it.0 == "dc")?.1);
    (!name.is_empty() && name != context.datacenter).then_some(name)
}

/// For an endpoint whose path ends with the name of a service.
pub(crate) fn of_service<'a>(rest: &'a str, _: &Request<'a>) -> Vec<Target<'a>> {
    if rest.is_empty() {
        return Vec::new();
    }
    vec![Target::service(percent_decode_str(rest).decode_utf8_lossy())]
}

/// For an endpoint whose path ends with a key, or with a prefix.
pub(crate) fn of_key<'a>(rest: &'a str, request: &Request<'a>) -> Vec<Target<'a>> {
    let key = percent_decode_str(rest).decode_utf8_lossy();
    let target = if request.method.changes() {
        Target::folder_of(TargetKind::FolderWrite, key)
    } else if pairs(request.query).any(|it| matches!(it.0, "recurse" | "keys")) {
        Target::new(TargetKind::Prefix, key)
    } else {
        Target::folder_of(TargetKind::Folder, key)
    };
    vec![target]
}

const NAME_LEN_MAX: usize = 256;
