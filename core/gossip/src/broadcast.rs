//! The queue of messages that spread by gossip (SWIM, section 4.1). Messages that were sent least often
//! go first, a newer message replaces the older one about the same subject, and each is sent a limited
//! number of times.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::hash::fnv1a;

/// What a message is about. A newer message about the same subject replaces the older one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Subject {
    /// The state of a member, identified by the hash of its name.
    Member(u64),
    /// Whether a member intends to stay or to leave, identified by the hash of its name.
    Intent(u64),
    /// A unique number, for messages that are never replaced.
    Other(u64),
}

#[derive(Debug)]
struct Broadcast {
    subject: Subject,
    message: Bytes,
}

/// The order of the queue: the number of transmissions, then the newest message first.
type Priority = (u32, Reverse<u64>);

/// The queue of messages.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    queue: BTreeMap<Priority, Broadcast>,
    priorities: BTreeMap<Subject, Priority>,
    serial: u64,
}

impl Subject {
    pub(crate) fn member(name: &str) -> Self {
        Self::Member(fnv1a(name.as_bytes()))
    }

    pub(crate) fn intent(name: &str) -> Self {
        Self::Intent(fnv1a(name.as_bytes()))
    }
}

impl Broadcasts {
    /// Adds a message, and removes the one about the same subject. Beyond `len_max`, the message that
    /// was sent most often is dropped.
    pub(crate) fn push(&mut self, subject: Option<Subject>, message: Bytes, len_max: usize) {
        self.serial += 1;
        let subject = subject.unwrap_or(Subject::Other(self.serial));
        let priority = (0, Reverse(self.serial));
        if let Some(before) = self.priorities.insert(subject, priority) {
            self.queue.remove(&before);
        }
        self.queue.insert(priority, Broadcast { subject, message });
        while len_max.max(1) < self.queue.len() {
            let (_, dropped) = self.queue.pop_last().expect("the queue is longer than its limit");
            self.priorities.remove(&dropped.subject);
        }
    }

    /// Appends messages to a packet of at most `budget` bytes. A message leaves the queue after
    /// `transmits_max` transmissions.
    pub(crate) fn fill(&mut self, packet: &mut Vec<u8>, budget: usize, transmits_max: u32) {
        let (mut sent, mut skipped) = (Vec::new(), 0);
        let mut from = (0, Reverse(u64::MAX));
        while skipped < SKIPPED_MAX && packet.len() + MESSAGE_LEN_MIN < budget {
            let Some((priority, it)) = self.queue.range(from..).next() else { break };
            let priority = *priority;
            // The next place: newer messages precede older ones.
            from = (priority.0, Reverse(priority.1.0 - 1));
            if budget < packet.len() + it.message.len() {
                skipped += 1;
                continue;
            }
            let it = self.queue.remove(&priority).expect("the range above contains it");
            packet.extend_from_slice(&it.message);
            sent.push((priority, it));
        }
        for ((transmits, serial), it) in sent {
            let limit = if bug!(G08) { 1 } else { transmits_max };
            if transmits + 1 < limit {
                let priority = (transmits + 1, serial);
                self.priorities.insert(it.subject, priority);
                self.queue.insert(priority, it);
            } else {
                self.priorities.remove(&it.subject);
            }
        }
        debug_assert_eq!(self.queue.len(), self.priorities.len());
    }

    /// Whether the queue has a message about `subject`.
    pub(crate) fn contains(&self, subject: Subject) -> bool {
        self.priorities.contains_key(&subject)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }
}

/// How many messages that do not fit are skipped in the search for one that does.
const SKIPPED_MAX: u32 = 16;
/// No message is shorter than this.
const MESSAGE_LEN_MIN: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    /// A message that consists of one repeated byte.
    fn message(byte: u8, len: usize) -> Bytes {
        vec![byte; len].into()
    }

    /// The repeated bytes of the messages in the next packet of this size.
    fn packet(broadcasts: &mut Broadcasts, budget: usize) -> Vec<u8> {
        let mut packet = Vec::new();
        broadcasts.fill(&mut packet, budget, 3);
        assert!(packet.len() <= budget);
        packet.dedup();
        packet
    }

    #[test]
    fn the_least_sent_and_then_the_newest_message_goes_first() {
        let mut broadcasts = Broadcasts::default();
        for tag in [3, 4, 5] {
            broadcasts.push(None, message(tag, 40), 10);
        }
        assert_eq!(packet(&mut broadcasts, 90), [5, 4]);
        assert_eq!(packet(&mut broadcasts, 90), [3, 5]);
        assert_eq!(packet(&mut broadcasts, 90), [4, 3], "each was sent once");
        assert_eq!(packet(&mut broadcasts, 200), [5, 4, 3]);
        assert!(broadcasts.is_empty(), "each was sent three times");
    }

    #[test]
    fn a_newer_message_replaces_the_older_one_about_its_subject() {
        let mut broadcasts = Broadcasts::default();
        let subject = Some(Subject::member("x"));
        broadcasts.push(subject, message(8, 4), 10);
        packet(&mut broadcasts, 100);
        broadcasts.push(subject, message(9, 4), 10);
        for _ in 0..3 {
            assert_eq!(packet(&mut broadcasts, 100), [9], "its transmissions start from zero");
        }
        assert!(packet(&mut broadcasts, 100).is_empty());
    }

    #[test]
    fn a_message_that_does_not_fit_is_skipped() {
        let mut broadcasts = Broadcasts::default();
        broadcasts.push(None, message(3, 10), 10);
        broadcasts.push(None, message(4, 200), 10);
        assert_eq!(packet(&mut broadcasts, 100), [3]);
        assert_eq!(packet(&mut broadcasts, 300), [4, 3]);
    }

    #[test]
    fn a_full_queue_drops_the_message_sent_most_often() {
        let mut broadcasts = Broadcasts::default();
        broadcasts.push(None, message(3, 4), 2);
        packet(&mut broadcasts, 100);
        broadcasts.push(None, message(4, 4), 2);
        broadcasts.push(None, message(5, 4), 2);
        assert_eq!(packet(&mut broadcasts, 100), [5, 4]);
        assert_eq!(broadcasts.len(), 2);
    }
}
