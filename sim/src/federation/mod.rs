//! Three datacenters whose primary moves, while clients write global rows.
//!
//! ```text
//!   seed ──> [ Plan ] ──> operator, faults, clients ──HTTP──> [ World ]
//!                                    │
//!                                    `──> [ History ] ──> the invariants FD-1 to FD-15 of sim/README.md
//! ```
//!
//! The same model runs in two worlds: the agents without their shells that the accidents use, and the production driver
//! under turmoil. Its tasks are futures, which are polled once after each step of the world.
//!
//! | module | part |
//! | --- | --- |
//! | `plan` | what a seed decides |
//! | `site` | requests, time and faults, as the tasks use them |
//! | `row` | the requests that read and write keys and tokens |
//! | `clients` | the writers, and the user of revoked tokens |
//! | `operator` | promotions, drains, backups and faults |
//! | `retirement` | a datacenter that is retired for a while |
//! | `ending` | the agreement after the faults, and the lost changes |
//! | `history` | all writes and reads, and the invariants about them |

mod clients;
mod ending;
mod history;
mod operator;
mod plan;
mod retirement;
mod row;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use tokio::sync::oneshot;
use tribune_api::http::OwnedRequest;
use tribune_base::bug::Bug;
use tribune_base::time::Duration;
use tribune_state::Snapshot;

use self::plan::Operation;
pub(crate) use self::plan::{DATACENTERS, Plan};
use self::site::Site;
use crate::accidents::federation::Datacenters;
use crate::oracle::Violation;
use crate::swarm::each_seed;
use crate::time::SimTime;
use crate::turmoil::client::Answer;
use crate::world::catch_panic;

/// The servers of a [`Plan`], and the network between them. All run at first.
pub(crate) trait World {
    fn now(&self) -> SimTime;

    /// Lets a few milliseconds pass.
    fn step(&mut self);

    /// Sends a request to a server. The connection ends when one side of `reply` is dropped.
    fn send(&mut self, server: usize, request: OwnedRequest, reply: oneshot::Sender<Answer>);

    /// Crashes these servers, starts the others, and cuts exactly the links from the first server of a pair to the second.
    fn set_faults(&mut self, stopped: &BTreeSet<usize>, cut: &BTreeSet<(usize, usize)>);

    /// The state of a running server, for a backup or an invariant. An archive would need a thread.
    fn state(&self, server: usize) -> Option<Snapshot>;

    /// Adds a line to the trace.
    fn note(&mut self, text: &dyn Fn() -> String);

    /// Takes the trace.
    fn take_lines(&mut self) -> Vec<String>;
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The first violation, if there was one.
    pub violation: Option<Violation>,
    /// How often each kind of operation has succeeded.
    pub counts: BTreeMap<&'static str, u64>,
    /// The trace.
    pub lines: Vec<String>,
    /// Simulated time.
    pub elapsed: Duration,
}

/// The results of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// The failed seeds, in order.
    pub failures: BTreeMap<u64, Violation>,
    /// How often each kind of operation has succeeded.
    pub counts: BTreeMap<&'static str, u64>,
}

/// Runs a seed with agents without their shells. `keep` says whether to keep the lines.
pub fn run(seed: u64, keep: bool) -> Outcome {
    let plan = Plan::new(seed);
    run_in(Box::new(Datacenters::start(&plan, keep)), plan)
}

/// Whether the plan of a seed is likely to show a bug. A search skips the others.
pub fn may_show(bug: Bug, seed: u64) -> bool {
    let plan = Plan::new(seed);
    match bug.id() {
        "F01" | "F17" => plan.is_calm(),
        "F16" => !plan.is_calm(),
        "F18" => plan.operations.contains(&Operation::Split),
        "F19" => plan.operations.contains(&Operation::Retire),
        _ => true,
    }
}

/// Runs seeds as [`run`] does.
pub fn swarm(seeds: Range<u64>, threads: usize) -> Summary {
    let mut summary = Summary::default();
    let record = |seed, outcome: Outcome| {
        summary.failures.extend(outcome.violation.map(|it| (seed, it)));
        for (kind, count) in outcome.counts {
            *summary.counts.entry(kind).or_default() += count;
        }
        false
    };
    each_seed((seeds.start, seeds.end - seeds.start), threads, |it| run(it, false), record);
    summary
}

/// Runs a plan in a world. A panic is a violation too.
pub(crate) fn run_in(world: Box<dyn World>, plan: Plan) -> Outcome {
    let site = Site::new(world, plan);
    let result = catch_panic(|| {
        let (mut task, mut context) = (pin!(play(&site)), Context::from_waker(Waker::noop()));
        loop {
            if let Poll::Ready(result) = task.as_mut().poll(&mut context) {
                return result;
            }
            site.step();
        }
    });
    let violation = result.map_or_else(
        |(location, text)| Some(site.violation(&format!("panic {location}"), text)),
        Result::err,
    );
    site.finish(violation)
}

async fn play(site: &Site) -> Checked {
    site.note(|| format!("{:?}", site.plan));
    ending::await_start(site).await?;
    let mut tasks: Vec<Task<'_>> = vec![
        Box::pin(operator::operate(site)),
        Box::pin(operator::disturb(site)),
        Box::pin(clients::bootstrap(site)),
        Box::pin(clients::write_large_key(site)),
    ];
    for datacenter in 0..DATACENTERS.len() {
        for _ in 0..2 {
            tasks.push(Box::pin(clients::write_keys(site, datacenter)));
        }
        tasks.push(Box::pin(clients::write_tokens(site, datacenter)));
        tasks.push(Box::pin(clients::use_revoked_tokens(site, datacenter)));
    }
    join(tasks).await?;
    ending::finish(site).await
}

/// Runs tasks until all have ended, or one has found a violation.
async fn join(mut tasks: Vec<Task<'_>>) -> Checked {
    std::future::poll_fn(|context| {
        let mut at = 0;
        while let Some(task) = tasks.get_mut(at) {
            match task.as_mut().poll(context) {
                Poll::Ready(Ok(())) => drop(tasks.remove(at)),
                Poll::Ready(Err(violation)) => return Poll::Ready(Err(violation)),
                Poll::Pending => at += 1,
            }
        }
        if tasks.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await
}

/// The result of a step that checks an invariant.
type Checked<T = ()> = Result<T, Violation>;

type Task<'a> = Pin<Box<dyn Future<Output = Checked> + 'a>>;
