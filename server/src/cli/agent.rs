//! `tribune agent`: derives most command-line flags from configuration keys.
//!
//! A row of the table at the end of this file has the name of a flag and the key that it sets. The type of
//! the key determines the values that the flag accepts.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueEnum, value_parser};
use serde_json::{Map, Value};
use tribune_base::hcl::Format;

use super::terminal::{Failure, Terminal};
use crate::config::{BuildError, Config, Host, Kind, Sources, has_effect, kind_of};

/// Run an agent
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    dev: bool,
    format: Option<Language>,
    /// Files and directories, in the order of the command line.
    paths: Vec<PathBuf>,
    fragments: Vec<String>,
    /// The settings of all other flags, in the form of a configuration file.
    flags: Value,
    args: Vec<String>,
}

/// A configuration language.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Language {
    Hcl,
    Json,
}

impl From<Language> for Format {
    fn from(language: Language) -> Self {
        match language {
            Language::Hcl => Self::Hcl,
            Language::Json => Self::Json,
        }
    }
}

impl Agent {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<ExitCode, Failure> {
        if !self.args.is_empty() {
            // The words of a provider without quotes may include a secret.
            let hide = |it: &String| match it.split_once('=') {
                Some((key, _)) if key.contains("secret") || key.contains("token") => {
                    format!("{key}=hidden")
                }
                Some(_) | None => it.clone(),
            };
            let words: Vec<_> = self.args.iter().map(hide).collect();
            return Err(format!("==> Unexpected extra arguments: {words:?}").into());
        }
        let config = self.read().map_err(|error| format!("==> {error}"))?;
        _ = terminal.out.flush();
        let command = self.clone();
        Ok(crate::agent::run(config, std::sync::Arc::new(move || command.read())))
    }

    /// Reads the configuration from all sources that the command line names.
    fn read(&self) -> Result<Config, BuildError> {
        let mut sources = Sources::new(self.format.map(Into::into));
        if self.dev {
            sources.dev();
        }
        self.paths.iter().for_each(|it| sources.path(it));
        self.fragments.iter().for_each(|it| sources.fragment(it));
        sources.flags(&self.flags);
        sources.build(&Host::probe())
    }
}

