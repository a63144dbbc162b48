//! Reduces a failing plan to a small one that breaks the same invariant.
//!
//! Most faults of a failing plan have nothing to do with the failure. They are left out in smaller
//! and smaller groups (delta debugging: Zeller and Hildebrandt, 2002). A step counts only if the
//! *same* invariant breaks, because another one may have another cause.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::discriminant;
use std::str::FromStr;

use clap::ValueEnum;
use tribune_base::time::Duration;

use crate::oracle::Violation;
use crate::plan::{Mode, Plan};
use crate::time::SimTime;
use crate::world;

/// A plan without some of its faults and requests. `sim replay` runs its text with the same revision of the
/// code.
///
/// ```text
///   seed 17
///   mode secure
///   servers 5
///   agents 2
///   breaks RI-5
///   heal 3500000000
///   without loss
///   item 4
///   op 0 17
/// ```
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ReducedPlan {
    /// The seed of the whole plan.
    pub seed: u64,
    /// The mode of the cluster.
    pub mode: Mode,
    /// The number of servers.
    pub servers: usize,
    /// The number of client agents.
    pub agents: usize,
    /// The id of the invariant that the plan breaks.
    pub breaks: String,
    /// When all faults are healed, in nanoseconds.
    pub heal_at: u64,
    /// The settings that have their usual values: some of [`KNOBS`].
    pub without: BTreeSet<String>,
    /// The remaining faults, by their number in the whole plan.
    pub items: BTreeSet<usize>,
    /// The remaining requests, by client and number.
    pub ops: BTreeSet<(usize, usize)>,
}

/// The settings that can be reset to their usual values.
pub const KNOBS: [&str; 11] = [
    "loss",
    "duplicate",
    "latency",
    "tail",
    "reorder",
    "clog",
    "quantum",
    "disk",
    "rates",
    "bytes",
    "raft",
];

impl ReducedPlan {
    /// Returns the whole plan, without any reduction.
    pub fn whole(plan: &Plan) -> Self {
        let ops = plan.scripts.iter().enumerate();
        let ops = ops.flat_map(|(client, it)| (0..it.ops.len()).map(move |n| (client, n)));
        Self {
            seed: plan.seed,
            mode: plan.setup.mode,
            servers: plan.servers,
            agents: plan.agents,
            breaks: String::new(),
            heal_at: plan.heal_at.0,
            without: BTreeSet::new(),
            items: (0..plan.items.len()).collect(),
            ops: ops.collect(),
        }
    }

    fn unreduced(&self) -> Plan {
        Plan::in_mode(self.mode, self.seed, Some(self.servers), Some(self.agents))
    }

    /// Returns the reduced plan.
    pub fn plan(&self) -> Plan {
        let mut plan = self.unreduced();
        let calm = Plan::calm(self.seed, self.servers, Duration::ZERO).knobs;
        let knobs = &mut plan.knobs;
        for knob in &self.without {
            match knob.as_str() {
                "loss" => knobs.loss = 0,
                "duplicate" => knobs.duplicate = 0,
                "latency" => knobs.latency_max = calm.latency_max,
                "tail" => knobs.tail = 0,
                "reorder" => knobs.fifo = true,
                "clog" => knobs.in_flight_max = calm.in_flight_max,
                "quantum" => knobs.quantum = calm.quantum,
                "disk" => (knobs.disk_max, knobs.disk_tail) = (calm.disk_max, 0),
                "rates" => knobs.rates.clone_from(&calm.rates),
                "bytes" => knobs.through_bytes = false,
                "raft" => knobs.raft = calm.raft.clone(),
                _ => {}
            }
        }
        plan.heal_at = SimTime(self.heal_at);
        let items = std::mem::take(&mut plan.items).into_iter().enumerate();
        plan.items = items.filter(|(n, _)| self.items.contains(n)).map(|(_, it)| it).collect();
        for (client, script) in plan.scripts.iter_mut().enumerate() {
            // Each remaining request keeps its time, so its gap includes those of the requests
            // before it that are left out.
            let mut gap = Duration::ZERO;
            let mut ops = Vec::new();
            for (n, op) in script.ops.iter().enumerate() {
                gap += op.gap;
                if self.ops.contains(&(client, n)) {
                    ops.push(crate::workload::Op { gap, ..*op });
                    gap = Duration::ZERO;
                }
            }
            script.ops = ops;
        }
        plan
    }
}

