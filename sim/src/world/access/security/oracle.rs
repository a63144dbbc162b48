//! The invariants of a secure cluster.

use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_core::background::enroll::{EnrollError, Grant, Node, Proof, Request};
use tribune_state::trust::{LIFETIME, Stage};

use super::{Certificate, Shell};
use crate::world::{Check, Operation, World};

/// A request for a certificate, as the oracles have judged it when it was sent.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    node: Node,
    /// The number of its join token, and its attempt.
    token: Option<(usize, Digest)>,
    /// Whether the token may admit the node. A renewal needs none.
    is_invited: bool,
    /// Whether the node may have the name.
    has_right: bool,
}

impl World {
    pub(super) fn claim(&mut self, request: &Request, presented: Option<&Certificate>) -> Claim {
        let node = request.node.clone();
        let Proof::JoinToken(secret) = &request.proof else {
            let is_evicted =
                self.access.newest(0).all().holder(node.id).is_some_and(|it| it.is_evicted);
            let has_right = presented.is_some_and(|it| it.node == node) && !is_evicted;
            return Claim { node, token: None, is_invited: true, has_right };
        };
        let mut held = self.shells().iter().filter_map(|it| it.certificate.as_ref());
        let has_right = held.all(|it| it.node.name != node.name || it.node == node);
        let (number, operator) =
            (secret.0.parse().expect("a secret is a number"), &self.secure().operator);
        let is_invited = operator.tokens.get::<usize>(number).is_some_and(|token| {
            let pattern = &token.invitation.node;
            let fits = pattern
                .strip_suffix('*')
                .map_or(*pattern == node.name, |it| node.name.starts_with(it));
            let has_expired = token.expires.is_some_and(|it| it + SKEW_MAX < operator.age);
            fits && token.invitation.is_server == node.is_server
                && !token.is_deleted
                && !has_expired
        });
        Claim { node, token: Some((number, request.attempt.digest())), is_invited, has_right }
    }

    fn require(&mut self, holds: bool, check: Check, text: impl FnOnce() -> String) {
        self.access.checks.require(holds, check, text);
    }

    pub(super) fn check_answer(&mut self, claim: &Claim, answer: &Result<Grant, EnrollError>) {
        let text = || format!("{claim:?} is granted");
        if !claim.is_invited {
            self.require(answer.is_err(), ("SE-1", "requests without a valid token"), text);
        }
        if !claim.has_right {
            self.require(answer.is_err(), ("SE-2", "requests for the name of another node"), text);
        }
        let Ok(grant) = answer else { return };
        if let Some((number, attempt)) = claim.token
            && let Some(token) = self.secure().operator.tokens.get_mut(number)
        {
            token.admitted.insert(attempt);
            let holds = token.invitation.uses.is_none_or(|it| token.admitted.len() as u64 <= it);
            self.require(holds, ("SE-1", "uses of tokens"), text);
        }
        let holds = self.certificate_in(grant).node == claim.node
            && grant.cluster_keys.is_empty() != claim.node.is_server;
        self.require(holds, ("SE-2", "contents of grants"), text);
    }

    /// The first two hosts with certificates for which `holds` is false.
    fn find_pair(
        &self,
        holds: impl Fn(&Shell, &Shell) -> bool,
        is_meant: impl Fn(usize) -> bool,
    ) -> Option<(&str, &str)> {
        let shells = self.shells();
        let hosts =
            || (0..shells.len()).filter(|it| shells[*it].certificate.is_some() && is_meant(*it));
        let mut pairs = hosts().flat_map(|a| hosts().map(move |b| (a, b)));
        let (a, b) = pairs.find(|(a, b)| !holds(&shells[*a], &shells[*b]))?;
        Some((&self.hosts[a].name, &self.hosts[b].name))
    }

    /// Checks that all hosts trust each other, also those that are down or cut off.
    pub(super) fn check_trust(&mut self) {
        let trusts =
            |a: &Shell, b: &Shell| b.certificate.iter().all(|it| a.trusted.contains(&it.authority));
        let text = self.find_pair(trusts, |_| true).map(|(a, b)| format!("{a} does not trust {b}"));
        self.require(text.is_none(), ("SE-4", "changes of certificates"), || {
            text.unwrap_or_default()
        });
    }

