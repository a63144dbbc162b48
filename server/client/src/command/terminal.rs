//! The input, output and environment of a command, and the ways in which it fails.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::process::ExitCode;

use super::colour::Colour;
use super::hint::Hints;
use super::table;
pub use crate::describe;
use crate::text::{inert, one_line};

/// The streams and environment variables of a command. Tests replace them.
pub struct Terminal<'a> {
    /// The environment variables whose names start with `CONSUL_`.
    pub env: BTreeMap<String, String>,
    pub input: &'a mut dyn Read,
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
    pub tty: Tty,
    /// All clients of the command report to these.
    pub hints: Hints,
}

/// Which streams a person reads. By default, programs read both.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tty {
    pub is_out: bool,
    pub is_err: bool,
    /// Whether the standard output may have colours.
    pub has_colour: bool,
}

impl<'a> Terminal<'a> {
    /// A terminal whose output programs read.
    pub fn new(
        env: BTreeMap<String, String>,
        input: &'a mut dyn Read,
        out: &'a mut dyn Write,
        err: &'a mut dyn Write,
    ) -> Self {
        Self { env, input, out, err, tty: Tty::default(), hints: Hints::default() }
    }

    /// Writes a text and a line break to the standard output. A closed output is not an error.
    pub fn line(&mut self, text: impl AsRef<str>) {
        _ = writeln!(self.out, "{}", inert(text.as_ref()));
    }

    /// Writes an item of a list to the standard output. A line break in it cannot begin another item.
    pub fn item(&mut self, text: impl AsRef<str>) {
        self.line(one_line(text.as_ref()));
    }

    /// Writes `rows` in columns below their titles. Health has colours where they are allowed.
    pub fn table(&mut self, titles: &[&str], rows: impl Iterator<Item = Vec<String>>) {
        let text = table::layout(table::with_titles(titles, rows), self.tty.has_colour);
        _ = writeln!(self.out, "{text}");
    }

    /// Like [`table`](Self::table). The coloured cells of the rows with these numbers are red.
    pub fn table_with_red(
        &mut self,
        titles: &[&str],
        rows: impl Iterator<Item = Vec<String>>,
        is_red: impl Fn(usize) -> bool,
    ) {
        let text = table::layout_with(table::with_titles(titles, rows), |number, title, cell| {
            let colour = Colour::of_cell(title, cell).filter(|_| self.tty.has_colour)?;
            Some(if is_red(number) { Colour::Red } else { colour })
        });
        _ = writeln!(self.out, "{text}");
    }

    /// Like [`item`](Self::item), in a colour where that is allowed.
    pub fn coloured_item(&mut self, colour: Option<Colour>, text: &str) {
        match colour.filter(|_| self.tty.has_colour) {
            Some(colour) => _ = writeln!(self.out, "{}", colour.paint(&one_line(text))),
            None => self.item(text),
        }
    }

    /// Writes what the user can do next to the standard error.
    pub fn hint(&mut self, text: impl AsRef<str>) {
        self.note(format!("Hint: {}", one_line(text.as_ref())));
    }

    /// Writes the error of a command that tries again. The first one of a kind gets its hint.
    pub fn note_with_hint(&mut self, text: &str) {
        self.note(text);
        if let Some(hint) = self.hints.take_for_failure(Some(text)) {
            self.hint(hint);
        }
    }

    /// Writes a line to the standard error.
    pub fn note(&mut self, text: impl AsRef<str>) {
        _ = writeln!(self.err, "{}", inert(text.as_ref()));
    }

    /// Returns the value of an environment variable, unless it is unset or empty.
    pub fn env(&self, name: &str) -> Option<&str> {
        self.env.get(name).map(String::as_str).filter(|it| !it.is_empty())
    }

    /// Returns the data of an argument: the content of the file for `@file`, the standard input for `-`,
    /// otherwise the argument itself.
    pub fn data(&mut self, argument: &str) -> Result<Vec<u8>, String> {
        if let Some(path) = argument.strip_prefix('@') {
            return fs::read(path).map_err(|error| {
                format!("Failed to read file: open {path}: {}", describe(&error))
            });
        }
        if argument != "-" {
            return Ok(argument.as_bytes().to_vec());
        }
        let mut data = Vec::new();
        match self.input.read_to_end(&mut data) {
            Ok(_) => Ok(data),
            Err(error) => Err(format!("Failed to read stdin: {}", describe(&error))),
        }
    }

    /// Like [`data`](Self::data), for a text in any encoding that editors save.
    pub fn text(&mut self, argument: &str) -> Result<String, String> {
        let data = self.data(argument)?;
        let text = tribune_base::text::decode(&data);
        text.map(Into::into).map_err(|it| format!("{}: {it}", argument.trim_start_matches('@')))
    }
}

/// The error message and the exit code of a failed command.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failure {
    pub message: Option<String>,
    pub code: u8,
    /// Where to print the usage of the command.
    pub usage: Option<Usage>,
}

/// The stream for the usage text after a mistake. It is the same as in the original, for scripts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Usage {
    /// The standard output.
    Out,
    /// The standard error, after the message and an empty line.
    Err,
}

impl Failure {
    /// Prints `message` and exits with 1.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), code: 1, usage: None }
    }

    /// Exits without a message.
    pub const fn silent(code: u8) -> Self {
        Self { message: None, code, usage: None }
    }

    /// Prints the usage: the command was called without arguments.
    pub const fn usage() -> Self {
        Self { message: None, code: 1, usage: Some(Usage::Err) }
    }

    /// Also prints the usage.
    pub fn with_usage(self, usage: Usage) -> Self {
        Self { usage: Some(usage), ..self }
    }

    pub fn report(self, terminal: &mut Terminal<'_>, usage: &str) -> ExitCode {
        let has_message = self.message.is_some();
        match self.message {
            // Scripts compare the original's words.
            Some(message) if !terminal.tty.is_err => terminal.note(message),
            Some(message) => terminal.note(message.replacen(" Consul agent: ", " the agent: ", 1)),
            None => {}
        }
        match self.usage {
            None => {}
            Some(Usage::Out) => terminal.line(usage),
            Some(Usage::Err) if has_message => terminal.note(format!("\n{usage}")),
            Some(Usage::Err) => terminal.note(usage),
        }
        self.code.into()
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::new(message)
    }
}