/// Reduces a failing plan in at most `runs_max` runs. Calls `step` after each success. Returns
/// `None` if the plan breaks no invariant.
pub fn shrink(plan: &Plan, runs_max: u32, step: impl FnMut(&ReducedPlan)) -> Option<ReducedPlan> {
    shrink_with(plan, runs_max, step, |it| world::run(it, false).violation)
}

/// Like [`shrink`], but `play` runs a plan and returns the violation.
pub fn shrink_with(
    plan: &Plan,
    runs_max: u32,
    mut step: impl FnMut(&ReducedPlan),
    play: impl Fn(&Plan) -> Option<Violation>,
) -> Option<ReducedPlan> {
    let mut best = ReducedPlan::whole(plan);
    let violation = play(plan)?;
    best.breaks.clone_from(&violation.id);
    let mut search = Search { best, runs: 0, runs_max, step: &mut step, play: &play };
    search.heal_earlier(&violation);
    search.drop_classes();
    search.drop_clients();
    search.minimise(|it| &mut it.items);
    search.minimise(|it| &mut it.ops);
    search.reset_knobs();
    search.minimise(|it| &mut it.items);
    Some(search.best)
}

/// The search for the smallest plan that breaks the same invariant.
struct Search<'a> {
    best: ReducedPlan,
    /// The number of runs so far.
    runs: u32,
    runs_max: u32,
    step: &'a mut dyn FnMut(&ReducedPlan),
    play: &'a dyn Fn(&Plan) -> Option<Violation>,
}

impl Search<'_> {
    /// Changes the best plan so far with `reduce`, and keeps the result if it still breaks the same invariant.
    /// Returns whether it does.
    fn attempt(&mut self, reduce: impl FnOnce(&mut ReducedPlan)) -> bool {
        let mut reduced = self.best.clone();
        reduce(&mut reduced);
        if self.runs_max <= self.runs || reduced == self.best {
            return false;
        }
        self.runs += 1;
        let violation = (self.play)(&reduced.plan());
        let same = violation.is_some_and(|it| it.id == self.best.breaks);
        if same {
            self.best = reduced;
            (self.step)(&self.best);
        }
        same
    }

    /// Leaves out the faults after the violation. Then halves the time until the faults are healed,
    /// as long as the same invariant breaks.
    fn heal_earlier(&mut self, violation: &Violation) {
        let items = self.best.unreduced().items;
        self.attempt(|plan| plan.items.retain(|it| items[*it].at <= violation.at));
        let halve = |plan: &mut ReducedPlan| {
            plan.heal_at /= 2;
            plan.items.retain(|it| items[*it].at.0 <= plan.heal_at);
        };
        while 1_000_000_000 < self.best.heal_at && self.attempt(halve) {}
    }

    /// Tries to leave out all faults of a kind, for each kind.
    fn drop_classes(&mut self) {
        let items = self.best.unreduced().items;
        let mut seen = Vec::new();
        for class in items.iter().map(|it| discriminant(&it.what)) {
            if !seen.contains(&class) {
                seen.push(class);
                self.attempt(|plan| {
                    plan.items.retain(|it| discriminant(&items[*it].what) != class);
                });
            }
        }
    }

    fn drop_clients(&mut self) {
        let clients: BTreeSet<usize> = self.best.ops.iter().map(|(client, _)| *client).collect();
        for client in clients {
            self.attempt(|plan| plan.ops.retain(|(it, _)| *it != client));
        }
    }

    /// Tries to leave out groups of the set that `parts` selects, and halves the size of the groups until it is one.
    fn minimise<T: Copy + Ord>(&mut self, parts: fn(&mut ReducedPlan) -> &mut BTreeSet<T>) {
        let all: Vec<T> = parts(&mut self.best).iter().copied().collect();
        let mut size = all.len();
        while 0 < size {
            for group in all.chunks(size) {
                self.attempt(|plan| group.iter().for_each(|it| _ = parts(plan).remove(it)));
            }
            size /= 2;
        }
    }

    /// Tries to give each setting its usual value.
    fn reset_knobs(&mut self) {
        for knob in KNOBS {
            self.attempt(|plan| _ = plan.without.insert(knob.to_owned()));
        }
    }
}

