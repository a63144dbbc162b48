//! The [formats](tribune_state::format) that a server announces, and the operator's cap on them.

use std::mem;

use tribune_gossip::Member;
use tribune_raft::{self as raft, Payload};
use tribune_state::{Format, Store};

use crate::contract::event::FormatEvent;

/// The formats of one agent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Formats {
    /// The newest format that this agent announces. [`Self::follow`] raises it to `data`.
    max: Format,
    /// The newest format in the state, or in the log at the start.
    data: Format,
    has_reported_low_cap: bool,
}

impl Formats {
    /// The formats of an agent that starts with this data.
    pub(crate) fn new(
        cap: Format,
        store: &Store,
        log: &raft::Restored,
    ) -> (Self, Option<FormatEvent>) {
        let logged = log.entries.iter().filter_map(|it| match &it.payload {
            Payload::Command(bytes) => Format::of_entry(bytes),
            Payload::Empty | Payload::Configuration(_) => None,
        });
        let data = logged.fold(store.view().format(), Format::max);
        let max = cap.clamp(Format::FIRST, Format::NEWEST);
        let mut this = Self { max, data, has_reported_low_cap: false };
        let event = this.follow(data);
        (this, event)
    }

    pub(crate) const fn max(self) -> Format {
        self.max
    }

    /// The member tags of a server.
    pub(crate) const fn tags(self) -> [(&'static str, Format); 2] {
        [("format", self.max), (DATA_TAG, self.data)]
    }

    /// The state has this format now.
    pub(crate) fn follow(&mut self, format: Format) -> Option<FormatEvent> {
        let before = *self;
        (self.max, self.data) = (self.max.max(format), self.data.max(format));
        if before.max < format {
            return Some(FormatEvent::CapIgnored(format));
        }
        (before.data < format).then_some(FormatEvent::Raised(format))
    }

    /// This server has no log yet, and has found another server.
    pub(crate) fn on_server(&mut self, server: &Member) -> Option<FormatEvent> {
        let format = Format(server.tags.get(DATA_TAG)?.parse().ok()?);
        let is_low = self.max < format && format.is_supported();
        (is_low && !mem::replace(&mut self.has_reported_low_cap, true))
            .then_some(FormatEvent::CapTooLow(format))
    }
}

/// The member tag of a server with the format of its data.
const DATA_TAG: &str = "data_format";

#[test]
fn a_newer_format_is_reported_once_and_overrides_the_cap() {
    let second = Format::SECOND;
    for (cap, event) in [(1, FormatEvent::CapIgnored(second)), (2, FormatEvent::Raised(second))] {
        let (mut it, _) = Formats::new(Format(cap), &Store::default(), &raft::Restored::default());
        assert_eq!([1, 2, 2].map(|format| it.follow(Format(format))), [None, Some(event), None]);
        assert_eq!(it.tags().map(|it| it.1), [second; 2]);
    }
}
