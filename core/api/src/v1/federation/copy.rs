//! The request with which a leader asks another datacenter for its lineage and its next changes, or registers with the primary.
//! The answer is binary.
//!
//! The certificate of a server proves the name of its datacenter, but not that this has a share in the tokens here. So both
//! sides check that they [trust](is_trusted) each other.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use tribune_acl::{Access, Caller, Resource};
use tribune_base::bug;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, WallTime};
use tribune_state::Snapshot;
use tribune_state::acl::{AuthMethod, Body, Kind, Row};
use tribune_state::federation::{self, Command, Epoch, Federation, Lineage, Member, Name, Page};

use super::{Query, rebuilt_text};
use crate::plan::{Context, Read, Write, WriteAnswer};
use crate::v1::acl::AgentToken;
use crate::v1::acl::secret::no_cluster_key;
use crate::wire::error::Error;

/// The request.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(map)]
pub struct PageRequest {
    /// The datacenter of the caller.
    #[n(1)]
    pub from: String,
    /// Its replication token.
    #[n(2)]
    pub token: Option<Digest>,
    /// Its epoch. `None`: it has no record.
    #[n(3)]
    pub epoch: Option<Epoch>,
    /// Its cursor. `None`: it only asks for the lineage.
    #[n(4)]
    pub after: Option<u64>,
    /// How long the request may wait for a change.
    #[n(5)]
    pub wait: Duration,
    /// What it wants to register about itself. Then it ignores the answer, and sees the result in its copy.
    #[n(6)]
    pub member: Option<Member>,
}

/// The answer.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(map)]
pub struct PageAnswer {
    /// The lineage of the source. `None`: it has the caller's epoch, or no record.
    #[n(1)]
    pub lineage: Option<Lineage>,
    /// The changes, if the source can tell them.
    #[n(2)]
    page: Option<Page>,
    /// The replication token of the source.
    #[n(3)]
    pub token: Option<Digest>,
    /// Whether it has [`ANY_OPEN`] among its relatives.
    #[n(4)]
    pub is_open: bool,
    /// The credentials of the auth methods in the page, by their ids.
    #[n(5)]
    credentials: Vec<(Uuid, Secret)>,
    /// How far the source has the changes, if it has the caller's epoch. The rotation of a cluster key waits for that.
    #[n(6)]
    pub copied: Option<u64>,
}

/// Among [`relatives`], each datacenter that has neither access control nor another one as its `primary_datacenter`.
pub const ANY_OPEN: &str = "*";

/// The present and former primaries of this datacenter. Two datacenters belong to one federation if they have one in common.
pub fn relatives<'a>(state: &'a Snapshot, context: &'a Context) -> BTreeSet<&'a str> {
    let mut names =
        state.federation().map(|it| it.position().lineage.datacenters()).unwrap_or_default();
    names.insert(context.acl.primary.as_deref().unwrap_or(&context.datacenter));
    if !context.acl.is_on() && !state.has_acl() && context.acl.primary.is_none() {
        names.insert(ANY_OPEN);
    }
    names
}

/// Whether the servers of a datacenter may copy the global rows here, and may name another primary. It is not retired, and it
/// is or was the primary of this one, or its own authority vouches for it, or its replication token may read the rows of
/// access control here.
pub fn is_trusted(
    datacenter: &str,
    token: Option<Digest>,
    state: &Snapshot,
    context: &Context,
    now: WallTime,
) -> bool {
    if state.is_retired(datacenter) {
        return false;
    }
    let member = state.federation().and_then(|it| it.member(datacenter));
    let is_proven = member.is_some_and(|it| !it.authorities.is_empty())
        && state.all().cluster_keys().is_some_and(|it| it.is_secure);
    if is_proven || relatives(state, context).contains(datacenter) || bug!(F06) {
        return true;
    }
    let Some(caller) = context.acl.caller(state, token, now) else { return false };
    Access::Read <= caller.strict().unwrap_or(caller).permissions.access(Resource::Acl, b"")
}

impl PageRequest {
    /// The request of the leader with this state.
    pub fn new(state: &Snapshot, context: &Context, after: Option<u64>, wait: Duration) -> Self {
        let epoch = state.federation().map(|it| it.epoch().clone());
        let (from, token) = (context.datacenter.clone(), own_token(context));
        Self { from, token, epoch, after, wait, member: None }
    }

    /// Checks that the caller [is trusted](is_trusted).
    ///
    /// # Errors
    ///
    /// It is not, for the reason that its operator has to act on.
    pub fn check(&self, state: &Snapshot, context: &Context, now: WallTime) -> Result<(), Error> {
        let Self { from, token, epoch, .. } = self;
        if is_trusted(from, *token, state, context, now) {
            return Ok(());
        }
        let is_replaced = |it: &Epoch| {
            it.primary.datacenter == context.datacenter
                && state.founded().is_some_and(|own| own != it.primary.founded)
        };
        Err(if state.is_retired(from) {
            Error::Retired(from.clone())
        } else if epoch.as_ref().is_some_and(is_replaced) {
            Error::Refused(rebuilt_text(&context.datacenter))
        } else {
            Error::Denied(format!(
                "acl.tokens.replication of {from} is not valid, or lacks acl:read"
            ))
        })
    }

