//! Translates command lines in the original's syntax into clap's.
//!
//! In the original's syntax a flag has one dash or two, its value follows as `-x=v` or `-x v`, and all
//! flags stand before the first positional argument. The result is unambiguous for clap: `--x=v` for
//! each flag, `--`, and the positional arguments. The declarations of the commands determine which
//! flags exist and which of them take a value.

use clap::builder::ValueRange;
use clap::{Arg, ArgAction, Command};
pub(crate) use tribune_delivery::boolean;

/// The meaning of a command line.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Line {
    /// Run a command. Contains the arguments for clap.
    Run(Vec<String>),
    /// Print the help of a command.
    Help {
        /// The path, as far as it names commands.
        path: Vec<String>,
        /// The next word after `help`, which names none.
        unknown: Option<String>,
    },
    /// Print the version.
    Version,
    /// The command with this path needs a subcommand, and none was given.
    NoCommand(Vec<String>),
    /// The command with this path has no such subcommand.
    UnknownCommand {
        /// The path of the parent command.
        path: Vec<String>,
        /// The name that was given.
        name: String,
    },
    /// The command with this path has no such flag.
    UnknownFlag {
        /// The path of the command.
        path: Vec<String>,
        /// The name that was given, without dashes.
        name: String,
    },
    /// A flag has an invalid form or value.
    BadFlag {
        /// The path of the command.
        path: Vec<String>,
        /// The error, in the words of the original's flag library.
        message: String,
    },
}

/// Returns the command that the first of `args` name, its path, and the other arguments.
pub(super) fn find_command<'a>(
    root: &'a Command,
    args: &'a [String],
) -> (&'a Command, Vec<String>, &'a [String]) {
    let mut command = root;
    let mut path = Vec::new();
    let mut rest = args;
    while let Some((name, tail)) = rest.split_first()
        && let Some(found) = command.find_subcommand(name)
    {
        path.push(name.clone());
        (command, rest) = (found, tail);
    }
    (command, path, rest)
}

/// Translates `args`, which do not include the program's name.
pub(crate) fn translate(root: &Command, args: &[String]) -> Line {
    let (command, path, rest) = find_command(root, args);
    if command.has_subcommands() {
        let Some(name) = rest.first() else { return Line::NoCommand(path) };
        return match name.trim_start_matches('-') {
            "v" | "version" if path.is_empty() => Line::Version,
            "h" | "help" => {
                let (found, below, others) = find_command(command, &rest[1..]);
                let unknown =
                    others.first().filter(|it| found.has_subcommands() && !it.starts_with('-'));
                Line::Help { path: [path, below].concat(), unknown: unknown.cloned() }
            }
            _ if name.starts_with('-') => Line::NoCommand(path),
            _ => Line::UnknownCommand { path, name: name.clone() },
        };
    }
    match flags(command, rest) {
        Ok(words) => Line::Run([vec![root.get_name().to_owned()], path, words].concat()),
        Err(FlagError::Unknown(name)) if name == "h" || name == "help" => {
            Line::Help { path, unknown: None }
        }
        Err(FlagError::Unknown(name)) => Line::UnknownFlag { path, name },
        Err(FlagError::Invalid(message)) => Line::BadFlag { path, message },
    }
}

enum FlagError {
    /// Has the name.
    Unknown(String),
    /// Has the message.
    Invalid(String),
}

/// Returns the positional arguments in the result of a translation.
pub(super) fn positionals(words: &[String]) -> &[String] {
    words.iter().position(|it| it == "--").map_or(&[], |at| &words[at + 1..])
}

/// Translates the arguments of one command.
fn flags(command: &Command, args: &[String]) -> Result<Vec<String>, FlagError> {
    let mut words: Vec<(String, String)> = Vec::new();
    let mut rest = args;
    while let Some((word, tail)) = rest.split_first() {
        if word == "--" {
            rest = tail;
            break;
        }
        let Some(name) = word.strip_prefix('-').filter(|it| !it.is_empty()) else { break };
        rest = tail;
        let name = name.strip_prefix('-').unwrap_or(name);
        if name.is_empty() || name.starts_with(['-', '=']) {
            return Err(FlagError::Invalid(format!("bad flag syntax: {word}")));
        }
        let (name, value) = name.split_once('=').map_or((name, None), |it| (it.0, Some(it.1)));
        let Some(arg) = command.get_arguments().find(|it| it.get_long() == Some(name)) else {
            return Err(FlagError::Unknown(name.to_owned()));
        };
        let value = match (value, is_switch(arg)) {
            (Some(value), true) => {
                switch(arg, name, value).map_err(FlagError::Invalid)?.to_string()
            }
            (None, true) => true.to_string(),
            (Some(value), false) => value.to_owned(),
            (None, false) => {
                let (value, tail) = rest.split_first().ok_or_else(|| {
                    FlagError::Invalid(format!("flag needs an argument: -{name}"))
                })?;
                rest = tail;
                value.clone()
            }
        };
        // The last value of a repeated flag counts, unless the flag collects its values.
        if !matches!(arg.get_action(), ArgAction::Append) {
            words.retain(|it| it.0 != name);
        }
        words.push((name.to_owned(), value));
    }
    let takes_no_value = |name: &str| {
        let arg = command.get_arguments().find(|it| it.get_long() == Some(name));
        arg.is_some_and(|it| matches!(it.get_action(), ArgAction::SetTrue))
    };
    let mut out: Vec<_> = words
        .into_iter()
        .filter_map(|(name, value)| match (takes_no_value(&name), value.as_str()) {
            (true, "true") => Some(format!("--{name}")),
            (true, _) => None,
            (false, value) => Some(format!("--{name}={value}")),
        })
        .collect();
    if !rest.is_empty() {
        out.push("--".to_owned());
        out.extend_from_slice(rest);
    }
    Ok(out)
}

