//! The command line. Each command has a file; this one dispatches to them.

mod acl;
mod action;
mod agent;
mod authority;
mod bench;
mod catalog;
mod chart;
mod completion;
mod config;
mod consumers;
mod containers;
mod debug;
mod delivery;
mod elect;
mod event;
mod exec;
mod flags;
mod force_leave;
#[doc(hidden)]
pub mod fuzz;
mod info;
mod intention;
mod invocation;
mod join;
mod keygen;
mod keyring;
mod kv;
mod leave;
mod lock;
mod maint;
mod manual;
mod members;
mod migrate;
mod monitor;
mod operator;
mod pattern;
mod ready;
#[cfg(test)]
mod reference;
mod reload;
mod rtt;
mod service;
mod shell;
mod shim;
mod snapshot;
mod sync;
mod tls;
mod top;
mod unknown;
mod validate;
mod version;
mod watch;
mod xds;

use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use tribune_client::command::{client, table, target, terminal};

use shim::Line;
use terminal::{Failure, Terminal};

/// Service discovery, health checking and shared configuration
#[derive(Debug, Parser)]
#[command(name = "tribune", disable_help_flag = true, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Manage tokens, policies, roles and auth methods
    #[command(subcommand)]
    Acl(acl::Acl),
    Agent(Box<agent::Agent>),
    Bench(Box<bench::Bench>),
    /// List datacenters, nodes and services
    #[command(subcommand)]
    Catalog(catalog::Catalog),
    /// The steps that the Helm chart runs in its pods
    #[command(subcommand)]
    Chart(chart::Chart),
    /// Replace the key behind the certificates and secrets of the cluster
    #[command(subcommand)]
    ClusterKey(authority::ClusterKey),
    Completion(completion::Completion),
    /// Manage configuration entries, and review the configuration of a Consul agent
    #[command(subcommand)]
    Config(config::Config),
    Containers(containers::Containers),
    Debug(debug::Capture),
    /// Show which instances of an application run which version of its keys
    #[command(subcommand)]
    Delivery(delivery::Delivery),
    Elect(elect::Elect),
    Env(delivery::Env),
    Event(event::Event),
    /// End the connections of a node, and its right to a certificate
    Evict(authority::Named),
    Exec(exec::Exec),
    /// Import and export feature flags in the format of flagd
    #[command(subcommand)]
    Flags(flags::Flags),
    ForceLeave(force_leave::ForceLeave),
    Import(Box<tribune_import::Import>),
    Info(info::Info),
    /// Create, list, check and delete intentions
    #[command(subcommand)]
    Intention(intention::Intention),
    Join(join::Join),
    /// Create, list and delete the tokens for joining a secure cluster
    #[command(subcommand)]
    JoinToken(authority::JoinToken),
    Keygen(keygen::Keygen),
    Keyring(keyring::Keyring),
    /// Read, write, export and import keys
    #[command(subcommand)]
    Kv(kv::Kv),
    Leave(leave::Leave),
    Lock(lock::Lock),
    Login(acl::login::Login),
    Logout(acl::login::Logout),
    Maint(maint::Maint),
    Manual(manual::Manual),
    Members(members::Members),
    Monitor(monitor::Monitor),
    /// Diagnose the cluster, and inspect and change the Raft configuration and autopilot
    #[command(subcommand)]
    Operator(operator::Operator),
    Ready(ready::Ready),
    Reload(reload::Reload),
    Rtt(rtt::Rtt),
    /// List and show services, and register them with the local agent
    #[command(subcommand)]
    Services(service::Services),
    /// Save, restore and inspect backups of the servers' state
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Copy the Services of Kubernetes to the catalog
    #[command(subcommand)]
    Sync(sync::Sync),
    Template(delivery::Template),
    /// Create a certificate authority and certificates
    #[command(subcommand)]
    Tls(tls::Tls),
    Top(top::Top),
    Validate(validate::Validate),
    Version(version::Version),
    Watch(watch::Watch),
    /// Connect gRPC programs and Envoy to the agent, and show what they follow
    #[command(subcommand)]
    Xds(xds::Xds),
}

/// Runs the command that the process was started with.
pub fn run() -> ExitCode {
    let (args, env) = match invocation::read() {
        Ok(it) => it,
        Err(reason) => {
            _ = writeln!(io::stderr(), "{reason}");
            return ExitCode::FAILURE;
        }
    };
    let mut terminal = Terminal {
        env: env.into_iter().collect(),
        input: &mut io::stdin(),
        out: &mut io::stdout(),
        err: &mut io::stderr(),
    };
    dispatch(&args, &mut terminal)
}

/// Returns the declarations of all commands.
fn root() -> clap::Command {
    let mut root = Cli::command();
    root.build();
    root
}

fn dispatch(args: &[String], terminal: &mut Terminal<'_>) -> ExitCode {
    let root = root();
    match shim::translate(&root, args) {
        Line::Version => {
            version::pretty(terminal);
            ExitCode::SUCCESS
        }
        Line::Help(path) => {
            terminal.line(usage(&root, &path));
            ExitCode::SUCCESS
        }
        Line::NoCommand(path) => {
            terminal.note(usage(&root, &path));
            if path.is_empty() { ExitCode::from(127) } else { ExitCode::FAILURE }
        }
        Line::UnknownCommand { path, name } => {
            terminal.note(unknown::explain(command_at(&root, &path), &full_name(&path), &name));
            if path.is_empty() { ExitCode::from(127) } else { ExitCode::FAILURE }
        }
        Line::BadFlag { path, message } => bad_flag(&root, &path, &message, terminal),
        Line::Run(words) => run_command(&root, &words, terminal),
    }
}

