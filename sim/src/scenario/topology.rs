//! The datacenters and machines of a scenario, and the selectors that name machines.

use std::collections::BTreeSet;

use serde_json::Value;
use tribune_base::time::Duration;

use super::MACHINES_MAX;
use super::block::{Block, Mistake, Span, check_name, position};
use crate::turmoil::wan::Size;

/// Machines, by their positions in [`Topology::machines`].
pub type Machines = BTreeSet<usize>;

/// All datacenters and machines.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The names of the datacenters.
    pub datacenters: Vec<String>,
    /// In the order of their datacenters, servers first.
    pub machines: Vec<Machine>,
    /// For each pair of datacenters, with the earlier one first.
    pub(super) round_trips: Vec<((usize, usize), Span)>,
}

/// A machine with one agent.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The name of its node.
    pub name: String,
    /// The position of its datacenter.
    pub datacenter: usize,
    /// Whether its agent is a server.
    pub is_server: bool,
    pub(super) zone: Option<String>,
}

impl Topology {
    /// Reads the blocks `datacenter` and `latency`. `size` replaces the numbers of the file, and has no limit.
    pub(super) fn read(file: &Block<'_>, size: Option<Size>) -> Result<Self, Mistake> {
        let mut this = Self::default();
        for (name, block) in file.named("datacenter")? {
            check_unreserved(&name, block.line)?;
            this.add_datacenter(name, &block, size)?;
            if size.is_none() && MACHINES_MAX < this.machines.len() {
                return Err(too_large(block.line));
            }
        }
        if this.datacenters.is_empty() {
            return Err(Mistake::of_file("a scenario needs a block datacenter \"NAME\" { … }"));
        }
        for other in 0..this.datacenters.len() {
            this.round_trips
                .extend((0..other).map(|one| ((one, other), Span::exactly(ROUND_TRIP))));
        }
        file.blocks("latency")?.iter().try_for_each(|it| this.add_latency(it))?;
        Ok(this)
    }

    /// The machines of a datacenter.
    pub fn of(&self, datacenter: usize) -> impl Iterator<Item = usize> + Clone {
        (0..self.machines.len()).filter(move |it| self.machines[*it].datacenter == datacenter)
    }

    /// The servers of a datacenter.
    pub fn servers(&self, datacenter: usize) -> impl Iterator<Item = usize> + Clone {
        self.of(datacenter).filter(|it| self.machines[*it].is_server)
    }

    /// The client agents of a datacenter.
    pub(crate) fn agents(&self, datacenter: usize) -> impl Iterator<Item = usize> + Clone {
        self.of(datacenter).filter(|it| !self.machines[*it].is_server)
    }

    pub(crate) fn name(&self, machine: usize) -> &str {
        &self.machines[machine].name
    }

    /// Lists machines for a reader.
    pub(super) fn list(&self, machines: &Machines) -> String {
        let names: Vec<_> = machines.iter().map(|it| self.name(*it)).collect();
        match names[..] {
            [] => "no machine".to_owned(),
            [first, second, _, _, ..] => format!("{first}, {second} and {} more", names.len() - 2),
            _ => names.join(", "),
        }
    }

    pub(super) fn datacenter_names(&self) -> impl Iterator<Item = &str> {
        self.datacenters.iter().map(String::as_str)
    }

    /// Returns the machines that the member `name` selects.
    pub(super) fn selected(&self, block: &Block<'_>, name: &str) -> Result<Machines, Mistake> {
        let mut all = Machines::new();
        for selector in block.texts(name)? {
            all.extend(self.select(selector, block.line_of(name))?);
        }
        if all.is_empty() { Err(block.missing(name)) } else { Ok(all) }
    }

    pub(super) fn select(&self, selector: &str, line: usize) -> Result<Machines, Mistake> {
        let matches = |it: &Machine| {
            let role = if it.is_server { "servers" } else { "agents" };
            let datacenter = &*self.datacenters[it.datacenter];
            match selector.split_once('/') {
                Some((place, part)) => {
                    place == datacenter && (part == role || Some(part) == it.zone.as_deref())
                }
                None => ["all", role, datacenter, &it.name].contains(&selector),
            }
        };
        let found: Machines =
            (0..self.machines.len()).filter(|it| matches(&self.machines[*it])).collect();
        if found.is_empty() {
            let (datacenter, machine) = (&self.datacenters[0], self.name(0));
            let cause = format!(
                "{selector:?} names no machine. Examples: \"all\", \"{datacenter}\", \
                 \"{datacenter}/servers\", \"{datacenter}/agents\", \"{datacenter}/ZONE\", \"{machine}\""
            );
            return Err(Mistake::at(line, cause));
        }
        Ok(found)
    }

