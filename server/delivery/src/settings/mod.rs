//! The settings, in the spelling of consul-template and envconsul. Flags are one more file, the last one.

mod block;
mod connection;
mod exec;
mod output;
mod pattern;
mod policy;
mod spelling;
mod variables;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use rustix::process::Signal;
use serde_json::{Map, Value};
use tribune_base::{duration, hcl};
use tribune_client::describe;

use crate::child::Command;
use crate::feed;
use crate::log::Level;
use crate::progress::Wait;
use crate::report::Address;
use crate::rollout::Policy;
use crate::supervise::{OwnSignals, Program};
use crate::template::Environment;
pub use block::boolean;
use block::{Block, Taken};
pub use connection::Connection;
use exec::Inheritance;
pub(crate) use output::Form;
use output::{Output, Templates};
pub(crate) use pattern::matches;

/// What is delivered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Files, by `tribune template`.
    Files,
    /// Variables, by `tribune env`.
    Variables,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    Follow,
    Once,
    ParseOnly,
}

/// The settings of a delivery, with its parsed templates.
#[derive(Debug)]
pub struct Settings {
    /// How to reach the agent.
    pub connection: Connection,
    /// A file that `connection` names.
    _authority: Option<crate::platform::MemoryFile>,
    /// The part of `connection` that other processes get.
    passed: Environment,
    kind: Kind,
    pub(crate) mode: Mode,
    pub(crate) is_dry: bool,
    pub(crate) outputs: Vec<Output>,
    /// The distinct commands of the outputs.
    pub(crate) commands: Vec<Command>,
    program: Option<Program>,
    inheritance: Inheritance,
    environment: Arc<Environment>,
    pub(crate) feed: feed::Options,
    /// The failed reads after which `-once` gives up.
    pub(crate) attempts: Option<u32>,
    /// How long it may take until all outputs exist.
    pub(crate) timeout: Option<Duration>,
    pub(crate) cache_dir: Option<PathBuf>,
    pub(crate) report: Option<Address>,
    pub(crate) policy: Policy,
    pub(crate) pid_file: Option<PathBuf>,
    pub(crate) signals: OwnSignals,
    level: Level,
    notes: Vec<String>,
}

impl Settings {
    /// Reads files, or folders of them, and then `flags`, which has the form of a file.
    ///
    /// # Errors
    ///
    /// The first problem in the settings or in a template.
    pub fn read(kind: Kind, files: &[String], flags: Map<String, Value>) -> Result<Self, String> {
        let mut all = Map::new();
        files.iter().try_for_each(|it| add_file(Path::new(it), &mut all))?;
        // Without files, a reload would change nothing for variables, so the program gets SIGHUP.
        if kind == Kind::Variables && files.is_empty() {
            all.insert("reload_signal".into(), "".into());
        }
        spelling::add(&mut all, flags, "")?;
        Self::from_members(kind, all)
    }

    pub(crate) fn from_members(kind: Kind, all: Map<String, Value>) -> Result<Self, String> {
        let (mut top, mut notes) = (Block::top(all), Vec::new());
        let consul = connection::read(top.block("consul")?, &mut notes)?;
        let passed = consul.passed(kind);
        let environment: Environment = env::vars_os().chain(passed.clone()).collect();
        let mode = match (top.flag("parse_only")?, top.flag("once")?) {
            (Some(true), _) => Mode::ParseOnly,
            (_, Some(true)) => Mode::Once,
            _ => Mode::Follow,
        };
        let mut exec = top.block("exec")?;
        let max_stale = top.duration("max_stale")?.filter(|it| !it.is_zero()).map(duration::format);
        let mut settings = Self {
            connection: consul.connection,
            _authority: consul.authority,
            passed,
            kind,
            mode,
            is_dry: top.flag("dry")?.unwrap_or_default(),
            outputs: Vec::new(),
            commands: Vec::new(),
            inheritance: Inheritance::read(&mut exec)?,
            program: exec::program(exec, &mut notes)?,
            environment: environment.into(),
            feed: feed::Options {
                follows: mode == Mode::Follow,
                backoff: consul.backoff,
                max_stale,
            },
            attempts: consul.attempts,
            timeout: top.duration("timeout")?.filter(|it| !it.is_zero()),
            cache_dir: top.text("cache_dir")?.map(PathBuf::from),
            report: report(&mut top, mode)?,
            policy: Policy::default(),
            pid_file: top.text("pid_file")?.map(PathBuf::from),
            signals: OwnSignals {
                reload: top.signal("reload_signal")?.unwrap_or(Some(Signal::HUP)),
                stop: top.signal("kill_signal")?.unwrap_or(Some(Signal::INT)),
            },
            level: level(&mut top, kind)?,
            notes,
        };
        let wait = top.wait()?.unwrap_or_default();
        match kind {
            Kind::Files => settings.read_templates(&mut top, wait)?,
            Kind::Variables => settings.read_variables(&mut top, wait)?,
        }
        settings.policy = policy::read(&mut top, &settings)?;
        top.finish(WITHOUT_EFFECT, &mut settings.notes)?;
        Ok(settings)
    }

