//! Applies the [`Rules`] to the instances of a service in the state. It reads only as many as an answer needs.

use std::rc::Rc;

use tribune_state::catalog::Condition;
use tribune_state::mesh::Route;
use tribune_state::{HealthInstance, Instance, Locality, Reader, Status, aggregate};

use super::draw::{Member, Order, in_order_of_zones, in_weighted_order};
use super::{InstanceGroup, InstanceState, Placement, Rules};

/// One lookup of a service.
#[derive(Clone, Copy)]
pub(crate) struct ServiceLookup<'a> {
    rows: Reader<'a>,
    rules: Rules,
}

impl<'a> ServiceLookup<'a> {
    /// `wants` says whether the lookup asks for an instance.
    pub(crate) fn new(
        rows: Reader<'a>,
        service: &str,
        route: Route,
        only_passing: bool,
        wants: impl Fn(Instance<'a>) -> bool,
    ) -> Self {
        if route != Route::Direct {
            let all = rows.routed(service, route);
            let wanted = all.iter().map(with_status).filter(|it| wants(it.0));
            return Self::among(rows, only_passing, wanted);
        }
        let Some(best) = rows.fail_open_condition(service) else {
            return Self::among(rows, only_passing, []);
        };
        let wanted = || rows.statuses(service).filter(|it| wants(it.0));
        // One instance in the best condition settles the rules, unless it warns without a weight.
        let settles = |&(instance, status): &(Instance<'_>, Status)| {
            rows.condition(instance, status) == best
                && (best != Condition::Warning || 0 < instance.service.weights.warning)
        };
        if let Some(first) = wanted().find(settles) {
            return Self::among(rows, only_passing, [first]);
        }
        Self::among(rows, only_passing, wanted())
    }

    /// A lookup that asks for these instances.
    pub(crate) fn among(
        rows: Reader<'a>,
        only_passing: bool,
        instances: impl IntoIterator<Item = (Instance<'a>, Status)>,
    ) -> Self {
        let states = instances.into_iter().map(|it| state(rows, it));
        Self { rows, rules: Rules::new(only_passing, states) }
    }

    /// The placement of an instance, without zones.
    pub(crate) fn judge(self, instance: (Instance<'_>, Status)) -> Placement {
        self.rules.judge(state(self.rows, instance))
    }

    /// The same for an instance with its checks.
    pub(crate) fn judge_checks(self, instance: &HealthInstance<'_>) -> Placement {
        self.judge(with_status(instance))
    }

    /// The placements of all instances that the lookup asks for.
    pub(crate) fn place(self, all: &[HealthInstance<'_>], caller: &Locality) -> Vec<Placement> {
        let localities: Vec<_> = all.iter().map(|it| it.service.locality()).collect();
        let mut groups = Vec::with_capacity(all.len());
        for (instance, locality) in all.iter().zip(&localities) {
            let state = state(self.rows, with_status(instance));
            groups.push(InstanceGroup { state, locality, count: 1 });
        }
        self.rules.place(&groups, Some(caller))
    }

    /// The usable instances in random order, without standbys. `status` returns the status that counts for an instance
    /// that the lookup asks for. If zones or unequal weights apply, it gets only one instance of each class.
    pub(crate) fn draw<S>(
        self,
        service: &str,
        caller: Option<&Locality>,
        order: Order,
        seed: u64,
        status: S,
    ) -> Box<dyn Iterator<Item = (Instance<'a>, Placement)> + 'a>
    where
        S: Fn((Instance<'a>, Status)) -> Option<Status> + 'a,
    {
        if caller.is_none() && order.is_uniform(self.rows, service) {
            let judged =
                move |it: (Instance<'a>, Status)| Some((it.0, self.judge((it.0, status(it)?))));
            let all = self.rows.draw_statuses(service, seed).filter_map(judged);
            return Box::new(all.filter(|it| it.1.is_usable()));
        }
        let (mut classes, mut groups) = (Vec::new(), Vec::new());
        for class in self.rows.classes(service) {
            // A class that the caller may not see has no say in the shares.
            let sample = (0..class.size()).find_map(|it| class.get(it));
            let Some(sample) = sample.and_then(|it| Some((it.0, status(it)?))) else { continue };
            let state = state(self.rows, sample);
            groups.push(InstanceGroup { state, locality: class.locality(), count: class.size() });
            classes.push(class);
        }
        let mut placed: Vec<_> =
            classes.into_iter().zip(self.rules.place(&groups, caller)).collect();
        placed.retain(|it| it.1.is_usable() && !it.1.is_standby());
        let sizes = placed.iter().map(|it| (it.0.size(), it.1));
        let drawn = match order {
            Order::ByShare => {
                in_weighted_order(sizes.map(|it| (it.0, order.rate(it.1))), seed, |_| None)
            }
            Order::ByZone => in_order_of_zones(&Vec::from_iter(sizes), seed),
        };
        Box::new(drawn.filter_map(move |(class, number)| {
            let (class, placement) = placed[class];
            Some((class.get(number)?.0, placement))
        }))
    }

    /// Like [`draw`](Self::draw) without zones, if the instances of a class can differ in the status that counts. `status`
    /// gets only those that are drawn.
    pub(crate) fn draw_each<S>(
        self,
        service: &str,
        order: Order,
        seed: u64,
        status: S,
    ) -> Box<dyn Iterator<Item = (Instance<'a>, Placement)> + 'a>
    where
        S: Fn((Instance<'a>, Status)) -> Option<Status> + 'a,
    {
        if order.is_uniform(self.rows, service) {
            return self.draw(service, None, order, seed, status);
        }
        let classes = self.rows.classes(service);
        let highest_weight = |(it, status): (Instance<'_>, Status)| {
            let other =
                if status == Status::Passing { 0 } else { it.service.weights.warning.max(1) };
            it.service.weights.passing.max(other).min(u16::MAX.into()) as f64
        };
        let sizes: Vec<_> =
            classes.iter().map(|it| (it.size(), highest_weight(it.sample()))).collect();
        let judged = Rc::new(move |(class, number): Member| {
            let it = classes[class].get(number)?;
            Some((it.0, self.judge((it.0, status(it)?)))).filter(|it| it.1.is_usable())
        });
        let judge = Rc::clone(&judged);
        let weight = move |it| Some(order.rate(judge(it)?.1));
        Box::new(
            in_weighted_order(sizes.into_iter(), seed, weight).filter_map(move |it| judged(it)),
        )
    }
}

fn with_status<'a>(it: &HealthInstance<'a>) -> (Instance<'a>, Status) {
    (Instance { node: it.node, service: it.service }, aggregate(it.checks.iter().copied()))
}

fn state(rows: Reader<'_>, (instance, status): (Instance<'_>, Status)) -> InstanceState {
    InstanceState {
        condition: rows.condition(instance, status),
        weights: instance.service.weights,
        is_in_mass_failure: rows.mass_failure_keeps(instance, status),
        fails_open: status != Status::Passing
            && rows.fail_open_condition(&instance.service.name).is_some(),
    }
}
