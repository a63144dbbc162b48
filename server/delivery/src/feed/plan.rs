//! Decides what to read, with which requests, and which streams of changes tell when to read it again.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use serde_json::Value;

use crate::source::What;

/// A stream of `/v1/changes`. An empty prefix or list stands for all rows.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Stream {
    Key(String),
    Prefix(String),
    Health(Vec<String>),
    Nodes,
}

/// Names and values of parameters.
pub(super) type Uses = BTreeSet<(&'static str, String)>;

const USES_LEN_MAX: usize = 2_048;

/// The sources of one place that are wanted, and those of them that have to be read.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) wanted: BTreeSet<What>,
    /// Each with the index of its last change, if a stream has reported all changes.
    outdated: BTreeMap<What, Option<u64>>,
    /// Whether the token may not follow a prefix that several sources share.
    is_narrow: bool,
    /// Whether the sources or their streams have changed since this was last cleared.
    pub(super) is_new: bool,
}

impl Plan {
    pub(super) fn want(&mut self, wanted: BTreeSet<What>) {
        self.outdated.retain(|it, _| wanted.contains(it));
        self.outdated.extend(wanted.difference(&self.wanted).map(|it| (it.clone(), None)));
        (self.wanted, self.is_new) = (wanted, true);
    }

    pub(super) fn outdate(&mut self, is_outdated: impl Fn(&What) -> bool) {
        self.outdated
            .extend(self.wanted.iter().filter(|it| is_outdated(it)).map(|it| (it.clone(), None)));
    }

    /// Returns the sorted keys and prefixes to read, and the other sources. With one key, all are read again, so that they
    /// are from one state.
    pub(super) fn take_outdated(&mut self) -> (Vec<What>, Vec<(What, Option<u64>)>) {
        let is_key = |it: &&What| it.path().is_some();
        let outdated = mem::take(&mut self.outdated);
        let has_key = outdated.keys().any(|it| is_key(&it));
        let keys = self.wanted.iter().filter(|it| has_key && is_key(it)).cloned().collect();
        (keys, outdated.into_iter().filter(|it| it.0.path().is_none()).collect())
    }

    pub(super) fn streams(&self) -> BTreeSet<Stream> {
        let (mut streams, mut services) = (BTreeSet::new(), BTreeSet::new());
        for what in &self.wanted {
            match what {
                What::Health { service, .. } => services.extend([service.clone()]),
                What::Services => streams.extend([ALL_SERVICES]),
                What::Node(_) => streams.extend([ALL_SERVICES, Stream::Nodes]),
                What::Nodes { .. } => streams.extend([Stream::Nodes]),
                What::Key(_) | What::Prefix(_) | What::Datacenters { .. } | What::File { .. } => {}
            }
        }
        if streams.contains(&ALL_SERVICES) || SERVICE_STREAMS_MAX * NAMES_MAX < services.len() {
            streams.insert(ALL_SERVICES);
        } else {
            let names = if services.len() <= SERVICE_STREAMS_MAX { 1 } else { NAMES_MAX };
            streams.extend(
                Vec::from_iter(services).chunks(names).map(|it| Stream::Health(it.to_vec())),
            );
        }
        streams.extend(self.key_streams());
        streams
    }

    /// One stream for each of at most two top folders, or else one for the prefix of all keys.
    fn key_streams(&self) -> Vec<Stream> {
        let count = self.wanted.iter().filter_map(What::path).count();
        // With more, the refused stream stays. Each of its failures causes a read.
        let is_narrow = self.is_narrow && count <= KEY_STREAMS_MAX;
        let mut folders = BTreeMap::<_, Vec<_>>::new();
        for what in &self.wanted {
            let Some(path) = what.path() else { continue };
            let top = if is_narrow { Some(path) } else { path.split('/').next() };
            folders.entry(top).or_default().push(what);
        }
        let mut groups: Vec<_> = folders.into_values().collect();
        if 2 < groups.len() && !is_narrow {
            groups = vec![groups.concat()];
        }
        let stream = |group: &Vec<&What>| match group[..] {
            [What::Key(key)] => Stream::Key(key.clone()),
            _ => {
                let common = group.iter().filter_map(|it| it.path()).reduce(common_prefix);
                Stream::Prefix(common.unwrap_or_default().to_owned())
            }
        };
        groups.iter().map(stream).collect()
    }