/// Returns whether a flag needs no value.
pub(super) fn is_switch(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
        || arg.get_num_args().is_some_and(|it: ValueRange| it.min_values() == 0)
}

/// Parses the value of a switch. The original words the error differently for flags with a default.
fn switch(arg: &Arg, name: &str, value: &str) -> Result<bool, String> {
    boolean(value).ok_or_else(|| {
        let reason = if matches!(arg.get_action(), ArgAction::SetTrue) {
            "parse error".to_owned()
        } else {
            format!("strconv.ParseBool: parsing {value:?}: invalid syntax")
        };
        format!("invalid boolean value {value:?} for -{name}: {reason}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program() -> Command {
        let switch = |it| Arg::new(it).long(it).num_args(0..=1).require_equals(true);
        let get = Command::new("get")
            .arg(Arg::new("recurse").long("recurse").action(ArgAction::SetTrue))
            .arg(Arg::new("separator").long("separator"))
            .arg(Arg::new("tag").long("tag").action(ArgAction::Append))
            .arg(switch("shell"))
            .arg(Arg::new("args").num_args(0..));
        Command::new("t").subcommand(Command::new("kv").subcommand(get))
    }

    fn translated(line: &str) -> Line {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        translate(&program(), &args)
    }

    #[test]
    fn each_form_of_a_flag_is_translated() {
        let cases = [
            ("a", "-- a"),
            ("-recurse a", "--recurse -- a"),
            ("--recurse a", "--recurse -- a"),
            ("-recurse=true a", "--recurse -- a"),
            ("-recurse=0 a", "-- a"),
            ("-recurse -recurse=false a", "-- a"),
            ("-separator / a", "--separator=/ -- a"),
            ("-separator=/ a", "--separator=/ -- a"),
            ("-separator= a", "--separator= -- a"),
            ("-separator=a=b", "--separator=a=b"),
            // The word after a flag is its value, even if it looks like a flag.
            ("-separator -recurse a", "--separator=-recurse -- a"),
            ("-separator 1 -separator 2", "--separator=2"),
            ("-tag 1 --tag=2", "--tag=1 --tag=2"),
            ("-shell a", "--shell=true -- a"),
            ("-shell=false a", "--shell=false -- a"),
            // Flags end where positionals begin.
            ("a -recurse", "-- a -recurse"),
            ("-recurse -- -x", "--recurse -- -x"),
            ("- -x", "-- - -x"),
            ("", ""),
        ];
        for (line, want) in cases {
            let want = format!("t kv get {want}").split_whitespace().map(str::to_owned).collect();
            assert_eq!(translated(&format!("kv get {line}")), Line::Run(want), "{line}");
        }
    }

    #[test]
    fn an_invalid_flag_is_described_like_in_the_original() {
        let cases = [
            ("-separator", "flag needs an argument: -separator"),
            ("---x", "bad flag syntax: ---x"),
            ("-=x", "bad flag syntax: -=x"),
            ("-recurse=zz", "invalid boolean value \"zz\" for -recurse: parse error"),
        ];
        let path = vec!["kv".to_owned(), "get".to_owned()];
        for (line, message) in cases {
            let want = Line::BadFlag { path: path.clone(), message: message.to_owned() };
            assert_eq!(translated(&format!("kv get {line}")), want, "{line}");
        }
        for line in ["kv get -bogus", "kv get --bogus=1"] {
            assert_eq!(
                translated(line),
                Line::UnknownFlag { path: path.clone(), name: "bogus".to_owned() }
            );
        }
    }

    #[test]
    fn a_line_without_a_complete_command_prints_help_or_is_an_error() {
        let kv = || vec!["kv".to_owned()];
        let unknown = |path: &[&str], name: &str| Line::UnknownCommand {
            path: path.iter().map(|it| (*it).to_owned()).collect(),
            name: name.to_owned(),
        };
        let help = |path: &[&str], unknown: Option<&str>| Line::Help {
            path: path.iter().map(|it| (*it).to_owned()).collect(),
            unknown: unknown.map(str::to_owned),
        };
        let cases = [
            ("", Line::NoCommand(vec![])),
            ("nosuch x", unknown(&[], "nosuch")),
            ("-bogus kv", Line::NoCommand(vec![])),
            ("kv", Line::NoCommand(kv())),
            ("kv nosuch", unknown(&["kv"], "nosuch")),
            ("--version", Line::Version),
            ("-v", Line::Version),
            ("--help", help(&[], None)),
            ("kv -h", help(&["kv"], None)),
            ("kv get -help", help(&["kv", "get"], None)),
            ("help kv get", help(&["kv", "get"], None)),
            ("kv help get", help(&["kv", "get"], None)),
            ("help kv gte", help(&["kv"], Some("gte"))),
        ];
        for (line, want) in cases {
            assert_eq!(translated(line), want, "{line}");
        }
    }
}
