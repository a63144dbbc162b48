//! The flags of `template` and `env`. Each stands for a setting of their configuration files.

use std::collections::BTreeMap;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Value, json};

// The commands that have a flag.
pub(super) const FILES: u8 = 1;
pub(super) const VARIABLES: u8 = 2;
const BOTH: u8 = FILES | VARIABLES;

/// Each flag with its commands, its name, its setting, its value and its help. A switch has no value, and a value that
/// ends with `...` may be repeated.
#[rustfmt::skip]
const FLAGS: &[(u8, &str, &str, &str, &str)] = &[
    (BOTH, "once", "once", "", "Deliver once, and do not follow changes"),
    (FILES, "dry", "dry", "", "Print the files, and run nothing"),
    (FILES, "parse-only", "parse_only", "", "Only check the settings and the templates"),
    (VARIABLES, "service-query", "service.query", "query...", "Pass the id, name, address, tags and port of an instance of this service"),
    (VARIABLES, "service-format-id", "service.format_id", "format...", "The name of the variable with the id, for the query before it"),
    (VARIABLES, "service-format-name", "service.format_name", "format...", "The name of the variable with the name, for the query before it"),
    (VARIABLES, "service-format-address", "service.format_address", "format...", "The name of the variable with the address, for the query before it"),
    (VARIABLES, "service-format-tag", "service.format_tag", "format...", "The name of the variable with the tags, for the query before it"),
    (VARIABLES, "service-format-port", "service.format_port", "format...", "The name of the variable with the port, for the query before it"),
    (VARIABLES, "upcase", "upcase", "", "Write the names in capitals"),
    (VARIABLES, "sanitize", "sanitize", "", "Replace all but letters and digits in the names by _"),
    (VARIABLES, "pristine", "pristine", "", "Pass none of the own variables on"),
    (VARIABLES, "no-prefix", "no_prefix", "", "With =false, the names begin with their prefix"),
    (VARIABLES, "allow", "allow", "name...", "Let a key set PATH, or this variable that begins with LD_"),
    (BOTH, "wait", "wait", "min[:max]", "Apply changes after a pause of min, and after max at the latest"),
    (BOTH, "timeout", "timeout", "duration", "Fail if the first delivery takes longer, and name what is missing"),
    (BOTH, "cache-dir", "cache_dir", "path", "Keep the last good copy here, for a start while the cluster is down"),
    (BOTH, "report", "report", "name", "Report to `tribune delivery status` as an instance of this application"),
    (BOTH, "report-id", "report_id", "id", "The name of this instance. The default is its host with a random suffix"),
    (BOTH, "max-parallel", "max_parallel", "number", "How many instances with this -report take a change at once. A failure halts the others"),
    (BOTH, "min-healthy-time", "min_healthy_time", "duration", "How long the program must run until its keys count as good. The default is 5s"),
    (BOTH, "fall-back", "fall_back", "", "Return to the last good keys if new ones fail"),
    (BOTH, "exec", "exec.command", "command", "The program to run"),
    (FILES, "exec-reload-signal", "exec.reload_signal", "signal", "Send this after a change, instead of restarting the program"),
    (BOTH, "exec-kill-signal", "exec.kill_signal", "signal", "The signal that stops the program. The default is SIGINT"),
    (BOTH, "exec-kill-timeout", "exec.kill_timeout", "duration", "The time until SIGKILL follows. The default is 30s"),
    (BOTH, "exec-splay", "exec.splay", "duration", "The longest random pause before a change reaches the program"),
    (FILES, "exec-env-pristine", "exec.env.pristine", "", "Pass none of the own variables to the program"),
    (BOTH, "exec-env-custom", "exec.env.custom", "name=value...", "A variable for the program"),
    (BOTH, "exec-env-allowlist", "exec.env.allowlist", "pattern...", "Pass only these variables"),
    (BOTH, "exec-env-denylist", "exec.env.denylist", "pattern...", "Do not pass these variables"),
    (FILES, "default-left-delimiter", "default_delimiters.left", "text", "What opens an action"),
    (FILES, "default-right-delimiter", "default_delimiters.right", "text", "What closes an action"),
    (FILES, "template-error-fatal", "template_error_fatal", "", "Exit after an error in a template, instead of keeping the old file"),
    (BOTH, "reload-signal", "reload_signal", "signal", "The signal that reloads the settings. The default is SIGHUP"),
    (BOTH, "kill-signal", "kill_signal", "signal", "The signal that stops this process. The default is SIGINT"),
    (BOTH, "pid-file", "pid_file", "path", "A file for the process id"),
    (BOTH, "log-level", "log_level", "level", "err, warn or info. The default is warn"),
    (BOTH, "max-stale", "max_stale", "duration", "Start from the state of any server if there is no leader"),
    (BOTH, "consul-addr", "consul.address", "address", "The agent's address. The variables of the API options work too"),
    (BOTH, "consul-token", "consul.token", "token", "The access token"),
    (BOTH, "consul-token-file", "consul.token_file", "path", "A file that contains the access token"),
    (BOTH, "consul-auth", "consul.auth", "user:password", "Basic authentication, for a proxy"),
    (BOTH, "consul-ssl", "consul.ssl.enabled", "", "Connect with TLS"),
    (BOTH, "consul-ssl-verify", "consul.ssl.verify", "", "With =false, accept any certificate"),
    (BOTH, "consul-ssl-ca-cert", "consul.ssl.ca_cert", "path", "A file of certificate authorities to trust"),
    (BOTH, "consul-ssl-ca-path", "consul.ssl.ca_path", "path", "A directory of certificate authorities to trust"),
    (BOTH, "consul-ssl-cert", "consul.ssl.cert", "path", "The certificate to present"),
    (BOTH, "consul-ssl-key", "consul.ssl.key", "path", "The key of that certificate"),
    (BOTH, "consul-ssl-server-name", "consul.ssl.server_name", "name", "The name the agent's certificate must have"),
    (BOTH, "consul-retry", "consul.retry.enabled", "", "With =false, -once gives up at the first failed request"),
    (BOTH, "consul-retry-attempts", "consul.retry.attempts", "number", "The retries of -once, or 0 for no limit. The default is 12"),
    (BOTH, "consul-retry-backoff", "consul.retry.backoff", "duration", "The first pause after a failed request. The default is 250ms"),
    (BOTH, "consul-retry-max-backoff", "consul.retry.max_backoff", "duration", "The longest such pause. The default is 5s"),
    (BOTH, "version", "version", "", "Print the version"),
    // The help omits the spellings of other commands, older ones, and a flag that is refused.
    (BOTH, "http-addr", "consul.address", "address", ""),
    (BOTH, "token", "consul.token", "token", ""),
    (BOTH, "token-file", "consul.token_file", "path", ""),
    (BOTH, "ca-file", "consul.ssl.ca_cert", "path", ""),
    (BOTH, "ca-path", "consul.ssl.ca_path", "path", ""),
    (BOTH, "client-cert", "consul.ssl.cert", "path", ""),
    (BOTH, "client-key", "consul.ssl.key", "path", ""),
    (BOTH, "tls-server-name", "consul.ssl.server_name", "name", ""),
    (BOTH, "v", "version", "", ""),
    (FILES, "retry", "consul.retry.backoff", "duration", ""),
    (VARIABLES, "retry", "retry", "duration", ""),
    (VARIABLES, "consul", "consul.address", "address", ""),
    (VARIABLES, "auth", "consul.auth", "user:password", ""),
    (VARIABLES, "splay", "exec.splay", "duration", ""),
    (VARIABLES, "ssl", "consul.ssl.enabled", "", ""),
    (VARIABLES, "ssl-verify", "consul.ssl.verify", "", ""),
    (VARIABLES, "ssl-ca-cert", "consul.ssl.ca_cert", "path", ""),
    (VARIABLES, "ssl-cert", "consul.ssl.cert", "path", ""),
    (VARIABLES, "secret", "secret", "path", ""),
];

