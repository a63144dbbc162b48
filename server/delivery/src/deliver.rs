//! Carries the data of the feed to the outputs, and does what [`Progress`] decides.

mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tribune_base::duration;
use tribune_client::{ApiClient, systemd};
use tribune_io::{clock, entropy};

use crate::copy::CopyFile;
use crate::data::{Answer, Data};
use crate::feed::Feed;
use crate::log::Level;
use crate::owed::OwedMark;
use crate::program::Order;
use crate::progress::{Progress, State};
use crate::report::{Outbox, Report};
use crate::settings::{Form, Mode, Settings};
use crate::snapshot::Snapshot;
use crate::source::{Place, Source};
use crate::supervise::Program;
use crate::template::{Environment, Hindrance, Rendering};
use crate::turns::SharedRollout;
use versions::Versions;

/// The ways to the other parts of the process.
pub(crate) struct Links<'a> {
    pub(crate) orders: &'a mpsc::Sender<Order>,
    pub(crate) outbox: &'a watch::Sender<Outbox>,
    /// The report that the cluster has. `None`: there is none yet, or the last write has failed.
    pub(crate) stored: &'a watch::Receiver<Option<Report>>,
    pub(crate) reload: &'a Notify,
    pub(crate) rollout: &'a SharedRollout,
}

impl Links<'_> {
    /// Cancels `work` when the supervisor ends.
    async fn unless_stopped(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.orders.closed() => {}
            () = work => {}
        }
    }
}

pub(crate) enum Ending {
    Reload,
    /// The supervisor has ended.
    Stopped,
    /// `-once` has delivered.
    Done {
        has_program: bool,
    },
    Failed(String),
}

pub(crate) struct Delivery {
    settings: Settings,
    api: ApiClient,
    feed: Feed,
    progress: Progress,
    /// The last rendering of each output.
    rendered: Vec<Rendered>,
    has_new_sources: bool,
    copy_file: Option<CopyFile>,
    /// The last good copy with its age, until the cluster has answered for all sources.
    copy: Option<(Data, Duration)>,
    started: Instant,
    /// The places whose outage is in the log.
    outages: BTreeSet<Place>,
    uses_copy: bool,
    /// Whether systemd was told that all outputs exist.
    is_ready: bool,
    has_program: bool,
    /// The content of each output by its name, as it was last installed.
    installed: BTreeMap<String, Rc<Content>>,
    /// When the rollout has last held back the installs that were due.
    held_at: Option<Instant>,
    versions: Versions,
}

#[derive(Default)]
struct Rendered {
    used: BTreeMap<Source, Option<Answer>>,
    content: Option<Rc<Content>>,
    /// Why the values cannot be rendered.
    error: Option<String>,
    /// The keys whose last values are in the content. The data alone would not give it, and is no good copy.
    deleted: Vec<Source>,
    /// Those that are in the log.
    warnings: Vec<String>,
}

#[derive(PartialEq)]
enum Content {
    File(Vec<u8>),
    Variables(Environment),
}

/// How long the start waits for the cluster before it takes the last good copy.
const COPY_AFTER: Duration = Duration::from_secs(3);

impl Delivery {
    pub(crate) fn new(settings: Settings, api: ApiClient) -> Self {
        let names: Vec<_> = settings.outputs.iter().map(|it| it.name.as_str()).collect();
        let copy_file = settings.cache_dir.as_ref().map(|it| CopyFile::new(it, &names.join("\n")));
        let copy =
            copy_file.as_ref().and_then(|it| it.load().map_err(|it| Level::Warn.log(it)).ok()?);
        let mut progress = Progress::new(settings.outputs.iter().map(|it| (it.wait, it.command)));
        let owed = marks(&settings).filter(|it| it.1.is_set());
        owed.for_each(|it| progress.owe(it.0, Instant::now()));
        Self {
            feed: Feed::new(
                api.clone(),
                settings.feed.clone(),
                copy.as_ref().map(|it| it.0.clone()).unwrap_or_default(),
            ),
            progress,
            rendered: settings.outputs.iter().map(|_| Rendered::default()).collect(),
            has_new_sources: false,
            started: Instant::now(),
            outages: BTreeSet::new(),
            uses_copy: false,
            is_ready: false,
            has_program: false,
            installed: BTreeMap::new(),
            held_at: None,
            versions: Versions::new(copy.as_ref().map(|it| Snapshot::of_copy(&it.0))),
            settings,
            api,
            copy_file,
            copy,
        }
    }

