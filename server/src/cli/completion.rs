//! `tribune completion`
//!
//! The scripts ask the binary for suggestions, so they fit every release. The generators for clap are of no
//! use here, because they write flags with two dashes.
//!
//! Tab completes commands, options, keys, services, nodes and datacenters. The options that the user has typed and the
//! exported variables choose the agent and the token.

mod names;

use clap::{Args, Command};

use super::shim::{find_command, is_switch};
use super::terminal::{Failure, Terminal};
use super::{flags, plain, root};

/// Print the completion script for bash, fish or zsh
#[derive(Args, Debug)]
pub(crate) struct Completion {
    /// Print the suggestions for the last argument, as the scripts need them.
    #[arg(long, hide = true)]
    suggest: bool,
    #[arg(value_name = "SHELL")]
    args: Vec<String>,
}

impl Completion {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.suggest {
            let root = root();
            let names = names::suggest(&root, &self.args, terminal)
                .into_iter()
                .map(|it| (it, String::new()));
            for (word, help) in suggest(&root, &self.args).into_iter().chain(names) {
                terminal.line(format!("{word}\t{help}"));
            }
            return Ok(());
        }
        let script = match self.args.join(" ").as_str() {
            "bash" => include_str!("completion/tribune.bash"),
            "fish" => include_str!("completion/tribune.fish"),
            "zsh" => include_str!("completion/tribune.zsh"),
            _ => return Err(Failure::new("Name one shell: bash, fish or zsh")),
        };
        terminal.line(script.trim_end());
        Ok(())
    }
}

/// Returns the words that complete the last of `words`, with their descriptions. Without any, shells suggest
/// files.
fn suggest(root: &Command, words: &[String]) -> Vec<(String, String)> {
    let Some((last, before)) = words.split_last() else { return Vec::new() };
    let before = Vec::from_iter(before.iter().filter(|it| *it != "help").cloned());
    let (command, _, arguments) = find_command(root, &before);
    let flag = |word: &str| {
        let name = word.strip_prefix('-')?.trim_start_matches('-');
        flags(command).find(|it| it.0 == name).map(|it| it.1)
    };
    let values = |flag: &clap::Arg, prefix: &str| {
        let values = flag.get_possible_values();
        values
            .iter()
            .map(|it| (format!("{prefix}{}", it.get_name()), plain(it.get_help())))
            .collect()
    };
    let mut all: Vec<_> =
        if let Some(flag) = arguments.last().and_then(|it| flag(it)).filter(|it| !is_switch(it)) {
            values(flag, "")
        } else if let Some((name, _)) = last.split_once('=') {
            flag(name).map(|it| values(it, &format!("{name}="))).unwrap_or_default()
        } else if last.starts_with('-') {
            flags(command).map(|(name, it)| (format!("-{name}"), plain(it.get_help()))).collect()
        } else {
            let commands = command.get_subcommands().filter(|_| arguments.is_empty());
            commands.map(|it| (it.get_name().to_owned(), plain(it.get_about()))).collect()
        };
    all.retain(|it| it.0.starts_with(last));
    all
}

#[test]
fn commands_flags_and_values_are_suggested() {
    let cases = [
        ("key", "keygen keyring"),
        ("help kv g", "get"),
        ("acl policy cr", "create"),
        ("kv get -rec", "-recurse"),
        ("kv get -recurse -tok", "-token -token-file"),
        ("version -format ", "pretty json"),
        ("version -format=j", "-format=json"),
        ("agent -data-dir ", ""),
        ("completion -s", ""),
        ("unknown k", ""),
    ];
    let root = root();
    for (line, want) in cases {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let got: Vec<_> = suggest(&root, &words).into_iter().map(|it| it.0).collect();
        assert_eq!(got.join(" "), want, "{line}");
    }
}