impl Args for Agent {
    fn augment_args(command: Command) -> Command {
        let flag = |name: &'static str| Arg::new(name).long(name);
        let own = [
            flag("dev")
                .action(ArgAction::SetTrue)
                .help("Run a server that keeps everything in memory, for development."),
            flag("config-file")
                .action(ArgAction::Append)
                .value_parser(value_parser!(PathBuf))
                .help("A configuration file. Can be repeated."),
            flag("config-dir")
                .action(ArgAction::Append)
                .value_parser(value_parser!(PathBuf))
                .help("A directory of configuration files. Can be repeated."),
            flag("config-format")
                .value_parser(value_parser!(Language))
                .help("The format of files whose names do not end in .hcl or .json."),
            flag("hcl")
                .action(ArgAction::Append)
                .help("Configuration text, as a file would contain it. Can be repeated."),
        ];
        let keys = FLAGS.iter().map(|(name, path, help)| {
            let arg = flag(name).help(describe(path, help));
            match kind_of(path) {
                Kind::Bool => arg
                    .num_args(0..=1)
                    .require_equals(true)
                    .default_missing_value("true")
                    .value_parser(value_parser!(bool)),
                Kind::Int | Kind::Uint => arg.value_parser(value_parser!(i64)),
                Kind::Texts => arg.action(ArgAction::Append),
                Kind::TextMap => arg.action(ArgAction::Append).value_parser(pair),
                Kind::Float
                | Kind::Text
                | Kind::Duration
                | Kind::DurationMap
                | Kind::Blocks
                | Kind::Raw => arg,
            }
        });
        let rest = Arg::new("args").num_args(0..).hide(true);
        command.args(own).args(keys).arg(rest).about("Run an agent")
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Agent {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let many = |name: &str| {
            let values = matches.get_many::<PathBuf>(name).unwrap_or_default().cloned();
            matches.indices_of(name).unwrap_or_default().zip(values).collect::<Vec<_>>()
        };
        let mut paths = [many("config-file"), many("config-dir")].concat();
        paths.sort_by_key(|it| it.0);
        let texts = |name: &str| {
            matches.get_many::<String>(name).unwrap_or_default().cloned().collect::<Vec<_>>()
        };
        Ok(Self {
            dev: matches.get_flag("dev"),
            format: matches.get_one("config-format").copied(),
            paths: paths.into_iter().map(|it| it.1).collect(),
            fragments: texts("hcl"),
            flags: flags(matches),
            args: texts("args"),
        })
    }

    fn update_from_arg_matches(&mut self, _: &ArgMatches) -> Result<(), clap::Error> {
        Err(clap::Error::new(ErrorKind::InvalidSubcommand))
    }
}

/// Returns the settings of the flags in the table, nested like the paths of their keys.
fn flags(matches: &ArgMatches) -> Value {
    let mut all = Map::new();
    for (name, path, _) in FLAGS {
        if !matches.contains_id(name) {
            continue;
        }
        let texts = || matches.get_many::<String>(name).unwrap_or_default();
        let value = match kind_of(path) {
            Kind::Bool => matches.get_one::<bool>(name).copied().into(),
            Kind::Int | Kind::Uint => matches.get_one::<i64>(name).copied().into(),
            Kind::Texts => texts().map(String::as_str).collect(),
            Kind::TextMap => {
                let pairs = matches.get_many::<(String, Value)>(name).unwrap_or_default();
                pairs.cloned().collect::<Map<_, _>>().into()
            }
            Kind::Float
            | Kind::Text
            | Kind::Duration
            | Kind::DurationMap
            | Kind::Blocks
            | Kind::Raw => texts().next().map(String::as_str).into(),
        };
        let (group, leaf) = path.split_once('.').map_or((None, *path), |it| (Some(it.0), it.1));
        let fields = match group {
            None => &mut all,
            Some(group) => all
                .entry(group)
                .or_insert_with(|| Map::new().into())
                .as_object_mut()
                .expect("no path is both key and group"),
        };
        fields.insert(leaf.to_owned(), value);
    }
    Value::Object(all)
}

/// Returns the help text of the flag that sets the key at `path`.
fn describe(path: &str, help: &str) -> String {
    if has_effect(path) {
        help.to_owned()
    } else {
        format!("{help} Has no effect in this release.")
    }
}

/// Parses `name:value`.
fn pair(text: &str) -> Result<(String, Value), !> {
    let (name, value) = text.split_once(':').unwrap_or((text, ""));
    Ok((name.to_owned(), value.into()))
}

/// The flags, the configuration keys that they set, and their help texts.
const FLAGS: &[(&str, &str, &str)] = &[
    (
        "advertise",
        "advertise_addr",
        "The address that other agents of the datacenter use to reach this one.",
    ),
    (
        "advertise-wan",
        "advertise_addr_wan",
        "The address that servers of other datacenters use to reach this one.",
    ),
    (
        "allow-write-http-from",
        "http_config.allow_write_http_from",
        "Accept HTTP requests that change something only from this network (CIDR). Can be repeated.",
    ),
    ("alt-domain", "alt_domain", "A second DNS domain to answer for."),
    (
        "auto-reload-config",
        "auto_reload_config",
        "Read the configuration files again when they change.",
    ),
    ("bind", "bind_addr", "The address to listen on for other agents."),
    ("bootstrap", "bootstrap", "Start a cluster with this server alone. Prefer -bootstrap-expect."),
    (
        "bootstrap-expect",
        "bootstrap_expect",
        "Start a cluster as soon as this number of servers has found each other.",
    ),
    (
        "check_output_max_size",
        "check_output_max_size",
        "The maximum size of the output that is kept for each health check, in bytes.",
    ),
    ("client", "client_addr", "The address to listen on for HTTP and DNS."),
    (
        "cluster-key-file",
        "cluster_key_file",
        "A file with the output of `keygen`, for secure servers that start together.",
    ),
    (
        "containers",
        "containers.enabled",
        "Register the containers of Docker or Podman that have SERVICE_* labels or variables.",
    ),
    ("data-dir", "data_dir", "The directory for the agent's state."),
    ("datacenter", "datacenter", "The name of the agent's datacenter."),
    (
        "default-query-time",
        "default_query_time",
        "How long a blocking query waits if it does not specify a time.",
    ),
    (
        "disable-host-node-id",
        "disable_host_node_id",
        "With =false, derive a new node id from /etc/machine-id instead of drawing a random one.",
    ),
    ("disable-keyring-file", "disable_keyring_file", "Keep gossip keys in memory only."),
    ("dns-port", "ports.dns", "The port for DNS. -1 turns DNS off."),
    ("domain", "domain", "The DNS domain to answer for."),
    (
        "enable-local-script-checks",
        "enable_local_script_checks",
        "Allow script checks that are defined in configuration files.",
    ),
    (
        "enable-script-checks",
        "enable_script_checks",
        "Allow script checks from any source, including the HTTP API.",
    ),
    ("encrypt", "encrypt", "The key for encrypted gossip, as `keygen` prints it."),
    ("encrypt-file", "encrypt_file", "A file with the key of -encrypt."),
    ("grpc-port", "ports.grpc", "The port for gRPC."),
    ("grpc-tls-port", "ports.grpc_tls", "The port for gRPC with TLS."),
    ("http-port", "ports.http", "The port for HTTP. -1 turns HTTP off."),
    ("https-port", "ports.https", "The port for HTTPS."),
    ("join", "start_join", "The same as -retry-join."),
    ("join-token", "join_token", "The token for joining a secure cluster. Implies -secure."),
    ("join-token-file", "join_token_file", "A file with the token of -join-token."),
    ("join-wan", "start_join_wan", "The same as -retry-join-wan."),
    ("log-file", "log_file", "The file, or the directory with a final slash, to write the log to."),
    ("log-json", "log_json", "Write the log as JSON."),
    (
        "log-level",
        "log_level",
        "The lowest level that is logged: trace, debug, info, warn or error.",
    ),
    (
        "log-rotate-bytes",
        "log_rotate_bytes",
        "Start a new log file when the current one reaches this size.",
    ),
    ("log-rotate-duration", "log_rotate_duration", "Start a new log file after this time."),
    ("log-rotate-max-files", "log_rotate_max_files", "The number of old log files to keep."),
    ("max-query-time", "max_query_time", "The longest time that a blocking query may wait."),
    ("node", "node_name", "The name of this node. The default is the host name."),
    (
        "node-id",
        "node_id",
        "The id of this node, a UUID. The default is a random one, kept in the data directory.",
    ),
    ("node-meta", "node_meta", "Metadata of this node, as key:value. Can be repeated."),
    ("non-voting-server", "non_voting_server", "Accepted for compatibility. Use -read-replica."),
    ("pid-file", "pid_file", "The file to write the process id to."),
    (
        "primary-gateway",
        "primary_gateways",
        "The address of a mesh gateway of the primary datacenter. Can be repeated.",
    ),
    ("protocol", "protocol", "Accepted for compatibility."),
    ("raft-protocol", "raft_protocol", "Accepted for compatibility."),
    ("read-replica", "read_replica", "Run a server that replicates the state, but never votes."),
    ("recursor", "recursors", "A DNS server for names outside of the domain. Can be repeated."),
    ("rejoin", "rejoin_after_leave", "Join the previous cluster again after a leave."),
    ("retry-interval", "retry_interval", "The time between attempts of -retry-join."),
    ("retry-interval-wan", "retry_interval_wan", "The time between attempts of -retry-join-wan."),
    (
        "retry-join",
        "retry_join",
        "An agent to join, with retries until it succeeds. Can be repeated.",
    ),
    (
        "retry-join-wan",
        "retry_join_wan",
        "A server of another datacenter to join, with retries until it succeeds. Can be repeated.",
    ),
    ("retry-max", "retry_max", "Give up -retry-join after this many intervals. 0 means never."),
    (
        "retry-max-wan",
        "retry_max_wan",
        "Give up -retry-join-wan after this many intervals. 0 means never.",
    ),
    (
        "secure",
        "secure",
        "Turn on TLS, encrypted gossip and access control, with certificates that the cluster issues itself.",
    ),
    ("segment", "segment", "The network segment to join."),
    (
        "serf-lan-allowed-cidrs",
        "serf_lan_allowed_cidrs",
        "A network that members of the LAN pool may come from. Can be repeated.",
    ),
    ("serf-lan-bind", "serf_lan", "The address to listen on for the LAN pool."),
    ("serf-lan-port", "ports.serf_lan", "The port of the LAN pool."),
    (
        "serf-wan-allowed-cidrs",
        "serf_wan_allowed_cidrs",
        "A network that members of the WAN pool may come from. Can be repeated.",
    ),
    ("serf-wan-bind", "serf_wan", "The address to listen on for the WAN pool."),
    ("serf-wan-port", "ports.serf_wan", "The port of the WAN pool."),
    ("server", "server", "Run a server. Without this flag, the agent is a client."),
    ("server-port", "ports.server", "The port for calls from other agents."),
    ("syslog", "enable_syslog", "Write the log to syslog as well."),
    ("ui", "ui", "Serve the web interface."),
    ("ui-content-path", "ui_content_path", "The path of the web interface."),
    ("ui-dir", "ui_dir", "A directory with the files of the web interface."),
    ("xds-port", "ports.xds", "The port at which gRPC programs and Envoy follow services."),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::shim::{Line, translate};

    fn parsed(line: &str) -> Agent {
        let root = Command::new("t").subcommand(Agent::augment_args(Command::new("agent")));
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        let Line::Run(words) = translate(&root, &args) else { panic!("{line}") };
        let matches = root.try_get_matches_from(words).unwrap();
        Agent::from_arg_matches(matches.subcommand().unwrap().1).unwrap()
    }

    #[test]
    fn each_flag_sets_its_configuration_key() {
        let agent = parsed(
            "agent -dev -server=false -bootstrap -http-port 8501 -dns-port=-1 -retry-join a \
             -retry-join b -node-meta rack:1 -node-meta row:2 -retry-interval 5s -hcl a=1 -hcl b=2",
        );
        let want = serde_json::json!({
            "server": false, "bootstrap": true, "ports": { "http": 8501, "dns": -1 },
            "retry_join": ["a", "b"], "node_meta": { "rack": "1", "row": "2" },
            "retry_interval": "5s",
        });
        assert_eq!(agent.flags, want);
        assert!(agent.dev);
        assert_eq!(agent.fragments, ["a=1", "b=2"]);
    }

    #[test]
    fn files_and_directories_keep_the_order_of_the_command_line() {
        let agent = parsed("agent -config-file 1 -config-dir=2 -config-file 3 -config-format hcl");
        assert_eq!(agent.paths, ["1", "2", "3"].map(PathBuf::from));
        assert!(matches!(agent.format, Some(Language::Hcl)));
    }
}
