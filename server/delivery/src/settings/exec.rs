//! The block `exec`: a command, and its variables.
//!
//! Several words run without a shell, so a word such as `&&` is refused.

use std::time::Duration;

use regex::Regex;
use tribune_client::supervisor::{Signal, signals};

use super::block::{Block, SIGNAL, Taken};
use super::pattern::glob;
use crate::child::Command;
use crate::supervise::{Program, Reload};
use crate::template::Environment;

/// Which variables a process gets.
#[derive(Debug, Default)]
pub(super) struct Inheritance {
    pub(super) is_pristine: bool,
    allowed: Vec<Regex>,
    denied: Vec<Regex>,
    custom: Vec<String>,
}

impl Inheritance {
    pub(super) fn read(exec: &mut Block) -> Result<Self, String> {
        let mut block = exec.block("env")?;
        let inheritance = Self {
            is_pristine: block.flag("pristine")?.unwrap_or_default(),
            allowed: patterns(&mut block, ["allowlist", "whitelist"])?,
            denied: patterns(&mut block, ["denylist", "blacklist"])?,
            custom: block.texts("custom")?,
        };
        if !inheritance.custom.iter().all(|it| it.contains('=')) {
            return Err(block.error("custom", "expected NAME=value"));
        }
        block.finish("", &mut Vec::new())?;
        Ok(inheritance)
    }

    /// Combines the variables of this process with those from keys or from the connection.
    pub(super) fn apply(&self, own: &Environment, added: &Environment) -> Environment {
        let mut all = if self.is_pristine { Environment::new() } else { own.clone() };
        all.extend(added.clone());
        all.retain(|name, _| {
            let is_in = |list: &[Regex]| list.iter().any(|it| it.is_match(&name.to_string_lossy()));
            (self.allowed.is_empty() || is_in(&self.allowed)) && !is_in(&self.denied)
        });
        let custom = self.custom.iter().filter_map(|it| it.split_once('='));
        all.extend(custom.map(|(name, value)| (name.into(), value.into())));
        all
    }
}

/// Takes a list under both of its spellings.
fn patterns(block: &mut Block, names: [&str; 2]) -> Result<Vec<Regex>, String> {
    let texts = [block.texts(names[0])?, block.texts(names[1])?].concat();
    let malformed = |text| block.error(names[0], &format!("the pattern {text:?} is malformed"));
    texts.iter().map(|it| glob(it).ok_or_else(|| malformed(it))).collect()
}

/// Takes a line or a list of words. An empty one is none.
pub(super) fn words(block: &mut Block, name: &str) -> Taken<Vec<String>> {
    Ok(Some(block.texts(name)?).filter(|it| it.first().is_some_and(|it| !it.trim().is_empty())))
}

/// Reads the block at the top. The variables of the program are still to be set.
pub(super) fn program(mut block: Block, notes: &mut Vec<String>) -> Taken<Program> {
    let words = words(&mut block, "command")?;
    let is_on = block.flag("enabled")? != Some(false);
    let reload = block.parsed("reload_signal", SIGNAL, |text| match &*text.to_uppercase() {
        "" => Some(Reload::Restart),
        "SIGNULL" => Some(Reload::ByItself),
        name => signals::parse(name).map(Reload::Signal),
    })?;
    let kill_signal = block.signal("kill_signal")?.unwrap_or(Some(Signal::INT));
    let kill_timeout = block.duration("kill_timeout")?.unwrap_or(Duration::from_secs(30));
    let splay = block.duration("splay")?.unwrap_or_default();
    block.finish("timeout", notes)?;
    Ok(words.filter(|_| is_on).map(|words| Program {
        command: Command { words, timeout: Duration::ZERO, environment: Environment::new() },
        reload: reload.unwrap_or(Reload::Restart),
        kill_signal,
        kill_timeout,
        splay,
    }))
}
