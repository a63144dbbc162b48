//! The help texts: the commands in groups, the flags of each, and examples.

use clap::Command;

use super::{command_at, full_name, plain};

/// Returns the help text of the command with this path.
pub(super) fn usage(root: &Command, path: &[String]) -> String {
    let command = command_at(root, path);
    let line = synopsis(command, path);
    let mut text = if path.is_empty() {
        format!("Usage: {line}\n\n  {}\n{}", plain(root.get_about()), groups(root))
    } else {
        let template = "Usage: {usage}\n\n  {about}\n\n{all-args}";
        let mut command = command.clone().override_usage(line).help_template(template);
        // The documentation writes flags with one dash.
        command.render_help().to_string().replace(" --", " -").trim_end().to_owned()
    };
    let examples = examples(path);
    if !examples.is_empty() {
        text += "\n\nExamples:";
        for line in examples {
            text += &format!("\n  {line}");
        }
    }
    if command.has_subcommands() {
        let name = full_name(path).replacen("tribune", "tribune help", 1);
        text += &format!("\n\nRun \"{name} COMMAND\" for the flags and examples of a command.");
    }
    text
}

/// Returns the line that shows how to call `command`, which has this path.
pub(super) fn synopsis(command: &Command, path: &[String]) -> String {
    let name = full_name(path);
    match (path.is_empty(), command.has_subcommands()) {
        (true, _) => format!("{name} [--version] [--help] <command> [<args>]"),
        (false, true) => format!("{name} <subcommand> [options] [args]"),
        (false, false) => {
            let positionals = command.get_positionals().filter(|it| !it.is_hide_set());
            let names = positionals.flat_map(|it| it.get_value_names().unwrap_or_default());
            let names = names.map(|it| format!(" [{it}]")).collect::<String>();
            format!("{name} [options]{names}")
        }
    }
}

/// Returns the lines with the examples for the command with this path. In the file, its name heads them in brackets.
pub(super) fn examples(path: &[String]) -> Vec<&'static str> {
    let heading = format!("[{}]", full_name(path));
    let lines = include_str!("help/examples.txt").lines().skip_while(|it| *it != heading);
    lines.skip(1).take_while(|it| !it.is_empty()).collect()
}

fn groups(root: &Command) -> String {
    let width = root.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut text = String::new();
    for (title, names) in GROUPS {
        text += &format!("\n{title}:\n");
        for command in names.split(' ').filter_map(|it| root.find_subcommand(it)) {
            text += &format!("  {:width$}  {}\n", command.get_name(), plain(command.get_about()));
        }
    }
    text.trim_end().to_owned()
}

/// The commands of each group, the most common first.
const GROUPS: [(&str, &str); 7] = [
    ("Run an agent", "agent validate ready reload info monitor"),
    ("Services", "services catalog containers check maint config intention xds sync"),
    ("Keys and configuration", "kv flags env template delivery watch"),
    ("Locks and events", "lock elect locks sessions event exec"),
    (
        "The cluster",
        "status members datacenter operator top snapshot join leave force-leave rtt import debug bench",
    ),
    ("Security", "acl login logout join-token evict cluster-key keygen keyring tls"),
    ("Other", "completion manual chart version"),
];

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;
    use crate::cli::shim::{Line, find_command, translate};
    use crate::cli::{Cli, mistake, root};

    #[test]
    fn each_command_is_in_one_group() {
        let root = root();
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|it| it.1.split(' ')));
        let mut all = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn each_example_is_a_valid_call_of_its_command() {
        let root = root();
        for heading in
            include_str!("help/examples.txt").lines().filter_map(|it| it.strip_prefix('['))
        {
            let path =
                Vec::from_iter(heading.trim_end_matches(']').split(' ').skip(1).map(str::to_owned));
            assert!(find_command(&root, &path).2.is_empty(), "{heading}");
            let calls = Vec::from_iter(
                examples(&path).into_iter().filter_map(|it| it.strip_prefix("tribune ")),
            );
            assert!(!calls.is_empty(), "{heading}");
            for call in calls {
                let words = call.split(' ').take_while(|it| !["|", ">", ">>"].contains(it));
                let args = Vec::from_iter(words.map(str::to_owned));
                let Line::Run(words) = translate(&root, &args) else { panic!("{call}") };
                let matches = root.clone().try_get_matches_from(&words).unwrap();
                assert!(
                    Cli::from_arg_matches(&matches).is_ok() && args.starts_with(&path),
                    "{call}"
                );
                assert_eq!(
                    mistake::misplaced_flag(find_command(&root, &args).0, &args, &words),
                    None
                );
            }
        }
    }
}
