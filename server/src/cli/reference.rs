//! Generates the book's page of commands from their declarations.

use clap::{Arg, Args as _, Command, CommandFactory as _};

use super::help::examples;
use super::target::Target;
use super::{Cli, command_at, usage};
use tribune_golden::{check_page, table};

#[test]
fn the_page_of_commands_is_current() {
    let (mut root, mut shared) =
        (Cli::command(), Target::augment_args(Command::new("").disable_help_flag(true)));
    root.build();
    shared.build();
    let shared = arguments(&shared);
    let overview = visible(&root).map(|it| [format!("[`{0}`](#{0})", it.get_name()), about(it)]);
    let mut page = INTRODUCTION.to_owned() + &table(["Command", "Purpose"], overview);
    page += "\n## API options\n\nThe commands that call an agent share these flags.\n";
    page += &table(TITLES, shared.clone());
    page += VARIABLES;
    page += &subcommands(&root, &[], &shared);
    check_page("commands.md", "server/src/cli", &page);
}

/// Describes all commands below `parent`, with a link instead of the `shared` arguments.
fn subcommands(root: &Command, parent: &[String], shared: &[[String; 2]]) -> String {
    let mut text = String::new();
    for command in visible(command_at(root, parent)) {
        let path = [parent, &[command.get_name().to_owned()]].concat();
        text +=
            &format!("\n#{} {}\n\n{}.\n", "#".repeat(path.len()), path.join(" "), about(command));
        if command.has_subcommands() {
            text += &subcommands(root, &path, shared);
            continue;
        }
        let usage = usage(root, &path);
        text += &format!("\n`{}`", usage.lines().next().unwrap().trim_start_matches("Usage: "));
        let mut rows = arguments(command);
        if shared.iter().all(|it| rows.contains(it)) {
            rows.retain(|it| !shared.contains(it));
            text += ", with the [API options](#api-options)";
        }
        text += "\n";
        text += &table(TITLES, rows);
        let examples = examples(&path);
        if !examples.is_empty() {
            text += &table(
                ["Example"],
                examples.iter().filter(|it| !it.starts_with('#')).map(|it| [format!("`{it}`")]),
            );
        }
    }
    text
}

fn visible(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|it| !it.is_hide_set())
}

fn about(command: &Command) -> String {
    escape(&command.get_about().expect("each command has a description").to_string())
}

fn arguments(command: &Command) -> Vec<[String; 2]> {
    let row = |arg: &Arg| [format!("`{}`", arg.to_string().replace("--", "-")), meaning(arg)];
    command.get_arguments().filter(|it| !it.is_hide_set()).map(row).collect()
}

fn meaning(arg: &Arg) -> String {
    let mut text = escape(&arg.get_help().map(ToString::to_string).unwrap_or_default());
    let default = arg.get_default_values().first().filter(|it| !it.is_empty());
    if let Some(default) = default.filter(|_| arg.get_action().takes_values()) {
        text += &format!(" [default: `{}`]", default.display());
    }
    let values: Vec<_> =
        arg.get_possible_values().iter().map(|it| it.get_name().to_owned()).collect();
    if !values.is_empty() && values[0] != "true" {
        text += &format!(" [one of `{}`]", values.join("`, `"));
    }
    text
}

/// Keeps the text outside of backticks from being read as markup.
fn escape(text: &str) -> String {
    let mut pieces: Vec<_> = text.split('`').map(str::to_owned).collect();
    for piece in pieces.iter_mut().step_by(2) {
        *piece = piece.replace('<', "\\<").replace('*', "\\*");
    }
    pieces.join("`")
}

const TITLES: [&str; 2] = ["Argument", "Meaning"];

const INTRODUCTION: &str = "# Commands

A flag has one dash or two, and its value follows `=` or a space. Flags stand before the other arguments. Each
command explains itself with `-help`. [The command line](../cli.md) describes output, hints and completion.
";

const VARIABLES: &str = "
## Environment variables

Commands also read these variables, which have no flag among the API options.

| Variable | Meaning |
| --- | --- |
| `CONSUL_HTTP_SSL` | With `true`, an address without `https://` is also called over TLS. |
| `CONSUL_HTTP_SSL_VERIFY` | With `false`, the agent's certificate is not verified. |
| `CONSUL_HTTP_AUTH` | `user:password` for basic authentication at a proxy in front of the agent. |
| `CONSUL_TOKEN`, `CONSUL_TOKEN_FILE` | For `env` and `template`: other names of `CONSUL_HTTP_TOKEN` and `CONSUL_HTTP_TOKEN_FILE`. |
| `CONSUL_TEMPLATE_LOG`, `CONSUL_TEMPLATE_LOG_LEVEL` | For `template`: the level of its log, unless a flag or a file sets one. |

Commands set these variables of Consul for the programs that they start.

| Variable | Meaning |
| --- | --- |
| `CONSUL_INDEX` | The index of the change, for the handler of `watch` or of an agent's watch. |
| `CONSUL_LOCK_HELD` | `true`, for the command of `lock`. |
";
