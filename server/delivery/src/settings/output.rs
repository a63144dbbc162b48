//! The block `template`: a file that is delivered.
//!
//! A template with `wait = "0s"` or `wait { enabled = false }` is exempt from the general `wait`. With
//! `wait = "0s:5s"`, or a block without `min`, the general one applies, as in consul-template. A template's command
//! gets no standard input, and does not run if its `exec` has `enabled = false`. A template's byte order mark is
//! dropped, and UTF-16 with such a mark becomes UTF-8. `perms = 400` is refused, because that decimal number means
//! 0620.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::{Group, User};
use tribune_client::describe;

use super::block::{Block, Taken};
use super::exec::{self, Inheritance};
use crate::child::Command;
use crate::install::Destination;
use crate::owed::OwedMark;
use crate::progress::Wait;
use crate::template::value::from_bytes;
use crate::template::{Environment, Options, Template};
use crate::variables::Variables;

#[derive(Debug)]
pub(crate) struct Output {
    /// What the log calls it.
    pub(crate) name: String,
    pub(crate) form: Form,
    pub(crate) wait: Wait,
    /// The position of its command.
    pub(crate) command: Option<usize>,
    pub(crate) is_error_fatal: bool,
}

#[derive(Debug)]
pub(crate) enum Form {
    File(Template, Destination),
    Variables(Variables),
}

/// The settings at the top that hold for each template, and the distinct commands of those that are read.
#[derive(Debug)]
pub(super) struct Templates<'a> {
    pub(super) wait: Wait,
    pub(super) delimiters: [String; 2],
    pub(super) is_error_fatal: bool,
    pub(super) is_dry: bool,
    pub(super) environment: Arc<Environment>,
    pub(super) passed: &'a Environment,
    pub(super) commands: Vec<Command>,
    pub(super) notes: &'a mut Vec<String>,
}

impl Templates<'_> {
    pub(super) fn read(&mut self, mut block: Block) -> Result<Output, String> {
        let (origin, text) = text(&mut block)?;
        let [left, right] = self.delimiters.clone();
        let options = Options {
            delimiters: [
                block.text("left_delimiter")?.unwrap_or(left),
                block.text("right_delimiter")?.unwrap_or(right),
            ],
            is_strict: block.flag("error_on_missing_key")?.unwrap_or_default(),
            denied: [block.texts("function_denylist")?, block.texts("function_blacklist")?]
                .concat(),
            sandbox: block.text("sandbox_path")?.map(PathBuf::from),
            environment: Arc::clone(&self.environment),
        };
        let path = block.text("destination")?.unwrap_or_default();
        let origin = origin.unwrap_or_else(|| format!("the contents of {path:?}"));
        let template = Template::parse(&text, options).map_err(|it| format!("{origin}: {it}"))?;
        if text.is_empty() {
            self.notes.push(format!("the template {origin} is empty"));
        }
        if path.is_empty() && !self.is_dry {
            return Err(format!("{origin}: the template has no destination"));
        }
        let [command, check] = self.commands(&mut block)?;
        let destination = Destination {
            path: path.clone().into(),
            mode: block.mode("perms")?,
            user: owner(&mut block, ["user", "uid"], |it| {
                Some(User::from_name(it).ok()??.uid.as_raw())
            })?,
            group: owner(&mut block, ["group", "gid"], |it| {
                Some(Group::from_name(it).ok()??.gid.as_raw())
            })?,
            creates_folders: block.flag("create_dest_dirs")?.unwrap_or(true),
            keeps_backup: block.flag("backup")?.unwrap_or_default(),
            check,
            owed: (command.is_some() && !self.is_dry).then(|| OwedMark::beside(path.as_ref())),
        };
        let output = Output {
            name: if path.is_empty() { origin } else { path },
            form: Form::File(template, destination),
            wait: block.wait()?.unwrap_or(self.wait),
            command: command.map(|it| self.position(it)),
            is_error_fatal: block.flag("error_fatal")?.unwrap_or(self.is_error_fatal),
        };
        block.finish("", self.notes)?;
        Ok(output)
    }

    /// Returns the command and the check.
    fn commands(&mut self, template: &mut Block) -> Result<[Option<Command>; 2], String> {
        let mut block = template.block("exec")?;
        let environment = Inheritance::read(&mut block)?.apply(&self.environment, self.passed);
        let timeout = block.duration("timeout")?.or(template.duration("command_timeout")?);
        let timeout = timeout.unwrap_or(Duration::from_secs(30));
        let words = exec::words(&mut block, "command")?.or(exec::words(template, "command")?);
        let is_on = block.flag("enabled")? != Some(false);
        if let Some(words) = words.as_ref().filter(|_| !is_on) {
            self.notes
                .push(format!("`{}` does not run, since its exec has enabled = false", words[0]));
        }
        block.finish("splay reload_signal kill_signal kill_timeout", self.notes)?;
        let check = exec::words(template, "check")?;
        if check.as_ref().is_some_and(|it| !it.iter().any(|it| it.contains("{}"))) {
            return Err(template.error("check", "expected {} in the place of the new file"));
        }
        let command = |words| Command { words, timeout, environment: environment.clone() };
        Ok([words.filter(|_| is_on), check].map(|it| it.map(command)))
    }

    fn position(&mut self, command: Command) -> usize {
        self.commands.iter().position(|it| *it == command).unwrap_or_else(|| {
            self.commands.push(command);
            self.commands.len() - 1
        })
    }
}

/// One path for all spellings of a destination, whose folders need not exist.
pub(super) fn location(path: &Path) -> PathBuf {
    let mut found = PathBuf::from(".");
    for part in path {
        found = found.canonicalize().unwrap_or(found);
        if part == ".." {
            found.pop();
        } else {
            found.push(part);
        }
    }
    found
}

/// Returns the path of the template, if it has one, and its text.
fn text(block: &mut Block) -> Result<(Option<String>, String), String> {
    match (block.text("source")?, block.text("contents")?) {
        (None, Some(text)) => Ok((None, from_bytes(text.as_bytes()))),
        (Some(path), None) => {
            let bytes = fs::read(&path).map_err(|it| format!("{path}: {}", describe(&it)))?;
            // The bytes of other encodings reach the file as they are.
            let text = tribune_base::text::decode(&bytes);
            Ok((Some(path), from_bytes(text.as_ref().map_or(&bytes, |it| it.as_bytes()))))
        }
        _ => Err(block.error("source", "expected either this or contents")),
    }
}

/// Takes a number or a name, under one of two spellings.
fn owner(block: &mut Block, names: [&str; 2], find: fn(&str) -> Option<u32>) -> Taken<u32> {
    let Some(name) = block.text(names[0])?.or(block.text(names[1])?) else { return Ok(None) };
    let id = name.parse().ok().or_else(|| find(&name));
    id.map(Some).ok_or_else(|| block.error(names[0], &format!("this machine has no {name:?}")))
}