    fn add_datacenter(
        &mut self,
        name: String,
        block: &Block<'_>,
        size: Option<Size>,
    ) -> Result<(), Mistake> {
        block.allow(&["servers", "agents", "zones"])?;
        let zones = block.texts("zones")?;
        for zone in &zones {
            check_name(zone, block.line_of("zones"))?;
            check_unreserved(zone, block.line_of("zones"))?;
        }
        let servers = placement(block, "servers", &zones, size.map(|it| it.servers))?;
        if servers.is_empty() {
            return Err(block.missing("servers, at least one"));
        }
        let agents = placement(block, "agents", &zones, size.map(|it| it.agents))?;
        let datacenter = self.datacenters.len();
        for (is_server, letter, zones) in [(true, 'n', servers), (false, 'a', agents)] {
            for (number, zone) in (1..).zip(zones) {
                let name = format!("{name}-{letter}{number}");
                self.machines.push(Machine { name, datacenter, is_server, zone });
            }
        }
        self.datacenters.push(name);
        Ok(())
    }

    fn add_latency(&mut self, block: &Block<'_>) -> Result<(), Mistake> {
        block.allow(&["between", "round_trip"])?;
        let time = block.span("round_trip", Duration::ZERO)?;
        let time = time.ok_or_else(|| block.missing("round_trip"))?;
        if ROUND_TRIP_MAX < time.longest() {
            return Err(block.mistake(
                "round_trip",
                "must be at most 1s. The fault slow can have a longer one",
            ));
        }
        let mut between = BTreeSet::new();
        for name in block.texts("between")? {
            between.insert(position(name, self.datacenter_names(), block.line_of("between"))?);
        }
        if !block.has("between") {
            between.extend(0..self.datacenters.len());
        }
        if between.len() < 2 {
            return Err(block.missing("two datacenters"));
        }
        for ((one, other), round_trip) in &mut self.round_trips {
            if between.contains(one) && between.contains(other) {
                round_trip.clone_from(&time);
            }
        }
        Ok(())
    }
}

/// Returns the zone of each machine. The member `name` is their number, or a list with the zone of each.
fn placement(
    block: &Block<'_>,
    name: &str,
    zones: &[&str],
    count: Option<usize>,
) -> Result<Vec<Option<String>>, Mistake> {
    let count = match (count, block.members.get(name)) {
        (Some(count), _) => count,
        (None, None) => 0,
        (None, Some(Value::Array(_))) => {
            let listed = block.texts(name)?;
            for zone in &listed {
                position(zone, zones.iter().copied(), block.line_of(name))?;
            }
            return Ok(listed.into_iter().map(|it| Some(it.to_owned())).collect());
        }
        (None, Some(value)) => match value.as_u64() {
            Some(count) if count <= MACHINES_MAX as u64 => count as usize,
            Some(_) => return Err(too_large(block.line_of(name))),
            None => return Err(block.mistake(name, "must be a number, or a list of zones")),
        },
    };
    let zone = |number: usize| zones.get(number % zones.len().max(1)).map(|it| (*it).to_owned());
    Ok((0..count).map(zone).collect())
}

fn too_large(line: usize) -> Mistake {
    Mistake::at(line, format!("a scenario has at most {MACHINES_MAX} machines"))
}

fn check_unreserved(name: &str, line: usize) -> Result<(), Mistake> {
    if ["all", "servers", "agents", "leader", "follower", "minority", "holder"].contains(&name) {
        return Err(Mistake::at(
            line,
            format!("{name} is a word of selectors. Choose another name"),
        ));
    }
    Ok(())
}

/// With a longer one, the datacenters may never find each other.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// Between two datacenters, unless the file has another.
const ROUND_TRIP: Duration = Duration::from_millis(40);