    /// Checks that the hosts read each other for which all commands have waited.
    pub(super) fn check_gossip(&mut self) {
        let missed = self.secure().operator.missed.clone();
        let pair = self.find_pair(Shell::reads, |it| !missed.contains(&it));
        let text = pair.map(|(a, b)| format!("{a} cannot read {b}"));
        self.require(text.is_none(), ("SE-6", "changes of gossip keys"), || {
            text.unwrap_or_default()
        });
    }

    /// After the faults: ends the run when all is in order. Some plans let a day pass then, until the lifetime of a
    /// certificate is over.
    pub(super) fn check_recovery_of_keys(&mut self) {
        let (days, since) = self.secure().operator.days;
        let findings = [
            (("SE-3", "days after the faults"), self.find_old_certificate()),
            (("SE-5", "days after the faults"), self.find_unfinished_rotation()),
            (("SE-7", "days after the faults"), self.find_old_gossip_key()),
        ];
        let is_recovered = self.oracles.primary.liveness.is_over();
        let is_late = since + RECOVERY_MAX <= self.now;
        let is_in_order = findings.iter().all(|it| it.1.is_none());
        if is_in_order && is_recovered || is_late && !is_in_order {
            for (check, text) in findings {
                self.require(text.is_none(), check, || text.unwrap_or_default());
            }
            self.secure().operator.days = (days + 1, self.now);
            self.count_if(LIFETIME <= DAY * days, Operation::PassLifetime);
            self.secure().is_over = LIFETIME <= DAY * days || !self.plan.setup.passes_days;
            self.age(DAY);
        }
    }

    /// How much later than otherwise client agents may find the servers. One that has missed the new gossip key first
    /// has to notice that no server answers it.
    pub(in crate::world) fn discovery_delay(&self) -> Duration {
        let operator = self.secure.as_ref().map(|it| &it.operator);
        let is_delayed = operator.is_some_and(|it| !it.missed.is_empty());
        RECOVERY_MAX * u32::from(is_delayed)
    }

    /// Finds a host that does not run with a certificate for more than a day, of which the servers know.
    fn find_old_certificate(&mut self) -> Option<String> {
        let state = self.access.newest(0).clone();
        let is_in_order = |n: usize| {
            let own = self.shells()[n].certificate.as_ref().map(|it| it.expires);
            let known = state.all().holder(self.hosts[n].id).map(|it| it.expires);
            let lasts = Some(self.wall(n) + DAY + Duration::from_hours(1)) < own.min(known);
            lasts && self.hosts[n].is_running() && self.shakes_hands(n, 0)
        };
        let n = (0..self.shells().len()).find(|it| !is_in_order(*it))?;
        Some(format!(
            "{} has {:?} at {:?}",
            self.hosts[n].name,
            self.shells()[n].certificate,
            self.wall(n)
        ))
    }

    fn find_unfinished_rotation(&mut self) -> Option<String> {
        let state = self.access.newest(0).clone();
        let keys = state.all().cluster_keys()?;
        if keys.stage != Stage::Stable || self.shells().iter().any(|it| it.trusted != keys.ids) {
            let lagging: Vec<_> =
                state.all().lagging_holders(self.wall(0)).map(|it| &it.holder).collect();
            return Some(format!("{keys:?} waits for {lagging:?}"));
        }
        // A backup from before a rotation has secrets that no server can decrypt.
        if self.oracles.primary.restores.first_at.is_some() {
            return None;
        }
        let own = &self.shells()[0].cluster_keys;
        let lost = state.sealed_secrets().find(|(_, owner, it)| own.open(owner, it).is_none())?;
        Some(format!("the secret of {:?} is lost", lost.0))
    }

    fn find_old_gossip_key(&mut self) -> Option<String> {
        if let Some(position) = self.secure().operator.gossip_command {
            return Some(format!("the command {position} for the gossip key does not succeed"));
        }
        self.find_pair(Shell::reads, |_| true).map(|(a, b)| format!("{a} cannot read {b}"))
    }
}

const DAY: Duration = Duration::from_hours(24);

/// How far the clocks of two leaders may differ.
const SKEW_MAX: Duration = Duration::from_hours(21);

/// The time for the longest pauses between renewals, and for the stages of a rotation while connections time out.
const RECOVERY_MAX: Duration = Duration::from_secs(150);