impl fmt::Display for ReducedPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}\nmode {}", self.seed, self.mode)?;
        writeln!(f, "servers {}\nagents {}", self.servers, self.agents)?;
        writeln!(f, "breaks {}", self.breaks)?;
        writeln!(f, "heal {}", self.heal_at)?;
        for knob in &self.without {
            writeln!(f, "without {knob}")?;
        }
        for item in &self.items {
            writeln!(f, "item {item}")?;
        }
        for (client, op) in &self.ops {
            writeln!(f, "op {client} {op}")?;
        }
        Ok(())
    }
}

/// A text is not a [`ReducedPlan`]. Contains the first invalid line.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ReducedPlanError(pub String);

impl FromStr for ReducedPlan {
    type Err = ReducedPlanError;

    fn from_str(text: &str) -> Result<Self, ReducedPlanError> {
        let mut this = Self::default();
        let lines = text.lines().map(str::trim);
        for line in lines.filter(|it| !it.is_empty() && !it.starts_with('#')) {
            let wrong = || ReducedPlanError(line.to_owned());
            let (word, rest) = line.split_once(' ').ok_or_else(wrong)?;
            let number = |it: &str| it.parse::<u64>().map_err(|_| wrong());
            match word {
                "seed" => this.seed = number(rest)?,
                "mode" => this.mode = ValueEnum::from_str(rest, false).map_err(|_| wrong())?,
                "servers" => this.servers = number(rest)? as usize,
                "agents" => this.agents = number(rest)? as usize,
                "breaks" => rest.clone_into(&mut this.breaks),
                "heal" => this.heal_at = number(rest)?,
                "without" => _ = this.without.insert(rest.to_owned()),
                "item" => _ = this.items.insert(number(rest)? as usize),
                "op" => {
                    let (client, op) = rest.split_once(' ').ok_or_else(wrong)?;
                    this.ops.insert((number(client)? as usize, number(op)? as usize));
                }
                _ => return Err(wrong()),
            }
        }
        Ok(this)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reduced_plan_is_parsed_from_its_own_text() {
        let mut reduced = ReducedPlan::whole(&Plan::new(5));
        reduced.breaks = "RI-5".into();
        reduced.without.insert("loss".into());
        assert_eq!(reduced.to_string().parse(), Ok(reduced));
        assert_eq!("item x".parse::<ReducedPlan>(), Err(ReducedPlanError("item x".into())));
    }

    #[test]
    fn without_a_reduction_the_plan_is_the_original_one() {
        for seed in 0..20 {
            let plan = Plan::new(seed);
            let whole = ReducedPlan::whole(&plan).plan();
            assert_eq!(format!("{plan:?}"), format!("{whole:?}"), "seed {seed}");
        }
    }

    #[test]
    fn a_remaining_request_keeps_its_time() {
        let plan = Plan::new(1);
        let end = |it: &Plan| it.scripts[0].ops.iter().map(|it| it.gap).sum::<Duration>();
        let mut reduced = ReducedPlan::whole(&plan);
        let last = plan.scripts[0].ops.len() - 1;
        reduced.ops = BTreeSet::from([(0, last)]);
        assert_eq!(end(&reduced.plan()), end(&plan));
    }
}