    /// The delivery after a reload.
    pub(crate) fn succeeded_by(self, mut settings: Settings, api: ApiClient) -> Self {
        settings.timeout = settings.timeout.filter(|_| !self.progress.has_all());
        let mut next = Self::new(settings, api);
        (next.versions, next.installed, next.has_program) =
            (self.versions, self.installed, self.has_program);
        next.progress.inherit(&self.progress);
        next.feed.inherit(&self.feed);
        for output in &next.settings.outputs {
            let earlier = self.settings.outputs.iter().find(|it| it.name == output.name);
            if let (Form::File(new, _), Some(Form::File(old, _))) =
                (&output.form, earlier.map(|it| &it.form))
            {
                new.inherit(old);
            }
        }
        next
    }

    pub(crate) async fn run(&mut self, links: &Links<'_>) -> Ending {
        loop {
            match self.round(links).await {
                Ok(None) => {}
                Ok(Some(ending)) => return ending,
                Err(error) => return Ending::Failed(error),
            }
            let copy_at = (self.copy.is_some()).then_some(self.started + COPY_AFTER);
            let times = [copy_at.filter(|it| Instant::now() < *it), self.give_up_at()];
            let others = [
                self.progress.deadline(self.held_at),
                links.rollout.machine.borrow().deadline(Instant::now()),
            ];
            let deadline = times.into_iter().chain(others).flatten().min();
            tokio::select! {
                biased;
                () = links.orders.closed() => {
                    self.settle(links).await;
                    return Ending::Stopped;
                }
                () = links.rollout.has_news.notified() => {}
                () = links.reload.notified() => return Ending::Reload,
                _ = self.feed.data.changed() => {}
                () = sleep_until(deadline.unwrap_or(self.started)), if deadline.is_some() => {}
            }
        }
    }

    fn give_up_at(&self) -> Option<Instant> {
        Some(self.started + self.settings.timeout.filter(|_| !self.progress.has_all())?)
    }

    async fn round(&mut self, links: &Links<'_>) -> Result<Option<Ending>, String> {
        links.rollout.change(|it| it.handle_timeout(Instant::now()));
        self.promote(links).await;
        let live = self.feed.data.borrow_and_update().clone();
        self.log_outages(&live);
        let mut data = self.with_copy(&live);
        let uses_good = self.select(&mut data, links);
        (0..self.rendered.len()).try_for_each(|n| self.render(n, &data))?;
        if std::mem::take(&mut self.has_new_sources) {
            // A change of the rejected keys ends their rejection.
            let rejected = self.versions.newest.sources.iter().take_while(|_| uses_good);
            self.feed.want(&mut self.rendered.iter().flat_map(|it| it.used.keys()).chain(rejected));
        }
        if self.copy.is_some() && self.sources().all(|it| live.answer(it).is_some()) {
            self.copy = None;
        }
        let now = Instant::now();
        for overdue in self.progress.take_overdue(now) {
            Level::Warn.log(overdue);
            self.log_hint(None);
        }
        self.held_at = (!self.admit(&data, now, links)).then_some(now);
        if self.held_at.is_none() {
            links.unless_stopped(self.announce(now, links)).await;
            links.unless_stopped(self.install(now)).await;
        }
        self.run_commands().await;
        if !self.falls_back(links) && !self.settings.replaces_process() {
            links.unless_stopped(self.launch(links)).await;
        }
        self.conclude(links);
        self.settle(links).await;
        if links.orders.is_closed() {
            Ok(Some(Ending::Stopped))
        } else {
            self.ending(self.progress.state(), &data)
        }
    }

    fn sources(&self) -> impl Iterator<Item = &Source> {
        self.rendered.iter().flat_map(|it| it.used.keys())
    }

    /// The process keeps trying, so the hint for an error cannot wait for its end.
    fn log_hint(&self, error: Option<&str>) {
        if let Some(hint) = self.api.hints().take_for_failure(error) {
            Level::Warn.log(format!("Hint: {hint}"));
        }
    }

    fn log_outages(&mut self, live: &Data) {
        for (place, part) in &live.0 {
            match &part.outage {
                Some(outage) if self.outages.insert(place.clone()) => {
                    Level::Warn.log(format!("no answer, trying again: {}", outage.error));
                    self.log_hint(Some(&outage.error));
                }
                None if self.outages.remove(place) => Level::Warn.log("the agent answers again"),
                _ => {}
            }
        }
    }

