//! The limits on the work of one request.
//!
//! They apply when an agent admits a request. An entry that is in the log has the same effect under all limits.

mod fields;

use minicbor::Encode;
use minicbor::encode::Write;

use crate::catalog::{self, Copies};
use crate::entry::Entry;
use crate::store::Store;
use crate::table::{Command, Snapshot};
use crate::txn;

/// The limits that have a setting.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// The values in a JSON body, the fields of a form, or the parameters of a URL.
    pub values: Limit,
    /// The length of a name, an id or an address.
    pub name: Limit,
    /// The data that is stored several times, such as the tags of a service in each of its checks.
    pub copies: Limit,
    /// The length of an answer that can contain a row several times.
    pub answer: Limit,
    /// The work to select the rows of an answer.
    pub steps: Limit,
}

/// The greatest permitted amount of something.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limit {
    /// The amount.
    pub max: usize,
    unit: &'static str,
    setting: Option<&'static str>,
}

/// A request exceeds a limit. Nothing changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "{subject}: more than {} {}. {} sets the limit",
    limit.max,
    limit.unit,
    limit.setting.unwrap_or("This release, and no configuration,")
)]
pub struct Exceeded {
    subject: &'static str,
    limit: Limit,
}

impl Default for Limits {
    fn default() -> Self {
        let limit = |max, unit, setting| Limit { max, unit, setting: Some(setting) };
        Self {
            values: limit(50_000, "values", "limits.request_max_values"),
            name: limit(1 << 10, "bytes", "limits.name_max_size"),
            copies: limit(4 << 20, "bytes", "limits.copies_max_size"),
            answer: limit(48 << 20, "bytes", "limits.answer_max_size"),
            steps: limit(250_000_000, "steps", "limits.filter_max_steps"),
        }
    }
}

impl Limits {
    /// Each limit with the key of its setting.
    pub fn settings(&mut self) -> impl Iterator<Item = (&'static str, &mut usize)> {
        let Self { values, name, copies, answer, steps } = self;
        let all = [values, name, copies, answer, steps].into_iter();
        all.filter_map(|it| Some((it.setting?, &mut it.max)))
    }

    /// Twice these limits, for a request that another agent has admitted with another state.
    #[must_use]
    pub fn doubled(mut self) -> Self {
        self.settings().for_each(|(_, max)| *max = max.saturating_mul(2));
        self
    }

    /// Checks the lengths of names, ids and addresses.
    ///
    /// # Errors
    ///
    /// One is too long.
    pub fn check_names(&self, names: impl IntoIterator<Item: AsRef<str>>) -> Result<(), Exceeded> {
        names
            .into_iter()
            .try_for_each(|it| self.name.check("A name, id or address", it.as_ref().len()))
    }

    /// Checks a service with `checks` checks, each of which repeats `len` bytes. See [`catalog::copied_len`].
    ///
    /// # Errors
    ///
    /// The copies are too large.
    pub fn check_copies(&self, checks: usize, len: usize) -> Result<(), Exceeded> {
        let subject = "The checks of a service, each with a copy of its name and tags";
        self.copies.check(subject, checks.saturating_mul(len))
    }

    /// Checks a node with these numbers of services and of own checks, which the health of each service lists.
    ///
    /// # Errors
    ///
    /// These lists are too large.
    pub fn check_node(&self, services: usize, checks: usize) -> Result<(), Exceeded> {
        let subject = "The services of a node, each with 8 bytes for each check of the node";
        self.copies.check(subject, services.saturating_mul(checks).saturating_mul(8))
    }
}

impl Limit {
    /// A limit without a setting.
    pub const fn fixed(max: usize, unit: &'static str) -> Self {
        Self { max, unit, setting: None }
    }

    /// A limit that follows the memory of the agent.
    pub const fn of_memory(max: usize) -> Self {
        Self { max, unit: "bytes", setting: Some("The memory that the agent may use") }
    }

    /// Checks the `amount` of `subject`.
    ///
    /// # Errors
    ///
    /// The amount is greater than the limit.
    pub const fn check(self, subject: &'static str, amount: usize) -> Result<(), Exceeded> {
        if amount <= self.max { Ok(()) } else { Err(Exceeded { subject, limit: self }) }
    }
}

impl Snapshot {
    /// Checks what an entry would cost in this state. The caller has the permissions for it.
    ///
    /// # Errors
    ///
    /// The first limit that the entry exceeds.
    pub fn admit(&self, entry: &Entry, limits: &Limits) -> Result<(), Exceeded> {
        self.admit_commands(&entry.commands, limits)?;
        for command in &entry.commands {
            self.admit_fields(command, limits)?;
        }
        self.try_results(entry, limits).map_or(Ok(()), |it| it.check())
    }

    /// About how long the answer to an entry would be, in bytes. Zero: it is not much longer than the entry.
    pub fn answer_len(&self, entry: &Entry, limits: &Limits) -> usize {
        self.try_results(entry, limits).map_or(0, |it| it.len())
    }

    /// An operation can read what an earlier one has written, so only a trial finds the length of the results.
    fn try_results(&self, entry: &Entry, limits: &Limits) -> Option<txn::Results> {
        let has_long_results =
            |it: &Command| matches!(it, Command::Txn(it) if it.has_long_results());
        entry.commands.iter().any(has_long_results).then(|| {
            let mut trial = Store::from(self.clone());
            trial.execute(trial.index().next(), entry, txn::Results::within(limits.answer)).1
        })
    }

    /// Checks the rows that commands would write to the catalog.
    ///
    /// # Errors
    ///
    /// The first limit that they exceed.
    pub fn admit_commands(&self, commands: &[Command], limits: &Limits) -> Result<(), Exceeded> {
        self.count_copies(commands, limits).map(drop)
    }

    /// About how many bytes of nodes and services the checks that commands write would repeat.
    pub(crate) fn copies_size(&self, commands: &[Command]) -> usize {
        let mut unlimited = Limits::default();
        unlimited.settings().for_each(|(_, max)| *max = usize::MAX);
        self.count_copies(commands, &unlimited).unwrap_or_default()
    }

    fn count_copies(&self, commands: &[Command], limits: &Limits) -> Result<usize, Exceeded> {
        let mut copies = Copies::new(self, limits);
        for command in commands {
            if let Command::Catalog(catalog::Command::Register(it)) = command {
                copies.register(it)?;
            } else if let Command::Txn(txn::Command::Put { row, .. }) = command {
                copies.put(row)?;
            }
        }
        Ok(copies.total)
    }
}

/// An upper bound for the length of bytes as a JSON string.
pub(crate) fn escaped_len(bytes: &[u8]) -> usize {
    let is_plain = |it: &&u8| matches!(it, b' '..0x7f) && !br#""\<>&"#.contains(it);
    6 * bytes.len() - 5 * bytes.iter().filter(is_plain).count()
}

/// The sum of `len` over the parts of the encoding of a value.
pub fn measure(value: &impl Encode<()>, len: fn(&[u8]) -> usize) -> usize {
    let mut sum = 0;
    visit(value, |part| sum += len(part));
    sum
}

/// Passes each part of the encoding of a value to `on_part`.
fn visit(value: &impl Encode<()>, on_part: impl FnMut(&[u8])) {
    struct Parts<F>(F);

    impl<F: FnMut(&[u8])> Write for Parts<F> {
        type Error = !;

        fn write_all(&mut self, bytes: &[u8]) -> Result<(), !> {
            self.0(bytes);
            Ok(())
        }
    }

    minicbor::encode(value, Parts(on_part)).expect("the writer takes all bytes");
}
