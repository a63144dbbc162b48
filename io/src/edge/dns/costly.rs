//! Questions whose answers take long to compute. They [take turns](crate::edge::turns).

use tokio::time::{Instant, timeout};
use tribune_api::dns::Config;
use tribune_api::dns::name::{self, Lookup};
use tribune_base::time::Duration;
use tribune_core::View;

use super::Source;
use super::wire::first_question;
use crate::edge::turns::{Name, Turns};

/// The record of the time that the name in a question takes.
#[derive(Clone, Copy)]
pub(super) struct Cost<'a>(Option<(&'a Turns, Name)>);

impl<'a> Cost<'a> {
    /// For a question that is not measured.
    pub(super) const UNKNOWN: Self = Self(None);

    pub(super) fn of(source: &'a impl Source, packet: &[u8]) -> Self {
        Self(source.agent().and_then(|agent| {
            Some((
                &agent.shared().edge.dns_turns,
                name_in(packet, &agent.view(), &source.config())?,
            ))
        }))
    }

    /// The record of a further computation for the same question.
    pub(super) fn of_second_part(self) -> Self {
        Self(self.0.map(|(turns, name)| (turns, name.next())))
    }

    pub(super) fn is_high(self) -> bool {
        self.0.is_some_and(|(turns, name)| turns.is_costly(name))
    }

    /// Computes an answer now.
    #[inline]
    pub(super) fn measure<T>(self, compute: impl FnOnce() -> T) -> T {
        let start = self.0.map(|it| (it, Instant::now()));
        let answer = compute();
        start.inspect(|((turns, name), at)| turns.record(*name, at.elapsed()));
        answer
    }

    /// Computes an answer in its turn. `None`: too many costly questions came before it.
    pub(super) async fn in_turn<T>(self, compute: impl FnOnce() -> T) -> Option<T> {
        let mut _turn = None;
        if let Some((turns, name)) = self.0.filter(|_| self.is_high()) {
            _turn = Box::pin(timeout(WAIT_MAX, turns.turn(name, true))).await.ok()?;
        }
        Some(self.measure(compute))
    }
}

/// The names of a service are one family, with any tag.
fn name_in(packet: &[u8], view: &View, config: &Config) -> Option<Name> {
    let (mut labels, mut at) = (first_question(packet)?.0.to_ascii_lowercase(), 0);
    while let Some(len) = labels.get_mut(at) {
        at += 1 + usize::from(std::mem::replace(len, b'.'));
    }
    let text = String::from_utf8_lossy(labels.get(1..)?);
    Some(match name::parse(&text, config).map(|it| it.lookup) {
        Ok(Lookup::PreparedQuery(name)) => Name::of_query(name, view),
        Ok(
            Lookup::Service { name, .. } | Lookup::Location { name, .. } | Lookup::Mesh(name, _),
        ) => Name::of(&labels, name),
        Ok(_) | Err(_) => Name::of(&labels, "."),
    })
}

/// Resolvers repeat a question after two to five seconds.
const WAIT_MAX: Duration = Duration::from_secs(1);
