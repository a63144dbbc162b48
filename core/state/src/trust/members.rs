//! The authorities of the members of a secure federation, and the admission of a new member.
//!
//! Each datacenter has its own cluster key, and its row in the [record](crate::federation) lists the ids. Before a
//! rotation uses a new key, each member has to have copied that row:
//!
//! ```text
//!   keys   [old] ─> [old, new] ──────────────────────────────> [new, old] ─> [new]
//!   row    {old} ─────────────> {old, new} ─> all have copied ────────────────────> {new}
//! ```
//!
//! All confirm that in one epoch. Each later epoch begins with the copy of one of them, so no promotion loses the row.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use tribune_base::bug;
use tribune_base::secret::Digest;

use super::{INVALID_TOKEN, Invitation, KeyId};
use crate::federation::{self, Federation, Member, Name};
use crate::outcome::Refusal;
use crate::table::{Snapshot, Table as _, Tx};

/// The authorities that a server trusts for the servers of each datacenter. It stores them, because it needs them
/// before its state has a copy of the record.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct MemberAuthorities {
    /// The epoch of the record that they come from.
    #[n(0)]
    pub epoch: u64,
    /// The number of its last change.
    #[n(1)]
    pub number: u64,
    /// By datacenter. A retired one has none.
    #[n(2)]
    pub datacenters: BTreeMap<String, BTreeSet<KeyId>>,
}

/// An authority that may have signed a certificate.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Signer {
    /// One that all agents of this datacenter trust.
    Own,
    /// The one with this id.
    Member(KeyId),
}

/// The datacenter that a join token admits.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct InvitedDatacenter {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// The [attempt](Admission::attempt) that has used the token.
    #[n(1)]
    pub attempt: Option<Digest>,
}

/// The request of a server that its datacenter become a member.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Admission {
    /// The name of the datacenter.
    #[n(0)]
    pub datacenter: String,
    /// The digest of the join token.
    #[n(1)]
    pub invitation: Digest,
    /// A hash of a secret that follows from the cluster key. The ids of authorities are public, so they prove nothing.
    #[n(2)]
    pub attempt: Digest,
    /// The authorities of the datacenter.
    #[n(3)]
    pub authorities: BTreeSet<KeyId>,
}

impl MemberAuthorities {
    /// Those in a record.
    pub fn of(federation: &Federation) -> Self {
        let mut datacenters = BTreeMap::new();
        for name in federation.member_names() {
            if let Some(member) = federation.member(name).filter(|it| !it.authorities.is_empty()) {
                datacenters.insert(name.to_owned(), member.authorities.clone());
            }
        }
        for (name, _) in federation.standings().filter(|it| federation.is_retired(it.0)) {
            datacenters.insert(name.to_owned(), BTreeSet::new());
        }
        Self { epoch: federation.epoch().number, number: federation.position().cursor, datacenters }
    }

    /// Those that replace these, if the state is as new and has others. After a start, a server has an older state.
    pub fn updated(&self, state: &Snapshot) -> Option<Self> {
        let federation = state.federation().filter(|_| state.trust.keys.is_secure)?;
        let position = (federation.epoch().number, federation.copied_in_epoch()?);
        if position < (self.epoch, self.number) && !bug!(F31) {
            return None;
        }
        Some(Self::of(federation)).filter(|it| it.datacenters != self.datacenters)
    }

    /// Whether an agent of the datacenter `own` accepts a certificate for `datacenter`. Datacenters without registered
    /// authorities may share a cluster key with this one.
    pub fn vouch_for(
        &self,
        datacenter: &str,
        own: &str,
        is_signed_by: impl Fn(Signer) -> bool,
    ) -> bool {
        match self.datacenters.get(datacenter).filter(|_| datacenter != own) {
            Some(_) if bug!(F30) && is_signed_by(Signer::Own) => true,
            Some(ids) => ids.iter().any(|it| is_signed_by(Signer::Member(*it))),
            None => is_signed_by(Signer::Own),
        }
    }
}

impl Federation {
    /// The number up to which this datacenter has all changes, once that includes those of the earlier epochs.
    pub fn copied_in_epoch(&self) -> Option<u64> {
        Some(self.position().complete).filter(|it| self.epoch().fork.max(1) <= *it)
    }
}

impl Snapshot {
    /// The number of the change that has registered exactly the present cluster keys, once this datacenter has copied it.
    pub fn keys_registered_at(&self) -> Option<u64> {
        let federation = self.federation()?;
        let own = &federation.position().own.datacenter;
        let number = federation.version(&Name::Member(own.clone()))?.number;
        let is_registered = *federation.member(own)? == self.own_registration();
        (is_registered && number <= federation.copied_in_epoch()?).then_some(number)
    }
}

