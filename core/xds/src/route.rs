//! Applies splitters and resolvers to a service.
//!
//! ```text
//!   service ──splitters──> splits ──redirects, default subset──> a target ──failover──> further targets
//! ```
//!
//! The servers do not check whether entries fit together. A target that cannot be resolved is left out, and is named
//! among the problems.
//!
//! If that leaves nothing, the default subset gets the calls, or else all instances of the service do.

use std::collections::BTreeSet;

use serde_json::Value;
use tribune_base::json::items;

use crate::entries::{ENTRY_KINDS, Entries, Entry, is_set, text};
use crate::request::shortened;
use crate::source::Selection;

/// Where the calls for a name go.
#[derive(Debug, Default)]
pub(crate) struct Route {
    /// Each share of the calls, with its targets in the order of failover.
    pub(crate) splits: Vec<(f64, Vec<Target>)>,
    pub(crate) problems: BTreeSet<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Target {
    /// Names the target for people.
    pub(crate) label: String,
    pub(crate) selection: Selection,
    /// Whether instances with a warning are left out.
    pub(crate) only_passing: bool,
}

/// The resolvers, the routers and the splitters.
pub(crate) type Policy<'a> = [&'a Entries; ENTRY_KINDS.len()];

/// A target as an entry names it. An empty text means the default subset, or the own datacenter.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Reference {
    service: String,
    subset: String,
    datacenter: String,
}

struct Builder<'a> {
    policy: Policy<'a>,
    datacenter: &'a str,
    route: Route,
    /// How many splits and targets it has looked at.
    count: usize,
}

/// What the clients of a service do not get of its entries. `lists` are the answers of the API for [`ENTRY_KINDS`].
pub fn problems_of(service: &str, lists: [&[u8]; ENTRY_KINDS.len()]) -> Vec<String> {
    let parse = |n: usize| Entries::parse(ENTRY_KINDS[n], lists[n]).unwrap_or_default();
    let entries = std::array::from_fn(parse);
    Route::of(&service.to_ascii_lowercase(), entries.each_ref(), "").problems.into_iter().collect()
}

impl Route {
    /// The route to exactly these instances.
    pub(crate) fn to(selection: Selection) -> Self {
        let target = Target { label: selection.to_string(), selection, only_passing: false };
        Self { splits: vec![(1.0, vec![target])], problems: BTreeSet::new() }
    }

    /// Whether a failover chooses between datacenters, so that a drain matters.
    pub(crate) fn spans_datacenters(&self) -> bool {
        let spans = |targets: &[Target]| {
            targets.windows(2).any(|it| it[0].selection.datacenter != it[1].selection.datacenter)
        };
        self.splits.iter().any(|it| spans(&it.1))
    }

    /// The route of a service at an agent of `datacenter`.
    pub(crate) fn of(service: &str, policy: Policy<'_>, datacenter: &str) -> Self {
        let mut builder = Builder { policy, datacenter, route: Self::default(), count: 0 };
        builder.entry(policy[1], service);
        let own = Reference { service: service.to_owned(), ..Reference::default() };
        builder.split(&own, 1.0, &mut Vec::new());
        // A mistake in an entry must not cut a service off from all its clients.
        if builder.route.splits.is_empty() && policy[2].0.contains_key(service) {
            builder.report(format!("service-splitter/{service} is not applied: no split is left"));
            builder.add(&own, 1.0);
        }
        if builder.route.splits.is_empty() {
            builder.report(format!(
                "the entries lead nowhere, so all instances of {service} get calls"
            ));
            let all = Selection { service: own.service, ..Selection::default() };
            builder.route.splits = Self::to(all).splits;
        }
        builder.route
    }

    /// The same route to the port that this tag names.
    pub(crate) fn with_port(mut self, tag: &str) -> Self {
        for target in self.splits.iter_mut().flat_map(|it| &mut it.1) {
            tag.clone_into(&mut target.selection.tag);
        }
        self
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.splits.iter().flat_map(|it| &it.1)
    }
}

impl<'a> Builder<'a> {
    /// Divides a share by the splitter of its service. `path` has the services whose splitters have led here.
    fn split(&mut self, at: &Reference, share: f64, path: &mut Vec<String>) {
        let is_divisible = at.subset.is_empty() && path.last() != Some(&at.service);
        let Some(splitter) = self.entry(self.policy[2], &at.service).filter(|_| is_divisible)
        else {
            return self.add(at, share);
        };
        if path.contains(&at.service) {
            return self.report(format!("the splitters of {} form a cycle", path.join(", ")));
        }
        let weight = |split: &Value| split["Weight"].as_f64().unwrap_or(0.0).clamp(0.0, 1e9);
        let splits = items(&splitter.fields["Splits"]);
        let sum: f64 = splits.iter().map(weight).sum();
        if sum == 0.0 {
            self.report(format!("service-splitter/{}: no split has a Weight", at.service));
            return self.add(at, share);
        }
        path.push(at.service.clone());
        for split in splits {
            let part = share * weight(split) / sum;
            if part.is_normal()
                && let Some(next) = self.follow(at, split)
            {
                self.split(&next, part, path);
            }
        }
        path.pop();
    }

