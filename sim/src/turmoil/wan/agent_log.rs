//! Copies selected log messages of the agents into the journal: elections, and joined and failed
//! members of each pool.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Metadata, Subscriber};

use super::journal::Journal;

/// Receives the log messages of all agents of a run. The simulator runs each agent in a span, which has
/// the agent's name.
#[derive(Debug)]
pub(crate) struct AgentLog {
    journal: Journal,
    last: AtomicU64,
    /// The names of the agents, by span.
    names: Mutex<BTreeMap<u64, String>>,
}

thread_local! {
    /// The entered spans of this thread. Each run has its own thread.
    static ENTERED_SPANS: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
}

/// Subscribers that exist as long as the process, and that no thread uses.
///
/// For each log message, `tracing` remembers whether there is a subscriber for it. If it knows only one
/// subscriber, it asks that of the current thread instead, and a thread without one would switch the
/// message off for a run on another thread.
static PERMANENT: LazyLock<[Dispatch; 2]> =
    LazyLock::new(|| [(); 2].map(|()| Dispatch::new(AgentLog::new(Journal::default()))));

impl AgentLog {
    /// Returns a subscriber that writes to `journal`.
    pub(crate) fn dispatch(journal: Journal) -> Dispatch {
        LazyLock::force(&PERMANENT);
        Dispatch::new(Self::new(journal))
    }

    fn new(journal: Journal) -> Self {
        Self { journal, last: AtomicU64::new(0), names: Mutex::default() }
    }

    fn current_agent(&self) -> Option<String> {
        let span = ENTERED_SPANS.with_borrow(|it| it.last().copied())?;
        self.names.lock().unwrap_or_else(PoisonError::into_inner).get(&span).cloned()
    }
}

impl Subscriber for AgentLog {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let agent_span = metadata.is_span() && metadata.name() == SPAN_NAME;
        agent_span || metadata.is_event() && TARGETS.contains(&metadata.target())
    }

    fn max_level_hint(&self) -> Option<tracing::level_filters::LevelFilter> {
        Some(tracing::level_filters::LevelFilter::INFO)
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let id = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let mut line = Line::default();
        span.record(&mut line);
        let name = line.fields.remove("name").unwrap_or_default();
        self.names.lock().unwrap_or_else(PoisonError::into_inner).insert(id, name);
        Id::from_u64(id)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let Some(kind) = line.kind() else { return };
        let (Some(place), Some(at)) = (self.current_agent(), turmoil::sim_elapsed()) else {
            return;
        };
        self.journal.note(at, None, &place, kind, line.to_string());
    }

    fn enter(&self, span: &Id) {
        ENTERED_SPANS.with_borrow_mut(|it| it.push(span.into_u64()));
    }

    fn exit(&self, span: &Id) {
        ENTERED_SPANS.with_borrow_mut(|it| it.retain(|own| *own != span.into_u64()));
    }

    fn try_close(&self, span: Id) -> bool {
        self.names.lock().unwrap_or_else(PoisonError::into_inner).remove(&span.into_u64());
        true
    }
}

/// The contents of a log message.
#[derive(Debug, Default)]
struct Line {
    message: String,
    fields: BTreeMap<&'static str, String>,
}

impl Line {
    /// Returns the kind of event for the journal, or `None` if the message is not recorded.
    fn kind(&self) -> Option<&'static str> {
        let wan = self.fields.get("pool").is_some_and(|it| it == "wan");
        match self.message.as_str() {
            "cluster leadership acquired" => Some("leads"),
            "election started" => Some("candidate"),
            "this server follows the leader" => Some("follows"),
            "no leader is known: an election follows" => Some("alone"),
            "member failed" if wan => Some("wan-lost"),
            "member failed" => Some("lan-lost"),
            "member joined" if wan => Some("wan-found"),
            "member joined" => Some("lan-found"),
            "snapshot from the leader installed" => Some("install"),
            _ => None,
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = self.fields.get("name") {
            return f.write_str(name);
        }
        f.write_str(&self.message)?;
        let others = self.fields.iter().filter(|(field, _)| **field != "leader");
        others.into_iter().try_for_each(|(field, value)| write!(f, " {field} {value}"))
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        if field.name() == "message" {
            self.message = text;
        } else {
            self.fields.insert(field.name(), text);
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.fields.insert(field.name(), value.to_owned());
    }
}

/// The name of the span in which turmoil runs an agent.
const SPAN_NAME: &str = "node";

/// The log targets of agents that the journal uses.
const TARGETS: &[&str] = &["agent", "gossip"];