    fn read_templates(&mut self, top: &mut Block, wait: Wait) -> Result<(), String> {
        let mut defaults = top.block("default_delimiters")?;
        let delimiters = [defaults.text("left")?, defaults.text("right")?];
        defaults.finish("", &mut self.notes)?;
        let mut templates = Templates {
            wait,
            delimiters: delimiters.map(Option::unwrap_or_default),
            is_error_fatal: top.flag("template_error_fatal")?.unwrap_or_default(),
            is_dry: self.is_dry || self.mode == Mode::ParseOnly,
            environment: Arc::clone(&self.environment),
            passed: &self.passed,
            commands: Vec::new(),
            notes: &mut self.notes,
        };
        let mut names = BTreeSet::new();
        for block in top.blocks("template")? {
            let output = templates.read(block)?;
            if !names.insert(output::location(output.name.as_ref())) && !templates.is_dry {
                return Err(format!("two templates have the destination {}", output.name));
            }
            self.outputs.push(output);
        }
        self.commands = templates.commands;
        if self.outputs.is_empty() && self.program.is_none() {
            return Err("no template is given: use -template or -config".to_owned());
        }
        Ok(())
    }

    fn read_variables(&mut self, top: &mut Block, wait: Wait) -> Result<(), String> {
        self.inheritance.is_pristine |= top.flag("pristine")?.unwrap_or_default();
        self.outputs.push(variables::read(top, wait, &self.environment, &mut self.notes)?);
        self.program.as_ref().map(drop).ok_or_else(|| "no program is given".to_owned())
    }

    /// The program, with these variables from keys.
    pub(crate) fn program(&self, keys: &Environment) -> Option<Program> {
        let mut program = self.program.clone()?;
        let added = if self.kind == Kind::Files { &self.passed } else { keys };
        program.command.environment = self.inheritance.apply(&self.environment, added);
        Some(program)
    }

    /// Whether the program takes the place of this process. The shell of a line would pass no signal on.
    pub(crate) fn replaces_process(&self) -> bool {
        (self.kind, self.mode) == (Kind::Variables, Mode::Once)
            && self.program.as_ref().is_some_and(|it| !it.command.is_line())
    }

    /// Sets the level of the log, and names the settings that have no effect.
    pub(crate) fn log_notes(&self) {
        self.level.show();
        self.notes.iter().for_each(|it| Level::Warn.log(it));
    }
}

const WITHOUT_EFFECT: &str =
    "block_query_wait deduplicate err_on_failed_lookup log_file nomad path syslog vault";

fn level(top: &mut Block, kind: Kind) -> Result<Level, String> {
    let names: &[_] = match kind {
        Kind::Files => &["CT_LOG", "CONSUL_TEMPLATE_LOG", "CONSUL_TEMPLATE_LOG_LEVEL"],
        Kind::Variables => &["CT_LOG", "ENVCONSUL"],
    };
    let inherited = names.iter().find_map(|it| Level::parse(connection::variable(it)?.trim()));
    let level = top.parsed("log_level", "trace, debug, info, warn or err", Level::parse)?;
    Ok(level.or(inherited).unwrap_or(Level::Warn))
}

fn report(top: &mut Block, mode: Mode) -> Taken<Address> {
    let id = top.text("report_id")?;
    let Some(name) = top.text("report")? else {
        return id.map_or(Ok(None), |_| Err(top.error("report_id", "it needs -report")));
    };
    if name.contains('/') {
        return Err(top.error("report", "expected a name without /"));
    }
    if mode == Mode::Once {
        return Err(top.error("report", "a report needs a process that stays, so not -once"));
    }
    // Containers on the host's network have equal names and process ids.
    let random = tribune_io::entropy::draw().map_err(|it| it.to_string())? as u32;
    let host = tribune_client::host_name();
    Ok(Some(Address { name, id: id.unwrap_or_else(|| format!("{host}-{random:08x}")) }))
}

/// Adds a file, or those below a folder in the order of their names. Hidden files and the copies of editors are left out.
fn add_file(path: &Path, all: &mut Map<String, Value>) -> Result<(), String> {
    let failed = |why| format!("{}: {why}", path.display());
    if path.is_dir() {
        let entries = fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries.map_err(|it| failed(describe(&it)))?;
        let is_kept = |name: &OsStr| {
            !name.as_encoded_bytes().starts_with(b".") && !name.as_encoded_bytes().ends_with(b"~")
        };
        let paths = entries.iter().filter(|it| is_kept(&it.file_name())).map(fs::DirEntry::path);
        let paths: BTreeSet<_> = paths.filter(|it| !(it.is_symlink() && it.is_dir())).collect();
        return paths.iter().try_for_each(|it| add_file(it, all));
    }
    let text = tribune_client::text::read(path).map_err(|it| failed(describe(&it)))?;
    add_text(&text, all).map_err(failed)
}

pub(crate) fn add_text(text: &str, all: &mut Map<String, Value>) -> Result<(), String> {
    // With only carriage returns between its lines, the first comment would swallow the file.
    let text = if text.contains('\n') { text } else { &text.replace('\r', "\n") };
    let Value::Object(members) = hcl::parse(text, hcl::Format::Hcl).map_err(|it| it.to_string())?
    else {
        return Err("expected settings".to_owned());
    };
    spelling::add(all, members, text)
}