/// The flags that are accepted without effect, by the setting that the log names for them. `=` marks those with a value.
const WITHOUT_EFFECT: &[(&str, &str)] = &[
    ("deduplicate", "dedup"),
    ("syslog", "syslog syslog-facility= syslog-name="),
    ("log_file", "log-file= log-rotate-bytes= log-rotate-duration= log-rotate-max-files="),
    (
        "consul.transport",
        "consul-transport-dial-keep-alive= consul-transport-dial-timeout= \
         consul-transport-disable-keep-alives consul-transport-max-idle-conns-per-host= \
         consul-transport-tls-handshake-timeout=",
    ),
    (
        "vault",
        "vault-addr= vault-token= vault-agent-token-file= vault-renew-token vault-unwrap-token \
         vault-retry vault-retry-attempts= vault-retry-backoff= vault-retry-max-backoff= vault-ssl \
         vault-ssl-verify vault-ssl-ca-cert= vault-ssl-ca-path= vault-ssl-cert= vault-ssl-key= \
         vault-ssl-server-name= vault-namespace= vault-client-user-agent= vault-default-lease-duration= \
         vault-transport-dial-keep-alive= vault-transport-dial-timeout= vault-transport-disable-keep-alives \
         vault-transport-max-idle-conns-per-host= vault-transport-max-conns-per-host= \
         vault-transport-tls-handshake-timeout= vault-k8s-auth-role-name= vault-k8s-service-account-token= \
         vault-k8s-service-account-token-path= vault-k8s-service-mount-path=",
    ),
];