/// Checks that this datacenter is the primary, and may admit the one with this name.
pub(super) fn check_may_admit<'a>(
    state: &'a Snapshot,
    name: &str,
) -> Result<&'a Federation, Refusal> {
    let federation = state.federation();
    let federation = federation
        .ok_or_else(|| Refusal::new("This datacenter has no record of its federation"))?;
    // A join token stays in its datacenter, and must not follow the primary like a global write.
    federation
        .check_primary()
        .map_err(|it| Refusal::new(format!("{}. Create the join token in the primary", it.text)))?;
    if name == federation.position().own.datacenter {
        let text = format!("{name} is the primary datacenter. A new one needs another name");
        return Err(Refusal::new(text));
    }
    Ok(federation)
}

pub(super) fn admit(tx: &mut Tx<'_>, admission: &Admission) -> Result<(), Refusal> {
    let Admission { datacenter, invitation, attempt, authorities } = admission;
    let is_repeated = check_token(tx, admission)?;
    let federation = check_may_admit(tx.state, datacenter)?;
    if is_repeated && !bug!(F33) {
        let retired = |it: Refusal| Refusal::new(format!("{}. It needs a new join token", it.text));
        federation.check_not_retired(datacenter).map_err(retired)?;
    }
    let own = federation.position().own.datacenter.clone();
    let mut commands = Vec::new();
    if is_new(tx.state, federation, admission)? {
        let member = Member { authorities: authorities.clone() };
        commands.push(federation::Command::Reinstate(datacenter.clone()));
        commands.push(federation::Command::Register(datacenter.clone(), member));
    }
    // The leader may not have done that yet, and the new member needs it to reach this one.
    commands.push(federation::Command::Register(own, tx.state.own_registration()));
    for command in &commands {
        federation::Table::apply(tx, command)?;
    }
    if let Some((Invitation { datacenter: Some(used), .. }, _)) =
        tx.state.trust.invitations.get_mut(invitation)
    {
        used.attempt = Some(*attempt);
    }
    Ok(())
}

/// Returns whether the applicant has used the token before.
fn check_token(tx: &Tx<'_>, admission: &Admission) -> Result<bool, Refusal> {
    let found = tx.state.trust.invitations.get(&admission.invitation);
    let Some((invitation, _)) = found.filter(|(_, expires)| tx.stamp < *expires) else {
        return Err(Refusal::new(INVALID_TOKEN));
    };
    let Some(InvitedDatacenter { name, attempt }) = &invitation.datacenter else {
        return Err(Refusal::new(
            "The join token is only for nodes. Create one with `join-token create -new-datacenter`",
        ));
    };
    if *name != admission.datacenter {
        return Err(Refusal::new(format!("The join token is only for the datacenter {name}")));
    }
    if attempt.is_some_and(|it| it != admission.attempt) && !bug!(F34) {
        return Err(Refusal::new(format!(
            "The join token has admitted {name} with another cluster key. Further servers need the same \
             -cluster-key-file, or a token from `join-token create -server` in {name}"
        )));
    }
    Ok(attempt.is_some())
}

/// Whether the datacenter has to be registered. Otherwise it is a member with these authorities already.
fn is_new(
    state: &Snapshot,
    federation: &Federation,
    admission: &Admission,
) -> Result<bool, Refusal> {
    let Admission { datacenter, authorities, .. } = admission;
    let shares_key = |name: &str| {
        let row = state.global_row(&Name::Member(name.to_owned()));
        matches!(row, Some(federation::Content::Member(it)) if !it.authorities.is_disjoint(authorities))
    };
    let members = federation.member_names();
    if shares_key(datacenter) {
        return Ok(federation.is_retired(datacenter));
    }
    if members.contains(&**datacenter) {
        return Err(Refusal::new(format!(
            "The datacenter {datacenter} is a member with another cluster key. To replace it, first run `tribune \
             datacenter retire {datacenter}`"
        )));
    }
    let is_of_primary = !state.own_registration().authorities.is_disjoint(authorities);
    let primary = is_of_primary.then_some(&*federation.position().own.datacenter);
    if let Some(other) = primary.or_else(|| members.into_iter().find(|it| shares_key(it))) {
        return Err(Refusal::new(format!(
            "{datacenter} has the cluster key of {other}, so each could pose as the other. Give it its own \
             -cluster-key-file, from `tribune keygen`"
        )));
    }
    Ok(true)
}
