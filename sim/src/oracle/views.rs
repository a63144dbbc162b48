//! CH-6, indexes distinguish views: a change of services or health raises the index of each query whose
//! result it changes, and wakes the blocking queries for it.

use std::collections::BTreeMap;

use tribune_api::coordinate::Coordinates;
use tribune_api::plan::{Context, Query, Read, Selection};
use tribune_api::{catalog, health};
use tribune_base::id::Index;
use tribune_state::{ChangedTopic, Topic};

use super::Report;
use super::matching::words;
use super::truth::CommittedEntry;
use crate::workload::{SERVICES, STATES};

/// All catalog and health queries of the simulation, with their last results.
#[derive(Debug)]
pub(crate) struct Views {
    context: Context,
    coordinates: Coordinates,
    queries: Vec<Query>,
    /// The last index and a hash of the last result, by the position of the query in `queries`.
    last: BTreeMap<usize, (Index, u64, Vec<Topic>)>,
}

impl Views {
    /// Creates the oracle for a catalog that may have these nodes.
    pub(crate) fn new(nodes: &[String]) -> Self {
        let context = Context::new("dc1", "oracle");
        Self {
            context,
            coordinates: Coordinates::default(),
            queries: queries(nodes),
            last: BTreeMap::new(),
        }
    }

    /// Evaluates all queries after a committed catalog command, and checks those whose result changed.
    pub(crate) fn on_committed(&mut self, report: &mut Report, committed: &CommittedEntry) {
        for (n, query) in self.queries.iter().enumerate() {
            let answer =
                query.evaluate(committed.state.all(), &self.coordinates, &self.context, false);
            let hash = words(&answer.body);
            let topics = Read::new(query.clone()).narrow_topics(&committed.state);
            let now = (answer.index, hash, topics.unwrap_or_else(|| vec![query.topic()]));
            let Some((index, before, topics)) = self.last.insert(n, now) else { continue };
            if before == hash {
                continue;
            }
            report.require(index < answer.index, "CH-6", || {
                let body = String::from_utf8_lossy(&answer.body);
                format!(
                    "{}: {query:?} changed, but its index went from {index} to {}: {body}",
                    committed.id, answer.index
                )
            });
            let woken = committed
                .touched
                .iter()
                .any(|it| matches!(it, ChangedTopic::Topic(it) if topics.contains(it)));
            report.require(woken, "CH-6", || {
                format!(
                    "{}: the result of {query:?} changed, but its topic is not woken",
                    committed.id
                )
            });
        }
    }
}

fn queries(nodes: &[String]) -> Vec<Query> {
    let selection = Selection::default;
    let mut queries: Vec<Query> = vec![
        catalog::Query::Nodes(selection()).into(),
        catalog::Query::Services(selection()).into(),
    ];
    for service in SERVICES.into_iter().chain(["consul"]).map(str::to_owned) {
        let (tags, selection) = (Vec::new(), selection());
        let instances = |passing| {
            let (service, tags, selection) = (service.clone(), tags.clone(), selection.clone());
            health::Query::Service { service, tags, passing, selection }.into()
        };
        queries.extend([false, true].map(instances));
        let (of, which) = (service.clone(), selection.clone());
        queries.push(health::Query::OfService { service: of, selection: which }.into());
        queries.push(catalog::Query::Service { service, tags, selection }.into());
    }
    for node in nodes {
        let (name, selection) = (node.clone(), selection());
        let which = selection.clone();
        queries.push(health::Query::OfNode { node: name, selection: which }.into());
        queries.push(catalog::Query::Node { node: node.clone(), selection }.into());
    }
    let in_state = |state: &str| {
        health::Query::InState { state: state.to_owned(), selection: selection() }.into()
    };
    queries.extend(STATES.into_iter().map(in_state));
    queries
}

#[test]
fn a_changed_result_at_the_same_index_is_detected() {
    use super::Truth;
    use tribune_state::{Command, Registration};

    let node = "a1".to_owned();
    let mut views = Views::new(std::slice::from_ref(&node));
    let mut truth = Truth::default();
    let register = |address: &str| {
        let (node, address) = (node.clone(), address.to_owned());
        Command::from(Registration { node, address, ..Registration::default() })
    };
    let mut apply = |command, same_index| {
        let mut report = Report::default();
        truth.append(command);
        let committed = truth.last();
        if same_index {
            // Pretend that the previous result already had this index.
            let (Some(it), index) = (views.last.get_mut(&0), committed.id.index) else { panic!() };
            it.0 = index;
        }
        views.on_committed(&mut report, committed);
        report.first.map(|it| it.id)
    };
    assert_eq!(apply(register("10.0.0.1"), false), None);
    assert_eq!(apply(register("10.0.0.2"), false), None);
    assert_eq!(apply(register("10.0.0.2"), true), None, "the result did not change");
    assert_eq!(apply(register("10.0.0.3"), true), Some("CH-6".into()));
}
