//! Questions whose answers take long to compute. They [take turns](crate::edge::turns).

use tokio::time::{Instant, timeout};
use tribune_base::time::Duration;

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
        let name = first_question(packet).map(|it| Name::of(&it.0.to_ascii_lowercase()));
        Self(source.agent().map(|it| &it.shared().edge.dns_turns).zip(name))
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

    /// Computes an answer in its turn. `None`: too many questions for this name came before it.
    pub(super) async fn in_turn<T>(self, compute: impl FnOnce() -> T) -> Option<T> {
        let mut _turn = None;
        if let Some((turns, name)) = self.0.filter(|_| self.is_high()) {
            let place = Box::pin(timeout(WAIT_MAX, turns.place(name))).await.ok()?;
            _turn = Box::pin(turns.turn(name, place)).await;
        }
        Some(self.measure(compute))
    }
}

/// Resolvers repeat a question after two to five seconds.
const WAIT_MAX: Duration = Duration::from_secs(1);
