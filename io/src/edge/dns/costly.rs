//! Questions whose answers take long to compute. They wait in a [fair queue](tribune_core::admission::FairQueue).

use tokio::time::timeout;
use tribune_api::dns::Config;
use tribune_api::dns::name::{self, Lookup};
use tribune_base::time::Duration;
use tribune_core::View;
use tribune_core::admission::CostKey;

use super::source::Source;
use super::wire::{NAME_LEN_MAX, first_question, text_of_labels};
use crate::admission::CostlyReads;

/// The record of the time that the name in a question takes.
#[derive(Clone, Copy)]
pub(super) struct Cost<'a>(Option<(&'a CostlyReads, CostKey)>);

impl<'a> Cost<'a> {
    /// For a question that is not measured.
    pub(super) const UNKNOWN: Self = Self(None);

    pub(super) fn of(source: &'a impl Source, packet: &[u8]) -> Self {
        Self(source.agent().and_then(|agent| {
            Some((
                &agent.shared().edge.dns_reads,
                name_in(packet, &agent.view(), &source.config())?,
            ))
        }))
    }

    /// The record of a further computation for the same question.
    pub(super) fn of_second_part(self) -> Self {
        Self(self.0.map(|(reads, name)| (reads, name.next())))
    }

    pub(super) fn is_high(self) -> bool {
        self.0.is_some_and(|(reads, name)| reads.is_costly(name))
    }

    /// Computes an answer now.
    #[inline]
    pub(super) fn measure<T>(self, compute: impl FnOnce() -> T) -> T {
        match self.0 {
            Some((reads, key)) => reads.measure(Some(key), compute),
            None => compute(),
        }
    }

    /// Computes an answer in its turn. `None`: too many costly questions came before it.
    pub(super) async fn in_turn<T>(self, compute: impl FnOnce() -> T) -> Option<T> {
        let mut _permit = None;
        if let Some((reads, name)) = self.0.filter(|_| self.is_high()) {
            _permit = Box::pin(timeout(WAIT_MAX, reads.permit(Some(name), true))).await.ok()?;
        }
        Some(self.measure(compute))
    }
}

/// The names of a service are one family, with any tag.
fn name_in(packet: &[u8], view: &View, config: &Config) -> Option<CostKey> {
    let mut buffer = [0; NAME_LEN_MAX];
    let text = text_of_labels(first_question(packet)?.0, &mut buffer);
    let labels = text.as_bytes();
    Some(match name::parse(text, config).map(|it| it.lookup) {
        Ok(Lookup::PreparedQuery(name)) => CostKey::of_prepared_query(name, view),
        Ok(
            Lookup::Service { name, .. } | Lookup::Location { name, .. } | Lookup::Mesh(name, _),
        ) => CostKey::of(labels, name),
        Ok(_) | Err(_) => CostKey::of(labels, "."),
    })
}

/// Resolvers repeat a question after two to five seconds.
const WAIT_MAX: Duration = Duration::from_secs(1);