    /// The parameters that name what a wider stream is for, so that this client is no consumer of the rest.
    pub(super) fn uses_of(&self, stream: &Stream) -> Uses {
        let mut uses = Uses::new();
        for what in &self.wanted {
            uses.extend(match (stream, what) {
                (Stream::Prefix(wide), What::Key(key)) if key.starts_with(wide) => {
                    Some(("uses-folder", key[..key.rfind('/').map_or(0, |it| it + 1)].to_owned()))
                }
                (Stream::Prefix(wide), What::Prefix(prefix)) if prefix.starts_with(wide) => {
                    Some(("uses-prefix", prefix.clone()))
                }
                (_, What::Health { service, .. }) if *stream == ALL_SERVICES => {
                    Some(("uses-service", service.clone()))
                }
                _ => None,
            });
        }
        if uses.is_empty() && *stream == ALL_SERVICES {
            uses.insert(("uses-service", String::new()));
        }
        // Proxies limit the length of a URL.
        if NAMES_MAX < uses.len() || USES_LEN_MAX < uses.iter().map(|it| it.1.len()).sum() {
            uses.clear();
        }
        uses
    }

    /// The stream has begun, or has lost changes.
    pub(super) fn on_gap(&mut self, stream: &Stream) {
        self.outdate(|what| match (stream, what) {
            (Stream::Key(_) | Stream::Prefix(_), _) => what.path().is_some(),
            (Stream::Health(names), What::Health { service, .. }) => {
                names.is_empty() || names.contains(service)
            }
            (Stream::Health(names), What::Services | What::Node(_)) => names.is_empty(),
            (Stream::Nodes, What::Node(_) | What::Nodes { .. }) => true,
            _ => false,
        });
    }

    pub(super) fn on_refusal(&mut self, stream: &Stream) {
        self.is_narrow |= matches!(stream, Stream::Prefix(_));
        self.is_new = true;
    }

    pub(super) fn on_event(&mut self, stream: &Stream, data: &[u8]) {
        let Ok(changes) = serde_json::from_slice::<Vec<Value>>(data) else {
            return self.on_gap(stream);
        };
        for change in changes {
            let key = change["Key"].as_str().unwrap_or_default();
            match stream {
                Stream::Key(_) | Stream::Prefix(_) => self.outdate(|it| it.covers(key)),
                Stream::Nodes => self.on_gap(stream),
                Stream::Health(_) => self.on_instance(&change),
            }
        }
    }

    fn on_instance(&mut self, change: &Value) {
        let [old, new] = ["Old", "New"].map(|it| &change[it]["Service"]);
        self.outdate(|it| old != new && matches!(it, What::Services | What::Node(_)));
        for name in [old, new].into_iter().filter_map(|it| it["Service"].as_str()) {
            self.on_service_changed(name, change["Index"].as_u64());
        }
    }

    /// The instances of a service have changed, at this index if that is known.
    pub(super) fn on_service_changed(&mut self, name: &str, index: Option<u64>) {
        for what in &self.wanted {
            if let What::Health { service, .. } = what
                && service.eq_ignore_ascii_case(name)
            {
                let known = self.outdated.entry(what.clone()).or_insert(index);
                *known = known.zip(index).map(|(known, new)| known.max(new));
            }
        }
    }
}

const ALL_SERVICES: Stream = Stream::Health(Vec::new());

/// More services than this share streams.
const SERVICE_STREAMS_MAX: usize = 16;

/// The services of one stream. Proxies limit the length of a URL.
const NAMES_MAX: usize = 64;

const KEY_STREAMS_MAX: usize = 32;

fn common_prefix<'a>(a: &'a str, b: &'a str) -> &'a str {
    let equal = a.chars().zip(b.chars()).take_while(|it| it.0 == it.1);
    &a[..equal.map(|it| it.0.len_utf8()).sum()]
}