    /// Takes from the copy each place that does not answer. A refusal is an answer.
    fn with_copy(&mut self, live: &Data) -> Data {
        let (mut data, used_copy) = (live.clone(), std::mem::take(&mut self.uses_copy));
        let Some((copy, age)) = &self.copy else { return data };
        for (place, part) in &copy.0 {
            let is_down = match live.0.get(place) {
                Some(live) => live.outage.is_some() && live.refusals.is_empty(),
                None => COPY_AFTER <= self.started.elapsed(),
            };
            if is_down {
                data.0.insert(place.clone(), Arc::clone(part));
                self.uses_copy = true;
            }
        }
        if self.uses_copy && !used_copy {
            let age = duration::format(*age);
            Level::Warn.log(format!("using the last good copy, which was written {age} ago"));
        }
        data
    }

    /// Renders an output, unless its sources are as before. An error ends the process.
    fn render(&mut self, n: usize, data: &Data) -> Result<(), String> {
        let (output, last) = (&self.settings.outputs[n], &mut self.rendered[n]);
        if last.content.is_some() && last.used.iter().all(|it| data.answer(it.0) == it.1.as_ref()) {
            return Ok(());
        }
        let (result, used, warnings) = match &output.form {
            Form::File(template, _) => {
                let Rendering { result, used } = template.render(data, clock::wall());
                last.deleted = template.deleted_keys();
                (result.map(Content::File), used, template.warnings())
            }
            Form::Variables(variables) => {
                let Rendering { result, used } = variables.render(data);
                (result.map(Content::Variables), used, variables.warnings(data))
            }
        };
        let (name, before) = (&output.name, last.content.take());
        for warning in warnings.iter().filter(|it| !last.warnings.contains(it)) {
            Level::Warn.log(format!("{name}: {warning}"));
        }
        (last.warnings, last.error) = (warnings, None);
        self.has_new_sources |= !used.keys().eq(last.used.keys());
        last.used = used;
        let error = match result {
            Ok(content) => {
                if before.as_deref() != Some(&content) {
                    self.progress.on_content(n, Instant::now());
                }
                last.content = Some(content.into());
                return Ok(());
            }
            Err(Hindrance::Error(error)) if output.is_error_fatal => {
                return Err(format!("{name}: {error}"));
            }
            Err(Hindrance::Error(error)) => {
                let is_forbidden = last.used.values().flatten().any(|it| it.hides_list);
                last.error = (!is_forbidden).then(|| format!("{name}: {error}"));
                error
            }
            Err(Hindrance::Missing(sources)) => {
                let refusal = |it| Some(format!("cannot read {it}: {}", data.refusal(it)?));
                let Some(error) = sources.iter().find_map(refusal) else {
                    let is_reading =
                        |it: &Source| data.answer(it).is_none() && data.outage(&it.place).is_none();
                    let what = format!("{name} waits for {}", enumerate(&sources));
                    self.progress.on_missing(
                        n,
                        what,
                        sources.iter().any(is_reading),
                        Instant::now(),
                    );
                    return Ok(());
                };
                error
            }
        };
        let error = format!("{name}: {error}");
        if self.progress.on_error(n, &error) {
            self.log_failure(&error);
        }
        Ok(())
    }

    /// With `-once`, the error is in the last line of the log.
    fn log_failure(&self, error: &str) {
        if self.settings.mode != Mode::Once {
            Level::Error.log(error);
        }
        self.log_hint(Some(error));
    }

    async fn install(&mut self, now: Instant) {
        for n in self.progress.installs(now) {
            let output = &self.settings.outputs[n];
            let result = match (&output.form, self.rendered[n].content.as_deref()) {
                (Form::File(_, destination), Some(Content::File(bytes)))
                    if self.settings.is_dry =>
                {
                    let path = &destination.path;
                    if !(path.is_file() && fs::read(path).is_ok_and(|it| it == *bytes)) {
                        print(&path.display().to_string(), bytes);
                    }
                    Ok(false)
                }
                (Form::File(_, destination), Some(Content::File(bytes))) => {
                    destination.install(bytes).await.map_err(|it| format!("{}: {it}", output.name))
                }
                (_, Some(Content::Variables(_))) => Ok(false),
                _ => unreachable!("an output is due only with content"),
            };
            match &result {
                Ok(true) => Level::Info.log(format!("{} is installed", output.name)),
                Ok(false) => {}
                Err(error) => self.log_failure(error),
            }
            if let (Ok(_), Some(content)) = (&result, &self.rendered[n].content) {
                self.installed.insert(output.name.clone(), Rc::clone(content));
            }
            self.progress.on_installed(n, result, Instant::now());
        }
    }

