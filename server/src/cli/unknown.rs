//! Error messages for unknown commands. They suggest the command with the most similar name.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// Explains that `parent`, whose full name is `path`, has no subcommand called `name`.
pub(crate) fn explain(parent: &Command, path: &str, name: &str) -> String {
    let full = format!("{path} {name}");
    let reason = match nearest(parent, name) {
        _ if UNAVAILABLE.contains(&full.as_str()) => {
            format!("\"{full}\" is not available in this release.")
        }
        Some(nearest) => format!("Unknown command \"{full}\". Did you mean \"{path} {nearest}\"?"),
        None => format!("Unknown command \"{full}\"."),
    };
    format!("{reason}\nRun \"{path} -help\" for a list of commands.")
}

/// Returns the subcommand whose name is most similar to `name`, if one is similar at all.
fn nearest(parent: &Command, name: &str) -> Option<String> {
    let error = parent.clone().try_get_matches_from([parent.get_name(), name]).err()?;
    let Some(ContextValue::Strings(names)) = error.get(ContextKind::SuggestedSubcommand) else {
        return None;
    };
    // The most similar name is the last one.
    names.last().cloned()
}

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
