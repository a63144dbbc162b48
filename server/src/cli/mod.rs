//! The command line. Each command has a file; this one dispatches to them.
//!
//! Commands for one agent, such as `leave`, `reload`, `members` and `services register`, refuse any `-datacenter` but
//! the agent's own.

mod acl;
mod action;
mod agent;
mod authority;
mod bench;
mod catalog;
mod chart;
mod check;
mod completion;
mod config;
mod consumers;
mod containers;
mod datacenter;
mod debug;
mod delivery;
mod elect;
mod event;
mod exec;
mod flags;
mod force_leave;
mod format;
pub mod fuzz;
mod help;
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
mod mistake;
mod monitor;
mod operator;
mod pattern;
mod ready;
#[cfg(test)]
mod reference;
mod reload;
mod rtt;
mod service;
mod sessions;
mod shell;
mod shim;
mod snapshot;
mod status;
mod sync;
mod tls;
mod top;
mod validate;
mod version;
mod watch;
mod xds;

use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use tribune_client::command::hint::Hints;
use tribune_client::command::{client, table, target, terminal};

use help::usage;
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
    /// Check the memory or a disk of this machine, as a script check
    #[command(subcommand)]
    Check(check::Check),
    /// Replace the key behind the certificates and secrets of the cluster
    #[command(subcommand)]
    ClusterKey(authority::ClusterKey),
    Completion(completion::Completion),
    /// Manage configuration entries, and review the configuration of a Consul agent
    #[command(subcommand)]
    Config(config::Config),
    Containers(containers::Containers),
    /// Move the primary datacenter, share keys among datacenters, and drain one
    #[command(subcommand)]
    Datacenter(datacenter::Datacenter),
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
    Locks(sessions::Locks),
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
    Sessions(sessions::Sessions),
    /// Save, restore and inspect backups of the servers' state
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    Status(status::Status),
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
    let (input, out, err) = (&mut io::stdin(), &mut io::stdout(), &mut io::stderr());
    let mut terminal = Terminal::new(env.into_iter().collect(), input, out, err);
    terminal.tty = invocation::tty();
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
        Line::Help { path, unknown } => {
            terminal.line(usage(&root, &path));
            if let Some(name) = unknown {
                terminal.note(mistake::unknown_command(&root, &path, &name));
            }
            ExitCode::SUCCESS
        }
        Line::NoCommand(path) => {
            terminal.note(usage(&root, &path));
            if path.len() < args.len() {
                terminal.hint(
                    "Flags stand after the whole command, as in `tribune kv get -recurse app/`.",
                );
            }
            if path.is_empty() { ExitCode::from(127) } else { code_for_mistake(&path) }
        }
        Line::UnknownCommand { path, name } => {
            terminal.note(mistake::unknown_command(&root, &path, &name));
            if path.is_empty() { ExitCode::from(127) } else { code_for_mistake(&path) }
        }
        Line::UnknownFlag { path, name } => {
            terminal.note(mistake::unknown_flag(&root, &path, &name));
            code_for_mistake(&path)
        }
        Line::BadFlag { path, message } => {
            terminal.note(message);
            terminal.hint(mistake::see_flags(&path));
            code_for_mistake(&path)
        }
        Line::Run(words) => run_command(&root, args, &words, terminal),
    }
}

/// The exit code for a wrong use of the command at `path`.
fn code_for_mistake(path: &[String]) -> ExitCode {
    match path.first().map(String::as_str) {
        // Monitors and script checks read 1 as a warning.
        Some("check" | "status") => ExitCode::from(check::UNKNOWN),
        _ => ExitCode::FAILURE,
    }
}

/// `words` is the translation of `args`. The hints follow all that the command prints.
fn run_command(
    root: &clap::Command,
    args: &[String],
    words: &[String],
    terminal: &mut Terminal<'_>,
) -> ExitCode {
    let (command, path, _) = shim::find_command(root, args);
    if let Some(name) = mistake::misplaced_flag(command, args, words) {
        terminal.note(format!("Error! The flag -{name} stands after an argument"));
        terminal.hint(
            "Put flags before the arguments. If it is an argument, put -- before the first one.",
        );
        return code_for_mistake(&path);
    }
    let parsed = root.clone().try_get_matches_from(words);
    let hints = terminal.hints.clone();
    let (code, hint) =
        match parsed.and_then(|it| Cli::from_arg_matches(&it)).map(|it| it.command.run(terminal)) {
            Ok(Ok(ExitCode::SUCCESS)) => {
                (ExitCode::SUCCESS, hints.for_result().filter(|_| format::is_offered_by(command)))
            }
            Ok(Ok(code)) => (code, hints.take_for_failure(None)),
            Ok(Err(failure)) => {
                let hint = hint_for(&failure, command, &path, &hints);
                (failure.report(terminal, &usage(root, &path)), hint)
            }
            Err(error) => {
                terminal.note(mistake::explain(&error));
                (code_for_mistake(&path), Some(mistake::for_value(&error, &path)))
            }
        };
    if let Some(hint) = hint {
        terminal.hint(hint);
    }
    code
}

fn hint_for(
    failure: &Failure,
    command: &clap::Command,
    path: &[String],
    hints: &Hints,
) -> Option<String> {
    let for_request = hints.take_for_failure(failure.message.as_deref());
    match &failure.message {
        _ if for_request.is_some() || failure.usage.is_some() => for_request,
        Some(message) => mistake::for_arguments(message, path).or_else(|| hints.for_result()),
        None => hints.for_result().filter(|_| format::is_offered_by(command)),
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
            Self::Check(command) => command.run(terminal),
            Self::ClusterKey(command) => command.run(terminal),
            Self::Completion(command) => command.run(terminal),
            Self::Config(command) => command.run(terminal),
            Self::Containers(command) => command.run(terminal),
            Self::Datacenter(command) => command.run(terminal),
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
            Self::Locks(command) => command.run(terminal),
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
            Self::Sessions(command) => command.run(terminal),
            Self::Snapshot(command) => command.run(terminal),
            Self::Status(command) => return command.run(terminal),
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

/// Returns all commands that have no subcommands, with their paths.
fn leaves(command: &clap::Command) -> Vec<(Vec<String>, &clap::Command)> {
    if !command.has_subcommands() {
        return vec![(Vec::new(), command)];
    }
    let mut all = Vec::new();
    for child in command.get_subcommands() {
        for (mut path, leaf) in leaves(child) {
            path.insert(0, child.get_name().to_owned());
            all.push((path, leaf));
        }
    }
    all
}

/// A number with its noun: `1 key`, `2 keys`.
fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// How long ago a time of the API was: `4 min`.
fn age(time: &str) -> Option<String> {
    let time = tribune_api::history::parse_time(time)?;
    Some(tribune_api::traffic::period_text(
        tribune_io::clock::wall().0.saturating_sub(time.0) / 1_000,
    ))
}

/// Parses `name=value`.
fn assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or_else(|| format!("Missing \"=\" value in argument: {text}"))?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests;