/// The flags of one command: name, setting, value and help.
fn flags(command: u8) -> impl Iterator<Item = [&'static str; 4]> {
    let own = FLAGS.iter().filter(move |it| it.0 & command != 0).map(|it| [it.1, it.2, it.3, it.4]);
    own.chain(WITHOUT_EFFECT.iter().flat_map(|(setting, names)| {
        names.split(' ').map(|name| match name.strip_suffix('=') {
            Some(name) => [name, setting, "value", ""],
            None => [name, setting, "", ""],
        })
    }))
}

#[derive(Debug)]
pub(super) struct Flags<const COMMAND: u8> {
    pub(super) files: Vec<String>,
    /// An object in the form of a file.
    pub(super) settings: Value,
}

impl<const COMMAND: u8> Args for Flags<COMMAND> {
    fn augment_args(command: Command) -> Command {
        let help = "A file of settings, or a directory of them. May be repeated";
        let config = ["config", "", "path...", help];
        command.args([config].into_iter().chain(flags(COMMAND)).map(|[name, _, value, help]| {
            let arg = Arg::new(name).long(name).help(help).hide(help.is_empty());
            match value.strip_suffix("...") {
                Some(value) => arg.value_name(value).action(ArgAction::Append),
                None if value.is_empty() => {
                    arg.value_name("bool").num_args(0..=1).require_equals(true)
                }
                None => arg.value_name(value),
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const COMMAND: u8> FromArgMatches for Flags<COMMAND> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |name| matches.get_many::<String>(name).into_iter().flatten().cloned();
        let mut settings = json!({});
        let mut of_services = BTreeMap::new();
        for [name, setting, value, _] in flags(COMMAND) {
            if let Some(setting) = setting.strip_prefix("service.") {
                let positions = matches.indices_of(name).into_iter().flatten();
                of_services.extend(positions.zip(values(name).map(|it| (setting, it))));
                continue;
            }
            let Some(last) = values(name).next_back() else { continue };
            *setting.split('.').fold(&mut settings, |block, name| &mut block[name]) =
                if value.ends_with("...") { values(name).collect() } else { last.into() };
        }
        if !of_services.is_empty() {
            settings["service"] = services(of_services.into_values());
        }
        Ok(Self { files: values("config").collect(), settings })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|it| *self = it)
    }
}

/// Each query begins a block, and the formats after it belong to that.
fn services(flags: impl Iterator<Item = (&'static str, String)>) -> Value {
    let mut blocks = Vec::<Value>::new();
    for (setting, value) in flags {
        match blocks.last_mut().filter(|_| setting != "query") {
            Some(block) => block[setting] = value.into(),
            None => blocks.push(json!({ setting: value })),
        }
    }
    blocks.into()
}
