//! The settings that each server has in its configuration, and that the leader stores for the whole datacenter.
//!
//! A mistake at one server must not open the cluster or erase its history, whenever that server is elected. So a
//! leader stores at once what refuses or keeps more. Any other change waits until the [`Voters`] agree.

use std::collections::BTreeMap;

use tribune_api::diagnosis::{Finding, Severity, list};
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_state::kv_history::{self, Rule};
use tribune_state::{Autopilot, Entry, autopilot, history, mass_failure, mesh};

use super::LeaderContext;
use crate::server::operator::observe_servers;
use crate::wire::setting_tags::{Setting, SettingTags};

/// The duty to store the settings. Those of access control are a part of [`super::AclDuties`].
#[derive(Debug)]
pub(super) struct StoredSettings {
    leads_since: Instant,
    /// The entries that this leader has not yet been able to propose.
    waiting: Vec<Entry>,
    proposed: Index,
    finding: Option<Finding>,
}

/// The voters that run, and what they announce. A dead one has no say, or it could keep an operator locked out.
#[derive(Debug)]
pub(super) struct Voters {
    own: SettingTags,
    /// With their names, the leader included.
    running: Vec<(String, SettingTags)>,
    are_majority: bool,
}

impl StoredSettings {
    pub(super) const fn new(now: Instant) -> Self {
        Self { leads_since: now, waiting: Vec::new(), proposed: Index(0), finding: None }
    }

    /// Records the leadership, and stores the settings of this leader that the state lacks.
    pub(super) fn begin(&mut self, leader: &mut LeaderContext<'_>) {
        let voters = Voters::of(leader, Duration::ZERO);
        let (config, state) = (leader.cx.config(), leader.replica.view());
        self.waiting.extend(changed_mass_failure(leader, &voters));
        for entry in config.context.config_entries.clone() {
            let command = mesh::Command::SetEntry { entry: entry.into(), cas: Some(Index(0)) };
            self.waiting.push(command.into());
        }
        if state.all().autopilot().1.is_none() && config.autopilot != Autopilot::default() {
            let (settings, cas) = (config.autopilot.clone(), Some(Index(0)));
            self.waiting.push(autopilot::Command::Set { settings, cas }.into());
        }
        self.waiting.push(leadership(leader, health_history_max(leader, &voters)));
        if let Some(rules) = history_rules(leader, &voters) {
            self.waiting.push(kv_history::Command::Configure(rules).into());
        }
        self.propose(leader);
    }

    /// Stores what the voters have come to agree on. Returns them.
    pub(super) fn review(&mut self, leader: &mut LeaderContext<'_>) -> Voters {
        let voters = Voters::of(leader, leader.cx.now().since(self.leads_since));
        self.finding = voters.finding();
        if self.waiting.is_empty() && self.proposed <= leader.replica.applied() {
            let state = leader.replica.view();
            self.waiting.extend(changed_mass_failure(leader, &voters));
            let health_max = health_history_max(leader, &voters);
            if health_max != state.health_history_max() {
                self.waiting.push(leadership(leader, health_max));
            }
            if let Some(rules) = history_rules(leader, &voters)
                && by_prefix(&rules) != by_prefix(&state.kv_history_rules())
            {
                self.waiting.push(kv_history::Command::Configure(rules).into());
            }
        }
        self.propose(leader);
        voters
    }

    /// That the voters have different settings.
    pub(super) fn finding(&self) -> Option<Finding> {
        self.finding.clone()
    }

    /// A setting waits while too many entries are uncommitted, or until all servers support its format.
    fn propose(&mut self, leader: &mut LeaderContext<'_>) {
        self.waiting.retain(|entry| {
            leader.usable_format() < entry.format()
                || leader.propose(entry.clone()).map(|index| self.proposed = index).is_err()
        });
    }
}

impl Voters {
    /// A voter that has never answered this leader counts as silent for `unheard_for`.
    pub(super) fn of(leader: &LeaderContext<'_>, unheard_for: Duration) -> Self {
        let (cx, own_id) = (&*leader.cx, leader.consensus.raft().id());
        let tags = cx.tags();
        let own = SettingTags::read(|name| tags.get(name).map(String::as_str));
        let (mut running, mut count) = (Vec::new(), 0);
        for server in observe_servers(cx, leader.consensus).iter().filter(|it| it.voter) {
            count += 1;
            if server.id == own_id {
                running.push((cx.config().name.clone(), own.clone()));
            } else if server.last_contact.unwrap_or(unheard_for) < SILENCE_MAX {
                let known = cx.directory.get(server.id);
                let known = known.map(|it| (it.name().to_owned(), it.tags().settings.clone()));
                running.push(known.unwrap_or_default());
            }
        }
        running.sort_by(|a, b| a.0.cmp(&b.0));
        Self { own, are_majority: count < 2 * running.len(), running }
    }

