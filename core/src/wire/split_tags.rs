//! What a server announces about the recoveries of its cluster. `server/split.rs` has the rules.

use std::fmt;
use std::str::FromStr;

use tribune_base::id::{ClusterId, Index, LogId, Term};
use tribune_base::time::WallTime;

/// The recovery that has begun a generation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Recovery {
    /// When its first survivor has begun it.
    pub(crate) began: WallTime,
    /// The end of the most complete log among the survivors.
    pub(crate) last: LogId,
}

/// What one side of a split cluster does about another one. A stance only ever rises, in this order.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Stance {
    /// It refuses writes, because the other side may have replaced it.
    Waits,
    /// It accepts writes, because the recovery of the other side was needless.
    GoesOn,
    /// It refuses writes, because the other side goes on.
    Yields,
    /// It accepts writes, because an operator has abandoned the other side.
    Remains,
}

/// The stances of one side, by the cluster ids of the others.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Stances([Option<(ClusterId, Stance)>; SIDES_MAX]);

impl Recovery {
    /// The same recovery, as two of its servers know it together.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self { began: self.began.min(other.began), last: self.last.max(other.last) }
    }
}

impl Stance {
    const ALL: [Self; 4] = [Self::Waits, Self::GoesOn, Self::Yields, Self::Remains];

    pub(crate) const fn refuses_writes(self) -> bool {
        matches!(self, Self::Waits | Self::Yields)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Waits => "waits",
            Self::GoesOn => "goes-on",
            Self::Yields => "yields",
            Self::Remains => "remains",
        }
    }
}

impl Stances {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ClusterId, Stance)> {
        self.0.iter().flatten().copied()
    }

    pub(crate) fn get(&self, other: ClusterId) -> Option<Stance> {
        self.iter().find(|it| it.0 == other).map(|it| it.1)
    }

    pub(crate) fn refuse_writes(&self) -> bool {
        self.iter().any(|it| it.1.refuses_writes())
    }

    /// Takes this stance, unless it has a higher one. Without room, a refusal replaces one that is none.
    pub(crate) fn raise(&mut self, other: ClusterId, stance: Stance) {
        let own = self.0.iter().position(|it| it.is_none_or(|it| it.0 == other));
        let settled = self.0.iter().position(|it| it.is_some_and(|it| !it.1.refuses_writes()));
        if let Some(at) = own.or_else(|| settled.filter(|_| stance.refuses_writes())) {
            self.0[at] = Some((other, self.get(other).map_or(stance, |it| it.max(stance))));
        }
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.began.0, self.last.term.0, self.last.index.0)
    }
}

impl FromStr for Recovery {
    type Err = Damaged;

    fn from_str(text: &str) -> Result<Self, Damaged> {
        let [began, term, index] = words(text)?;
        let last = LogId::new(Term(parse(term)?), Index(parse(index)?));
        Ok(Self { began: WallTime(parse(began)?), last })
    }
}

impl fmt::Display for Stances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<_> = self.iter().map(|(id, it)| format!("{id}:{}", it.name())).collect();
        f.write_str(&all.join(" "))
    }
}

impl FromStr for Stances {
    type Err = Damaged;

    fn from_str(text: &str) -> Result<Self, Damaged> {
        let mut all = Self::default();
        for word in text.split_whitespace() {
            let (other, name) = word.split_once(':').ok_or(Damaged)?;
            let stance = Stance::ALL.into_iter().find(|it| it.name() == name).ok_or(Damaged)?;
            all.raise(parse(other)?, stance);
        }
        Ok(all)
    }
}

pub(crate) const RECOVERY_TAG: &str = "recovery";
pub(crate) const STANCES_TAG: &str = "stances";

/// Enough for a separate recovery of each server. The tags of a member have to fit into a packet.
const SIDES_MAX: usize = 8;

/// A line is no value of its file.
#[derive(Debug)]
pub(crate) struct Damaged;

/// The value of a word.
pub(crate) fn parse<T: FromStr>(word: &str) -> Result<T, Damaged> {
    word.parse().map_err(|_| Damaged)
}

/// The `N` words of a line.
pub(crate) fn words<const N: usize>(line: &str) -> Result<[&str; N], Damaged> {
    line.split_whitespace().collect::<Vec<_>>().try_into().map_err(|_| Damaged)
}

#[test]
fn a_stance_only_rises_and_a_refusal_finds_room() {
    let mut stances = Stances::default();
    for other in (1..=9).map(ClusterId) {
        stances.raise(other, Stance::Remains);
    }
    stances.raise(ClusterId(2), Stance::Yields);
    assert_eq!((stances.iter().count(), stances.refuse_writes()), (SIDES_MAX, false));
    stances.raise(ClusterId(10), Stance::Waits);
    assert!(stances.refuse_writes());
    assert_eq!(stances.to_string().parse().ok(), Some(stances));
    stances.raise(ClusterId(10), Stance::GoesOn);
    assert_eq!(
        (stances.get(ClusterId(10)), stances.refuse_writes()),
        (Some(Stance::GoesOn), false)
    );
}
