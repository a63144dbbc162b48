//! The messages for mistakes in a command line. Each says what was probably meant, or where to look.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::help::examples;
use super::{command_at, flags, full_name, leaves, shim};

/// Explains that the command at `path` has no subcommand called `name`.
pub(super) fn unknown_command(root: &Command, path: &[String], name: &str) -> String {
    let parent = full_name(path);
    let full = format!("{parent} {name}");
    let reason = if UNAVAILABLE.contains(&full.as_str()) {
        format!("\"{full}\" is not available in this release.")
    } else if let Some(meant) = meant_command(root, path, &name.to_lowercase()) {
        return format!("Unknown command \"{full}\". Did you mean \"{meant}\"?");
    } else {
        format!("Unknown command \"{full}\".")
    };
    format!("{reason} Run \"{parent} -help\" for a list of commands.")
}

fn meant_command(root: &Command, path: &[String], name: &str) -> Option<String> {
    let parent = full_name(path);
    let siblings = Vec::from_iter(command_at(root, path).get_subcommands().map(Command::get_name));
    let synonyms = SYNONYMS.iter().find(|it| it.contains(&name)).copied().unwrap_or_default();
    if parent == "tribune kv" && synonyms.contains(&"list") {
        return Some("tribune kv get -keys".to_owned());
    }
    if let Some(sibling) = synonyms.iter().find(|it| siblings.contains(it)) {
        return Some(format!("{parent} {sibling}"));
    }
    // The name of a group is missing, as in `tribune diagnose`.
    let mut below = Vec::new();
    for (rest, _) in leaves(command_at(root, path)) {
        below.extend(rest.iter().position(|it| it == name).map(|at| rest[..=at].to_vec()));
    }
    below.dedup();
    if let [rest] = &below[..] {
        return Some(format!("{parent} {}", rest.join(" ")));
    }
    nearest(name, &siblings).map(|it| format!("{parent} {it}"))
}

/// Explains that the command at `path` has no flag called `name`. It begins with the words of the original.
pub(super) fn unknown_flag(root: &Command, path: &[String], name: &str) -> String {
    let names = Vec::from_iter(flags(command_at(root, path)).map(|it| it.0));
    let lower = name.to_lowercase();
    let has = |flag: &str| names.contains(&flag.split('=').next().unwrap_or(flag));
    let alias = FLAG_ALIASES.iter().find(|it| it.0.contains(&lower.as_str()) && has(it.1));
    let advice = match alias.map(|it| it.1).or_else(|| nearest(&lower, &names)) {
        Some(meant) => format!("Did you mean -{meant}?"),
        None => see_flags(path),
    };
    format!("flag provided but not defined: -{name}. {advice}")
}

pub(super) fn see_flags(path: &[String]) -> String {
    format!("Run \"{} -help\" for a list of flags.", full_name(path))
}

/// The name that differs from `typed` by the fewest slips, or else the only one that contains it.
fn nearest<'a>(typed: &str, names: &[&'a str]) -> Option<&'a str> {
    let slips_max = (typed.chars().count() / 3).min(3);
    let slips = names.iter().map(|it| (strsim::osa_distance(typed, it), *it));
    if let Some((_, name)) = slips.filter(|it| it.0 <= slips_max).min_by_key(|it| it.0) {
        return Some(name);
    }
    let mut longer = names.iter().filter(|it| 2 < typed.len() && it.contains(typed));
    longer.next().filter(|_| longer.next().is_none()).copied()
}

/// The name of a flag of `command` that follows a positional argument, and so has become one itself. `words` is the
/// translation of `args`.
pub(super) fn misplaced_flag(
    command: &Command,
    args: &[String],
    words: &[String],
) -> Option<String> {
    let positionals = shim::positionals(words);
    if args[..args.len() - positionals.len()].last().is_some_and(|it| it == "--") {
        return None;
    }
    // The words after the name of a program are its own.
    let mut kinds =
        command.get_positionals().flat_map(|it| it.get_value_names().unwrap_or_default());
    let program = kinds.position(|it| ["child", "command", "program"].contains(&it.as_str()));
    let own = positionals.iter().take(program.map_or(usize::MAX, |it| it + 1));
    for word in own.take_while(|it| *it != "--") {
        // The value may be a secret.
        let name =
            word.strip_prefix('-').and_then(|it| it.trim_start_matches('-').split('=').next());
        if let Some(name) =
            name.filter(|name| *name == "help" || flags(command).any(|it| it.0 == *name))
        {
            return Some(name.to_owned());
        }
    }
    None
}