    /// The write that registers the caller, if this is its primary, and that changes its row. The caller must have copied
    /// the present row, so that a delayed request does not undo a later one.
    pub fn registration(&self, state: &Snapshot) -> Option<Write> {
        let (member, own) = (self.member.as_ref()?, state.federation()?);
        let version = own.version(&Name::Member(self.from.clone()));
        let is_due = own.is_primary()
            && self.epoch.as_ref() == Some(own.epoch())
            && self.from != own.position().own.datacenter
            && version.is_none_or(|it| Some(it.number) <= self.after)
            && own.member(&self.from) != Some(member);
        is_due.then(|| Write {
            entry: Command::Register(self.from.clone(), member.clone()).into(),
            caller: Caller::UNRESTRICTED,
            answer: WriteAnswer::Empty,
            pretty: false,
        })
    }

    /// The read that answers it.
    pub fn read(self) -> Read {
        let (wait, min_index) = (self.wait.min(WAIT_MAX), Index((!self.wait.is_zero()).into()));
        Read { wait, min_index, ..Read::new(Query::Page(self.into())) }
    }

    /// Whether this datacenter has nothing new for the caller.
    pub(super) fn waits(&self, state: &Snapshot) -> bool {
        let (Some(own), Some(epoch), Some(after)) = (state.federation(), &self.epoch, self.after)
        else {
            return state.federation().is_none();
        };
        let has_news = own.has_page_after(after) && own.position().complete != after;
        own.epoch().number < epoch.number || own.epoch() == epoch && !has_news
    }

    /// The answer of the datacenter with this state.
    ///
    /// # Errors
    ///
    /// The caller was retired while it waited, or this server has no key for a credential in the page.
    pub fn answer(&self, state: &Snapshot, context: &Context) -> Result<PageAnswer, Error> {
        // It may get the change that retires it, but no later one.
        if let Some(own) = state.federation().filter(|_| state.is_retired(&self.from))
            && own
                .version(&Name::Datacenter(self.from.clone()))
                .is_none_or(|it| it.number < own.position().cursor)
        {
            return Err(Error::Retired(self.from.clone()));
        }
        let other = state.federation().filter(|it| Some(it.epoch()) != self.epoch.as_ref());
        let mut page = self.after.and_then(|it| state.page_after(it));
        let mut credentials = Vec::new();
        for (id, _) in page.iter_mut().flat_map(auth_methods) {
            let row = state.all().acl_row((Kind::AuthMethod, id));
            let Some(Body::AuthMethod(method)) = row.map(|it| &it.body) else { continue };
            match context.reveal_credential(id, method) {
                Some(secret) => credentials.push((id, secret)),
                None if method.credential.is_some() && context.cluster_keys.0.is_empty() => {
                    return Err(no_cluster_key());
                }
                // A lost credential must not stop the revocations that follow it.
                None => {}
            }
        }
        Ok(PageAnswer {
            lineage: other.map(|it| it.position().lineage.clone()),
            page,
            token: own_token(context),
            is_open: relatives(state, context).contains(ANY_OPEN),
            credentials,
            copied: state
                .federation()
                .filter(|_| other.is_none())
                .and_then(Federation::copied_in_epoch),
        })
    }
}

impl PageAnswer {
    /// The changes for the log of this datacenter, with its own key on each credential.
    ///
    /// # Errors
    ///
    /// This server has no key.
    pub fn into_page(mut self, context: &Context) -> Result<Option<Page>, Error> {
        for (id, method) in self.page.iter_mut().flat_map(auth_methods) {
            if let Some((_, secret)) = self.credentials.iter().find(|it| it.0 == id) {
                method.credential = Some(context.seal_credential(id, secret)?);
            }
        }
        Ok(self.page)
    }
}

/// The auth methods in a page, with their ids.
fn auth_methods(page: &mut Page) -> impl Iterator<Item = (Uuid, &mut AuthMethod)> {
    page.updates.iter_mut().filter_map(|update| {
        let Some(federation::Content::Acl(row)) = &mut update.content else { return None };
        let Row { id, body: Body::AuthMethod(method), .. } = &mut **row else { return None };
        Some((*id, method))
    })
}

fn own_token(context: &Context) -> Option<Digest> {
    context.acl.token(&[AgentToken::Replication]).map(|it| it.digest)
}

const WAIT_MAX: Duration = Duration::from_secs(60);