    async fn run_commands(&mut self) {
        for n in self.progress.commands(Instant::now()) {
            let result = self.settings.commands[n].run().await;
            let result = result.map_err(|it| format!("the command has failed: {it}"));
            match &result {
                Ok(()) => marks(&self.settings).filter(|it| it.0 == n).for_each(|it| it.1.clear()),
                Err(error) => self.log_failure(error),
            }
            self.progress.on_ran(n, result, Instant::now());
        }
    }

    /// The program, with the variables that are installed.
    fn program(&self) -> Option<Program> {
        match self
            .settings
            .outputs
            .first()
            .and_then(|it| self.installed.get(&it.name))
            .map(Rc::as_ref)
        {
            Some(Content::Variables(variables)) => self.settings.program(variables),
            Some(Content::File(_)) | None => self.settings.program(&Environment::new()),
        }
    }

    async fn launch(&mut self, links: &Links<'_>) {
        let Some(has_changes) = self.progress.take_changes() else { return };
        if let Some(program) = self.program().filter(|_| !self.settings.is_dry) {
            self.order(program, has_changes, links).await;
        }
        if !std::mem::replace(&mut self.is_ready, true) {
            systemd::ready().unwrap_or_else(|it| Level::Warn.log(it));
        }
    }

    /// Tells the supervisor what has to run. It compares that with what does.
    async fn order(&mut self, program: Program, has_changes: bool, links: &Links<'_>) {
        if std::mem::replace(&mut self.has_program, true)
            && !program.splay.is_zero()
            && !self.versions.uses_good
        {
            let pause = entropy::draw().unwrap_or_default() % program.splay.as_nanos();
            sleep(Duration::from_nanos(pause as u64)).await;
        }
        let (done, is_done) = oneshot::channel();
        _ = links.orders.send(Order::Run { program: program.into(), has_changes, done }).await;
        _ = is_done.await;
    }

    fn ending(&self, state: State, data: &Data) -> Result<Option<Ending>, String> {
        let outages = data.0.values().filter_map(|it| it.outage.as_ref());
        let outage = outages.max_by_key(|it| it.attempts);
        if self.give_up_at().is_some_and(|it| it <= Instant::now()) {
            let mut reasons = self.progress.missing();
            reasons.extend(if let State::Failed(error) = &state { Some(&**error) } else { None });
            reasons.extend(outage.map(|it| it.error.as_str()));
            return Err(format!("the time is up: {}", reasons.join("; ")));
        }
        if self.settings.mode != Mode::Once {
            return Ok(None);
        }
        match (state, outage) {
            (State::Failed(error), _) => Err(error),
            (State::Applied, _) => match self.program() {
                Some(it) if self.settings.replaces_process() => {
                    Err(it.command.explain(&it.command.prepare(None).exec()))
                }
                _ => Ok(Some(Ending::Done { has_program: self.has_program })),
            },
            (_, Some(outage)) if self.settings.attempts.is_some_and(|it| it <= outage.attempts) => {
                Err(format!("giving up: {}", outage.error))
            }
            _ => Ok(None),
        }
    }
}

/// The marks of the files, each with the position of its command.
fn marks(settings: &Settings) -> impl Iterator<Item = (usize, &OwedMark)> {
    settings.outputs.iter().filter_map(|output| match &output.form {
        Form::File(_, destination) => output.command.zip(destination.owed.as_ref()),
        Form::Variables(_) => None,
    })
}

/// Names the first ten.
fn enumerate(sources: &[Source]) -> String {
    let mut names: Vec<_> = sources.iter().take(10).map(Source::to_string).collect();
    names.extend((names.len() < sources.len()).then(|| format!("{} more", sources.len() - 10)));
    names.join(", ")
}

/// The output of `-dry`.
fn print(path: &str, content: &[u8]) {
    let mut bytes = [format!("> {path}\n").as_bytes(), content].concat();
    if io::stdout().is_terminal() {
        bytes = tribune_client::text::inert(&String::from_utf8_lossy(&bytes)).into_bytes();
    }
    _ = io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush());
}