fn run_command(root: &clap::Command, words: &[String], terminal: &mut Terminal<'_>) -> ExitCode {
    let path = words[1..].iter().take_while(|it| !it.starts_with('-'));
    let path: Vec<_> = path.cloned().collect();
    let parsed = root.clone().try_get_matches_from(words);
    match parsed.and_then(|it| Cli::from_arg_matches(&it)) {
        Ok(cli) => cli
            .command
            .run(terminal)
            .unwrap_or_else(|failure| failure.report(terminal, &usage(root, &path))),
        Err(error) => bad_flag(root, &path, &explain(&error), terminal),
    }
}

impl Command {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<ExitCode, Failure> {
        if let Self::Elect(_) | Self::Lock(_) | Self::Watch(_) = self
            && let Some(ended) = tribune_client::supervisor::init::run([])
        {
            return Ok(ended.map_err(|it| format!("Error starting: {it}"))?.into());
        }
        match self {
            Self::Acl(command) => command.run(terminal),
            Self::Agent(command) => return command.run(terminal),
            Self::Bench(command) => command.run(terminal),
            Self::Catalog(command) => command.run(terminal),
            Self::Chart(command) => command.run(terminal),
            Self::ClusterKey(command) => command.run(terminal),
            Self::Completion(command) => command.run(terminal),
            Self::Config(command) => command.run(terminal),
            Self::Containers(command) => command.run(terminal),
            Self::Debug(command) => command.run(terminal),
            Self::Delivery(command) => command.run(terminal),
            Self::Elect(command) => command.run(terminal),
            Self::Env(command) => return command.run(terminal),
            Self::Event(command) => command.run(terminal),
            Self::Evict(command) => command.evict(terminal),
            Self::Exec(command) => command.run(terminal),
            Self::Flags(command) => command.run(terminal),
            Self::ForceLeave(command) => command.run(terminal),
            Self::Import(command) => command.run(terminal),
            Self::Info(command) => command.run(terminal),
            Self::Intention(command) => command.run(terminal),
            Self::Join(command) => command.run(terminal),
            Self::JoinToken(command) => command.run(terminal),
            Self::Keygen(command) => command.run(terminal),
            Self::Keyring(command) => command.run(terminal),
            Self::Kv(command) => command.run(terminal),
            Self::Leave(command) => command.run(terminal),
            Self::Lock(command) => command.run(terminal),
            Self::Login(command) => command.run(terminal),
            Self::Logout(command) => command.run(terminal),
            Self::Maint(command) => command.run(terminal),
            Self::Manual(command) => command.run(terminal),
            Self::Members(command) => command.run(terminal),
            Self::Monitor(command) => command.run(terminal),
            Self::Operator(command) => command.run(terminal),
            Self::Ready(command) => command.run(terminal),
            Self::Reload(command) => command.run(terminal),
            Self::Rtt(command) => command.run(terminal),
            Self::Services(command) => command.run(terminal),
            Self::Snapshot(command) => command.run(terminal),
            Self::Xds(command) => command.run(terminal),
            Self::Sync(command) => command.run(terminal),
            Self::Template(command) => return command.run(terminal),
            Self::Tls(command) => command.run(terminal),
            Self::Top(command) => command.run(terminal),
            Self::Validate(command) => command.run(terminal),
            Self::Version(command) => command.run(terminal),
            Self::Watch(command) => command.run(terminal),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

fn bad_flag(
    root: &clap::Command,
    path: &[String],
    message: &str,
    terminal: &mut Terminal<'_>,
) -> ExitCode {
    terminal.note(message);
    terminal.note(usage(root, path).replacen("Usage: ", "Usage:\n  ", 1));
    ExitCode::FAILURE
}

/// Returns the help text of the command with this path.
fn usage(root: &clap::Command, path: &[String]) -> String {
    let command = command_at(root, path);
    let line = synopsis(command, path);
    let template = "Usage: {usage}\n\n  {about}\n\n{all-args}";
    let mut command = command.clone().override_usage(line).help_template(template);
    // The documentation writes flags with one dash.
    let text = command.render_help().to_string().replace(" --", " -");
    text.trim_end().to_owned()
}

/// Returns the line that shows how to call `command`, which has this path.
fn synopsis(command: &clap::Command, path: &[String]) -> String {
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

/// Returns the documented flags of a command, with their names.
fn flags(command: &clap::Command) -> impl Iterator<Item = (&str, &clap::Arg)> {
    command
        .get_arguments()
        .filter(|it| !it.is_hide_set())
        .filter_map(|it| Some((it.get_long()?, it)))
}

/// Returns a text of the help without styles, in one line.
fn plain(text: Option<&clap::builder::StyledStr>) -> String {
    text.map(|it| it.to_string().replace('\n', " ")).unwrap_or_default()
}

fn command_at<'a>(root: &'a clap::Command, path: &[String]) -> &'a clap::Command {
    path.iter().fold(root, |command, name| command.find_subcommand(name).unwrap_or(command))
}

/// Returns the name of a command as users type it: `tribune kv get` for the path `kv`, `get`.
fn full_name(path: &[String]) -> String {
    path.iter().fold("tribune".to_owned(), |full, name| full + " " + name)
}

/// Describes an error of clap in the words of the original's flag library.
fn explain(error: &clap::Error) -> String {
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

/// Parses `name=value`.
fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or_else(|| format!("Missing \"=\" value in argument: {text}"))?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests;
