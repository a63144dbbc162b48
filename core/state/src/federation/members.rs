//! The datacenters that take part in a federation, and their standings.
//!
//! The WAN pool forgets a datacenter that is down, and the record does not. A member that is gone for good has to be retired.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use tribune_base::bug;

use super::primary::{number, require_primary};
use super::{Federation, Lineage, Name};
use crate::outcome::{Outcome, Refusal, Reply};
use crate::table::{Snapshot, Tx};
use crate::trust::KeyId;

/// What a datacenter has registered about itself.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Member {
    /// The authorities that vouch for its servers. Empty: it does not run with `-secure`.
    #[n(0)]
    pub authorities: BTreeSet<KeyId>,
}

/// Whether a datacenter takes the traffic of the others.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[cbor(index_only)]
pub enum Standing {
    /// It does.
    #[default]
    #[n(0)]
    Active,
    /// It is only the last resort of a failover, and its own queries prefer their targets.
    #[n(1)]
    Draining,
    /// The others neither call it, nor answer it, nor wait for it.
    #[n(2)]
    Retired,
}

impl Snapshot {
    /// What this datacenter has to register about itself.
    pub fn own_registration(&self) -> Member {
        let keys = self.all().cluster_keys().filter(|it| it.is_secure);
        Member { authorities: keys.map(|it| it.ids.iter().copied().collect()).unwrap_or_default() }
    }

    /// Whether this datacenter has a record, in which that one is retired.
    pub fn is_retired(&self, datacenter: &str) -> bool {
        self.federation().is_some_and(|it| it.is_retired(datacenter)) && !bug!(F19)
    }

    /// The names of those datacenters, in order.
    pub fn retired_names(&self) -> impl Iterator<Item = &str> {
        let standings = self.federation().into_iter().flat_map(Federation::standings);
        standings.map(|it| it.0).filter(|it| self.is_retired(it))
    }
}

/// The text of each refusal because a datacenter is retired.
pub fn retired_text(datacenter: &str) -> String {
    format!("The datacenter {datacenter} is retired")
}

impl Federation {
    /// The names of the datacenters that have registered or have been the primary, and are not retired.
    pub fn member_names(&self) -> BTreeSet<&str> {
        let mut names = self.position.lineage.datacenters();
        names.extend(self.members.iter().map(|(name, _)| name.as_str()));
        names.retain(|it| !self.is_retired(it));
        names
    }

    /// The registration of a datacenter, unless it is retired.
    pub fn member(&self, datacenter: &str) -> Option<&Member> {
        self.members.get(datacenter).filter(|_| !self.is_retired(datacenter))
    }

    /// The standing of a datacenter.
    pub fn standing(&self, datacenter: &str) -> Standing {
        self.standings.get(datacenter).copied().unwrap_or_default()
    }

    /// The datacenters that are not active.
    pub fn standings(&self) -> impl Iterator<Item = (&str, Standing)> {
        self.standings.iter().map(|(name, standing)| (&**name, *standing))
    }

    /// Whether an operator has retired a datacenter. A copy can learn of a new primary before it learns of its reinstatement.
    pub fn is_retired(&self, datacenter: &str) -> bool {
        self.standing(datacenter) == Standing::Retired
            && self.epoch().primary.datacenter != datacenter
    }

    /// Whether the primary of a lineage is retired here, and has not been reinstated before its promotion.
    pub fn has_retired_primary_of(&self, lineage: &Lineage) -> bool {
        let name = &lineage.current().primary.datacenter;
        let retirement = self.version(&Name::Datacenter(name.clone()));
        let fork = self.position.lineage.fork_from(lineage).unwrap_or(0);
        self.is_retired(name) && retirement.is_none_or(|it| fork <= it.number)
    }

    /// Checks that a datacenter may take part.
    ///
    /// # Errors
    ///
    /// It is retired.
    pub fn check_not_retired(&self, datacenter: &str) -> Result<(), Refusal> {
        if self.is_retired(datacenter) {
            return Err(Refusal::new(retired_text(datacenter)));
        }
        Ok(())
    }

    pub(super) fn set_standing(&mut self, datacenter: &str, standing: Standing) {
        match standing {
            Standing::Active => self.standings.remove(datacenter),
            Standing::Draining | Standing::Retired => {
                self.standings.insert(datacenter.to_owned(), standing)
            }
        };
    }
}

pub(super) fn register(tx: &mut Tx<'_>, datacenter: &str, member: &Member) -> Outcome {
    let federation = require_primary(tx.state)?;
    federation.check_not_retired(datacenter)?;
    if federation.member(datacenter) != Some(member) {
        tx.state.federation.get_mut().members.insert(datacenter.to_owned(), member.clone());
        number(tx, vec![Name::Member(datacenter.to_owned())]);
    }
    Ok(Reply::Done)
}

pub(super) fn set_standing(tx: &mut Tx<'_>, datacenter: &str, standing: Standing) -> Outcome {
    let federation = require_primary(tx.state)?;
    if federation.standing(datacenter) == standing {
        return Ok(Reply::Done);
    }
    federation.check_not_retired(datacenter)?;
    if standing == Standing::Retired && datacenter == federation.position.own.datacenter {
        let text = format!("{datacenter} is the primary datacenter. Promote another one first");
        return Err(Refusal::new(text));
    }
    change_standing(tx, datacenter, standing);
    Ok(Reply::Done)
}

pub(super) fn reinstate(tx: &mut Tx<'_>, datacenter: &str) -> Outcome {
    if require_primary(tx.state)?.is_retired(datacenter) {
        change_standing(tx, datacenter, Standing::Active);
    }
    Ok(Reply::Done)
}

fn change_standing(tx: &mut Tx<'_>, datacenter: &str, standing: Standing) {
    tx.state.federation.get_mut().set_standing(datacenter, standing);
    number(tx, vec![Name::Datacenter(datacenter.to_owned())]);
}