/// The API's limit for one transaction.
pub(super) const OPERATIONS_MAX: usize = 128;

/// Returns operations of one transaction that read all of `keys`. If these are too many, the deepest ones are replaced
/// by their folders. `None`: that would read the whole store.
pub(super) fn operations(keys: &[What]) -> Option<Vec<What>> {
    let depth = |it: &What| it.path().map_or(0, |it| it.matches('/').count());
    let mut depths = (1..=keys.iter().map(depth).max()?).rev();
    let mut operations: BTreeSet<_> = keys.iter().cloned().collect();
    while OPERATIONS_MAX < operations.len() {
        let depth = depths.next()?;
        let folder = |what: What| {
            let folder =
                what.path().and_then(|it| Some(&it[..=it.match_indices('/').nth(depth - 1)?.0]));
            folder.map(|it| What::Prefix(it.to_owned())).unwrap_or(what)
        };
        operations = operations.into_iter().map(folder).collect();
    }
    Some(operations.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &str) -> BTreeSet<What> {
        let what = |it: &str| match it.strip_suffix('*') {
            Some(prefix) => What::Prefix(prefix.to_owned()),
            None => What::Key(it.to_owned()),
        };
        names.split(' ').map(what).collect()
    }

    fn health(service: &str) -> What {
        What::Health { service: service.to_owned(), near: String::new() }
    }

    fn plan(wanted: BTreeSet<What>) -> Plan {
        let mut plan = Plan::default();
        plan.want(wanted);
        plan.take_outdated();
        plan
    }

    #[test]
    fn keys_share_at_most_two_streams_unless_the_token_forbids_it() {
        let streams = |plan: &Plan| format!("{:?}", plan.streams());
        assert_eq!(streams(&plan(keys("a/b/é a/b/è c"))), r#"{Key("c"), Prefix("a/b/")}"#);
        let mut wide = plan(keys("a/* b/1 c/1"));
        assert_eq!(streams(&wide), r#"{Prefix("")}"#);
        wide.on_refusal(&Stream::Prefix(String::new()));
        assert_eq!(streams(&wide), r#"{Key("b/1"), Key("c/1"), Prefix("a/")}"#);
    }

    #[test]
    fn many_services_share_a_stream_and_an_event_outdates_only_its_own() {
        let mut plan = plan((0..17).map(|n| health(&format!("s{n}"))).collect());
        let [stream] = &Vec::from_iter(plan.streams())[..] else { panic!("{plan:?}") };
        assert!(matches!(stream, Stream::Health(names) if names.len() == 17));
        let event = br#"[{"Index":9,"Old":{"Service":{"Service":"S3"}},"New":null}]"#;
        plan.on_event(stream, event);
        assert_eq!(plan.take_outdated().1, [(health("s3"), Some(9))]);
        plan.on_event(stream, br#"{"Error":"compacted"}"#);
        plan.on_event(stream, event);
        assert_eq!(Vec::from_iter(plan.take_outdated().1.iter().map(|it| it.1)), [None; 17]);
    }

    #[test]
    fn a_change_of_one_key_outdates_all_and_a_report_none() {
        let (mut plan, stream) = (plan(keys("a d*")), Stream::Prefix(String::new()));
        plan.on_event(&stream, br#"[{"Key":"ab"},{"Key":"delivery/shop/instances/1"}]"#);
        assert_eq!(plan.take_outdated().0, []);
        plan.on_event(&stream, br#"[{"Key":"a"}]"#);
        assert_eq!(plan.take_outdated().0.len(), 2);
    }

    #[test]
    fn too_many_keys_for_a_transaction_are_read_by_their_folders() {
        let many = |name: &dyn Fn(u32) -> String| {
            operations(&(0..200).map(|n| What::Key(name(n))).collect::<Vec<_>>())
        };
        let want = |names| Some(keys(names).into_iter().collect());
        assert_eq!(many(&|n| format!("a/{}/{n}", n % 2)), want("a/0/* a/1/*"));
        assert_eq!(many(&|n| format!("a/{n}/x")), want("a/*"));
        assert_eq!(many(&|n| n.to_string()), None);
    }
}
