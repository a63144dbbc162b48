//! The arguments, variables and streams that the process was started with.

use std::env;
use std::io::{self, IsTerminal as _};

use super::terminal::Tty;

/// The name and the value of each variable that commands read.
type Variables = Vec<(String, String)>;

/// Returns the arguments and the variables, or the reason why one is refused. A replacement for bytes that are not UTF-8
/// would give another key or value.
pub(super) fn read() -> Result<(Vec<String>, Variables), String> {
    let mut args = Vec::new();
    for (position, argument) in env::args_os().enumerate().skip(1) {
        let refusal = |_| format!("Error! Argument {position} is not UTF-8. {ADVICE}");
        args.push(argument.into_string().map_err(refusal)?);
    }
    let mut variables = Vec::new();
    for (name, value) in env::vars_os() {
        if let Some(name) = name.to_str().filter(|it| it.starts_with("CONSUL_")) {
            // Only a program that a command starts may read it, and that gets it unchanged.
            variables.extend(value.into_string().map(|it| (name.to_owned(), it)));
        }
    }
    Ok((args, variables))
}

/// Which streams are terminals. `NO_COLOR` counts unless it is empty (no-color.org).
pub(super) fn tty() -> Tty {
    let is_out = io::stdout().is_terminal();
    let refuses_colour = env::var_os("NO_COLOR").is_some_and(|it| !it.is_empty())
        || env::var_os("TERM").is_some_and(|it| it == "dumb");
    Tty { is_out, is_err: io::stderr().is_terminal(), has_colour: is_out && !refuses_colour }
}

const ADVICE: &str = "Switch the terminal to UTF-8, or convert the text with iconv. `kv put KEY -` takes any bytes from \
    standard input, and a script can pass them to a program.";