/// Describes an error of clap in the words of the original's flag library.
pub(super) fn explain(error: &clap::Error) -> String {
    if let Some(text) = explain_combination(error) {
        return text;
    }
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let (Some(flag), Some(value)) =
        (text(ContextKind::InvalidArg), text(ContextKind::InvalidValue))
    else {
        return error.to_string().trim_end().to_owned();
    };
    let name = flag.split_whitespace().next().unwrap_or(flag).trim_start_matches('-');
    let reason = std::error::Error::source(error)
        .map(ToString::to_string)
        .filter(|it| ["Missing ", "strconv.", "time: "].iter().any(|word| it.starts_with(word)))
        .unwrap_or_else(|| "parse error".to_owned());
    format!("invalid value {value:?} for flag -{name}: {reason}")
}

/// Describes arguments that do not fit each other.
fn explain_combination(error: &clap::Error) -> Option<String> {
    let names = |kind| {
        let usages = match error.get(kind) {
            Some(ContextValue::String(it)) => std::slice::from_ref(it),
            Some(ContextValue::Strings(all)) => all,
            Some(_) | None => return None,
        };
        Some(Vec::from_iter(usages.iter().map(|it| spelling(it))).join(" and "))
    };
    let (kind, first) = (error.kind(), names(ContextKind::InvalidArg)?);
    if kind == ErrorKind::ArgumentConflict {
        Some(format!("Cannot specify both {first} and {}", names(ContextKind::PriorArg)?))
    } else if kind == ErrorKind::MissingRequiredArgument {
        Some(format!("Error! Missing {first}, which the command needs with these flags"))
    } else {
        // The argument may be a secret.
        (kind == ErrorKind::UnknownArgument).then(|| "Too many arguments".to_owned())
    }
}

/// Turns the usage of clap into a name: `-a` for `--a <x>`, and `-a or -b` for `<--a|--b>`.
fn spelling(usage: &str) -> String {
    let words = usage.split(['<', '>', '[', ']', '|', ' ', '.', '=']);
    let flags = Vec::from_iter(words.filter(|it| it.starts_with("--")).map(|it| &it[1..]));
    if flags.is_empty() { usage.trim_end_matches('.').to_owned() } else { flags.join(" or ") }
}

/// The hint for an error of clap in the command at `path`.
pub(super) fn for_value(error: &clap::Error, path: &[String]) -> String {
    match error.get(ContextKind::ValidValue) {
        Some(ContextValue::Strings(values)) if !values.is_empty() => {
            format!("Use one of: {}.", values.join(", "))
        }
        _ => see_flags(path),
    }
}

/// The hint for an error message that is about the number of arguments, or about a flag that is missing.
pub(super) fn for_arguments(message: &str, path: &[String]) -> Option<String> {
    let start = message.trim_start_matches("Error").trim_start_matches(['!', ':', ' ']);
    let starts =
        ["Too many arguments", "Missing ", "Must specify", "Must provide", "command requires"];
    if !starts.iter().any(|it| start.starts_with(it)) {
        return None;
    }
    let help = format!("Run \"{} -help\" for its arguments.", full_name(path));
    Some(match examples(path).into_iter().find(|it| !it.starts_with('#')) {
        Some(example) => format!("An example is \"{example}\". {help}"),
        None => help,
    })
}

/// The words that other programs have for the same action.
const SYNONYMS: &[&[&str]] = &[
    &["get", "show", "read", "cat", "describe"],
    &["list", "ls", "keys"],
    &["put", "register", "write", "create", "set", "add"],
    &["delete", "deregister", "remove", "rm", "del"],
];

/// The flags of other programs, with ours.
const FLAG_ALIASES: &[(&[&str], &str)] = &[
    (&["dc"], "datacenter"),
    (&["addr", "address", "host", "server", "url"], "http-addr"),
    (&["json", "o", "output"], "format=json"),
    (&["r", "recursive", "prefix"], "recurse"),
    (&["cacert"], "ca-file"),
];

/// Commands of the original that this release does not have.
const UNAVAILABLE: &[&str] = &[
    "tribune connect",
    "tribune peering",
    "tribune resource",
    "tribune services exported-services",
    "tribune services imported-services",
    "tribune troubleshoot",
];

#[test]
fn commands_that_exist_are_not_listed_as_unavailable() {
    use clap::CommandFactory as _;

    let root = super::Cli::command();
    for full in UNAVAILABLE {
        let mut command = Some(&root);
        for name in full.split(' ').skip(1) {
            command = command.and_then(|it| it.find_subcommand(name));
        }
        assert!(command.is_none(), "{full}");
    }
}
