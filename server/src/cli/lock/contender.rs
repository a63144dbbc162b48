//! The steps that `lock` and `elect` share: wait for a resource, run a program while it is held, release it.

use std::future::pending;
use std::process::ExitStatus;
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tribune_base::backoff::Backoff;
use tribune_base::duration;
use tribune_client::supervisor::signals::{ENDING, Signals};
use tribune_client::supervisor::{Outcome, ProcessGroup, Terms, input};

use super::resource::{LockError, RETRY, Resource};
use crate::cli::terminal::Failure;
use crate::client::retry::Retry;
use crate::client::session::{Session, Settings};
use crate::client::{ApiClient, Reply};
use crate::program::Program;
use crate::signal;

/// The flags that determine how soon another contender follows a holder that has died.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The lock is lost if the servers get no renewal for this long. At least 1s.
    #[arg(long, requires = "args", default_value = "15s", value_name = "duration", value_parser = duration::parse)]
    ttl: Duration,
    /// How long a lost lock or slot stays unused, so that its command can stop. At most 60s.
    #[arg(long, requires = "args", default_value = "15s", value_name = "duration", value_parser = duration::parse)]
    lock_delay: Duration,
}

/// A process that wants to hold a resource.
pub(crate) struct Contender {
    resource: Resource,
    settings: Settings,
    pub(crate) session: Session,
    signals: Signals,
}

/// Why a program has ended.
#[derive(Debug)]
pub(crate) enum Cause {
    Finished,
    /// This process has received SIGINT or SIGTERM.
    Interrupted,
    /// The resource may have another holder, for this reason.
    Lost(String),
}

impl Contender {
    /// Creates a session with this name.
    pub(crate) async fn new(
        api: &ApiClient,
        resource: Resource,
        name: String,
        timing: Timing,
    ) -> Result<Self, Failure> {
        let Timing { ttl, lock_delay } = timing;
        if ttl < Duration::from_secs(1) {
            return Err(Failure::new("The TTL must be at least 1s"));
        }
        let deletes_keys = matches!(resource, Resource::Semaphore(_));
        let settings = Settings { name, ttl, lock_delay, deletes_keys };
        let mut api = api.clone();
        // A stale answer could show a lock as held that is lost, or the reverse.
        api.shared.retain(|it| it.0 != "stale");
        let session = Session::create(&api, &settings).await.map_err(LockError::from)?;
        let signals = signal::ignore_suspend()
            .and_then(|()| Signals::new([]))
            .map_err(|error| format!("Error handling signals: {error}"))?;
        Ok(Self { resource, settings, session, signals })
    }

    /// Waits for the resource, also through failures of the servers. Returns the fencing token of a lock.
    pub(crate) async fn acquire(
        &mut self,
        wait_max: Option<Duration>,
    ) -> Result<Option<u64>, LockError> {
        let Self { resource, settings, session, signals } = self;
        let deadline = wait_max.map(|it| Instant::now() + it);
        let attempts = async {
            let mut retry = EACH_SECOND;
            loop {
                let result = tokio::select! {
                    biased;
                    _ = session.keep_alive() => None,
                    result = resource.acquire(session, deadline) => Some(result),
                };
                match result {
                    Some(Ok(token)) if session.is_current() => return Ok(token),
                    Some(Err(error)) if !is_transient(&error) => return Err(error),
                    Some(_) | None => _ = retry.fail(&session.api),
                }
                retry.wait().await;
                if !session.renew().await
                    && let Ok(new) = Session::create(&session.api, settings).await
                {
                    *session = new;
                }
            }
        };
        let unanswered = async {
            match deadline {
                Some(deadline) => sleep_until(deadline + ANSWER_MAX).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = signals.next_of(&ENDING) => Err(LockError::GaveUp),
            result = attempts => result,
            () = unanswered => Err(LockError::GaveUp),
        }
    }

    /// Runs a program, and stops it if the resource is lost. That is also assumed if more than `retries_max`
    /// reads in a row fail.
    pub(crate) async fn run(
        &mut self,
        program: &Program,
        has_input: bool,
        token: Option<u64>,
        retries_max: u32,
    ) -> Result<(Cause, ExitStatus), Failure> {
        let Self { resource, settings, session, signals } = self;
        let failed = |error| format!("Error starting handler: {}", program.explain(&error));
        let mut command = program.command();
        command.stdin(input(has_input).map_err(failed)?).env("CONSUL_LOCK_HELD", "true");
        command.envs(token.map(|it| ("TRIBUNE_FENCING_TOKEN", it.to_string())));
        let terms = Terms { has_input, leftover_grace: None };
        let mut group = ProcessGroup::start(command, terms).map_err(failed)?;
        let cause = tokio::select! {
            biased;
            outcome = group.attend(signals) => match outcome.map_err(failed)? {
                Outcome::Ended(status) => return Ok((Cause::Finished, status)),
                Outcome::Interrupted(_) => Cause::Interrupted,
            },
            why = session.keep_alive() => Cause::Lost(why.to_owned()),
            why = monitor(resource, session, retries_max) => Cause::Lost(why),
        };
        // The program must have ended before the lock delay has.
        let delay_ends = async {
            if matches!(cause, Cause::Interrupted) {
                session.keep_alive().await;
            }
            sleep(settings.lock_delay / 2).await;
        };
        let is_lost = matches!(cause, Cause::Lost(_));
        group.begin_stop(
            None,
            if is_lost { GRACE_MAX.min(settings.lock_delay / 2) } else { GRACE_MAX },
        );
        let status = group.stop(delay_ends).await;
        Ok((cause, status.map_err(|error| format!("Error stopping handler: {error}"))?))
    }

    /// Releases the resource if it is held, and ends the session.
    pub(crate) async fn leave(self) -> Result<(), Failure> {
        let requests = async {
            let released = self.resource.release(&self.session).await;
            self.session.destroy().await?;
            released
        };
        let why = match timeout(ANSWER_MAX, requests).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the servers do not answer".to_owned(),
        };
        Err(Failure::new(format!("Lock release failed: {why}")))
    }
}

/// Returns the reason as soon as the session no longer holds the resource.
async fn monitor(resource: &Resource, session: &Session, retries_max: u32) -> String {
    let mut changes = resource.follow(session);
    changes.retry = EACH_SECOND;
    loop {
        let pairs = changes.next().await.and_then(Reply::pairs);
        match pairs.map(|it| resource.is_held(session, &it)) {
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => return "the session no longer holds the key".to_owned(),
            Ok(Err(error)) => return error.to_string(),
            Err(error)
                if session.api.may_recover(&error) && changes.retry.failures() <= retries_max => {}
            Err(error) => return error.to_string(),
        }
    }
}

const fn is_transient(error: &LockError) -> bool {
    matches!(error, LockError::Request(error) if error.is_transient())
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        let prefix =
            if matches!(error, LockError::GaveUp) { "" } else { "Lock acquisition failed: " };
        Self::new(format!("{prefix}{error}"))
    }
}

/// `-monitor-retry` counts attempts that are a second apart.
const EACH_SECOND: Retry = Retry::new(Backoff { first: RETRY, max: RETRY });

/// The longest time between SIGTERM and SIGKILL.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// How long a command that is about to exit waits for the servers.
const ANSWER_MAX: Duration = Duration::from_secs(10);