    /// Whether all have the leader's value. One that does not announce its own may have any.
    pub(super) fn agree_on(&self, setting: Setting) -> bool {
        self.are_majority
            && self.running.iter().all(|it| it.1.get(setting) == self.own.get(setting))
    }

    pub(super) fn any_has(&self, setting: Setting, value: &str) -> bool {
        self.running.iter().any(|it| it.1.get(setting) == Some(value))
    }

    fn finding(&self) -> Option<Finding> {
        let mut sentences = Vec::new();
        for setting in Setting::ALL {
            let mut groups = BTreeMap::<_, Vec<&str>>::new();
            for (name, tags) in &self.running {
                if let Some(value) = tags.get(setting) {
                    groups.entry(value).or_default().push(name);
                }
            }
            let mut groups: Vec<_> = groups.into_values().collect();
            groups.sort_by_key(Vec::len);
            if let Some(most) = groups.pop().filter(|_| !groups.is_empty()) {
                let (key, others, most) = (setting.key(), list(&groups.concat()), list(&most));
                sentences
                    .push(format!("The setting {key} of {others} differs from that of {most}."));
            }
        }
        let advice = "Give all servers the same value. Until then, the strictest access control and \
                      the longest history of the running voters apply.";
        (!sentences.is_empty())
            .then(|| Severity::Warning.finding("settings_differ", "", sentences.join(" "), advice))
    }
}

/// The entry that records this leadership.
fn leadership(leader: &LeaderContext<'_>, health_max: u32) -> Entry {
    let (node, term) = (leader.cx.config().name.clone(), leader.consensus.raft().term());
    history::Command::Lead { node, term, health_max }.into()
}

fn health_history_max(leader: &LeaderContext<'_>, voters: &Voters) -> u32 {
    let own = leader.cx.config().context.health_history_max;
    if voters.agree_on(Setting::HealthHistory) {
        own
    } else {
        own.max(leader.replica.view().health_history_max())
    }
}

/// No value is safer than another one. So without an agreement, a leader only begins to report mass failures.
fn changed_mass_failure(leader: &LeaderContext<'_>, voters: &Voters) -> Option<Entry> {
    let own = leader.cx.config().context.mass_failure;
    let stored = leader.replica.view().mass_failure_settings();
    let settings = if voters.agree_on(Setting::MassFailure) {
        own
    } else {
        stored.or_else(|| own.map(|it| mass_failure::Settings { keeps: false, ..it }))
    };
    (settings != stored).then(|| mass_failure::Command::Configure(settings).into())
}

/// `None`: the leader has no such setting.
fn history_rules(leader: &LeaderContext<'_>, voters: &Voters) -> Option<Vec<Rule>> {
    let own = leader.cx.config().context.kv_history.as_ref()?;
    Some(if voters.agree_on(Setting::KvHistory) {
        own.clone()
    } else {
        widest(own, &leader.replica.view().kv_history_rules())
    })
}

/// The rules that keep each version which one of the two lists keeps.
fn widest(own: &[Rule], stored: &[Rule]) -> Vec<Rule> {
    let mut all: Vec<Rule> = Vec::new();
    for rule in own.iter().chain(stored) {
        if all.iter().any(|it| it.prefix == rule.prefix) {
            continue;
        }
        let mut wide = rule.clone();
        for rules in [own, stored] {
            let matching = rules.iter().filter(|it| rule.prefix.starts_with(&it.prefix));
            if let Some(applied) = matching.max_by_key(|it| it.prefix.len()) {
                wide.versions_max = wide.versions_max.max(applied.versions_max);
                wide.age_max = wide.age_max.max(applied.age_max);
            }
        }
        all.push(wide);
    }
    all
}

fn by_prefix(rules: &[Rule]) -> BTreeMap<&[u8], &Rule> {
    rules.iter().map(|it| (&*it.prefix, it)).collect()
}

/// A voter that restarts is back within this time.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[test]
fn a_rule_with_a_longer_prefix_does_not_narrow_the_other_list() {
    let rule = |prefix: &'static str, versions_max, hours| Rule {
        prefix: prefix.into(),
        versions_max,
        age_max: Duration::from_hours(hours),
    };
    let stored = [rule("app/", 100, 1), rule("app/tmp/", 2, 1)];
    let own = [rule("app/db/", 5, 9), rule("apps/", 3, 1)];
    let wide = widest(&own, &stored);
    assert_eq!(wide, [&[rule("app/db/", 100, 9), own[1].clone()][..], &stored].concat());
    assert_eq!(widest(&own, &wide), wide);
    assert_eq!(widest(&[], &stored), stored);
}