    /// Adds a share with its target and the failover of that target.
    fn add(&mut self, at: &Reference, share: f64) {
        let Some((at, first)) = self.resolve(at.clone()) else { return };
        let mut targets = vec![first];
        let all =
            self.policy[0].0.get(&at.service).map_or(&Value::Null, |it| &it.fields["Failover"]);
        if let Some(failover) = all.get(&at.subset).or_else(|| all.get("*")) {
            for next in self.failover(&at, failover) {
                let target = self.resolve(next).map(|it| it.1);
                targets.extend(target.filter(|it| !targets.contains(it)));
            }
        }
        match self.route.splits.iter_mut().find(|it| it.1 == targets) {
            Some(same) => same.0 += share,
            None => self.route.splits.push((share, targets)),
        }
    }

    fn failover(&mut self, at: &Reference, failover: &Value) -> Vec<Reference> {
        let (targets, datacenters) = (items(&failover["Targets"]), items(&failover["Datacenters"]));
        let Some(base) = self.follow(at, failover) else { return Vec::new() };
        if targets.is_empty() && datacenters.is_empty() {
            return vec![base];
        }
        let datacenters: Vec<_> =
            datacenters.iter().map(|it| serde_json::json!({ "Datacenter": it })).collect();
        targets.iter().chain(&datacenters).filter_map(|it| self.follow(&base, it)).collect()
    }

    /// Follows redirects, and selects the subset.
    fn resolve(&mut self, mut at: Reference) -> Option<(Reference, Target)> {
        let mut passed = Vec::new();
        let resolver = loop {
            let resolver = self.entry(self.policy[0], &at.service);
            let redirect = resolver.map(|it| &it.fields["Redirect"]).filter(|it| is_set(it));
            let Some(redirect) = redirect else { break resolver };
            let next = self.follow(&at, redirect)?;
            if next == at {
                break resolver;
            }
            if resolver.is_some_and(|it| is_set(&it.fields["Failover"]))
                && next.service != at.service
            {
                self.report(format!(
                    "service-resolver/{}: Failover is not applied beside a Redirect",
                    at.service
                ));
            }
            if passed.contains(&next) {
                self.report(format!("service-resolver/{}: the redirects form a cycle", at.service));
                return None;
            }
            passed.push(std::mem::replace(&mut at, next));
        };
        let fields = resolver.map_or(&Value::Null, |it| &it.fields);
        if at.subset.is_empty() {
            text(fields, "DefaultSubset").clone_into(&mut at.subset);
        }
        let subset = fields["Subsets"].get(&at.subset).filter(|_| !at.subset.is_empty());
        if subset.is_none() && !at.subset.is_empty() {
            let Reference { service, subset, .. } = at;
            self.report(format!(
                "the subset {subset:?} is left out: service-resolver/{service} does not define it"
            ));
            return None;
        }
        if resolver.is_some_and(|it| it.invalid_subsets.contains(&at.subset)) {
            return None;
        }
        let target = at.target(subset.unwrap_or(&Value::Null));
        Some((at, target))
    }

    /// The reference that a split, a redirect or a failover makes of `from`. What it does not name stays, but a subset
    /// belongs to its service.
    fn follow(&mut self, from: &Reference, to: &Value) -> Option<Reference> {
        self.count += 1;
        if COUNT_MAX < self.count {
            self.report(format!(
                "only the first {COUNT_MAX} splits, redirects and failovers are applied"
            ));
            return None;
        }
        if is_set(&to["Peer"]) || !["", "default"].contains(&text(to, "Namespace")) {
            self.report(format!(
                "a target of {} is left out, because it has a Peer or a Namespace",
                from.service
            ));
            return None;
        }
        let or = |field, default: &str| {
            Some(text(to, field)).filter(|it| !it.is_empty()).unwrap_or(default).to_owned()
        };
        let service = or("Service", &from.service).to_ascii_lowercase();
        let subset = or("ServiceSubset", if service == from.service { &from.subset } else { "" });
        let datacenter = Some(or("Datacenter", &from.datacenter).to_ascii_lowercase());
        let datacenter = datacenter.filter(|it| it != self.datacenter).unwrap_or_default();
        Some(Reference { service, subset, datacenter })
    }

    /// Finds an entry, and takes over its problems.
    fn entry(&mut self, entries: &'a Entries, service: &str) -> Option<&'a Entry> {
        let entry = entries.0.get(service)?;
        self.route.problems.extend(entry.problems.iter().cloned());
        Some(entry)
    }

    fn report(&mut self, problem: String) {
        self.route.problems.insert(shortened(&problem));
    }
}

impl Reference {
    fn target(&self, subset: &Value) -> Target {
        let selection = Selection {
            service: self.service.clone(),
            tag: String::new(),
            filter: text(subset, "Filter").to_owned(),
            datacenter: self.datacenter.clone(),
        };
        let label = match self.subset.as_str() {
            "" => selection.to_string(),
            name => format!("{selection} subset {name}"),
        };
        Target { label: shortened(&label), selection, only_passing: subset["OnlyPassing"] == true }
    }
}

/// Each target costs a blocking query, and splitters within splitters multiply.
const COUNT_MAX: usize = 128;
