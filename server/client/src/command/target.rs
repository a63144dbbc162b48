//! The flags that all client commands share: the agent's address and the token.

use clap::Args;
use tribune_base::text::shell_word;

/// The agent that receives the requests of a command, and the settings for all of them.
#[derive(Args, Clone, Debug, Default)]
pub struct Target {
    /// The agent's address: `host:port`, `http://host:port`, `https://host:port` or `unix:///path`.
    /// [env: `CONSUL_HTTP_ADDR`] [default: `127.0.0.1:8500`]
    #[arg(long, value_name = "address", help_heading = HEADING)]
    pub http_addr: Option<String>,
    /// The access token. [env: `CONSUL_HTTP_TOKEN`]
    #[arg(long, value_name = "value", help_heading = HEADING)]
    pub token: Option<String>,
    /// A file that contains the access token. [env: `CONSUL_HTTP_TOKEN_FILE`]
    #[arg(long, value_name = "path", help_heading = HEADING)]
    pub token_file: Option<String>,
    /// The datacenter that answers the request. A command for one agent refuses any other than its own. [default: the agent's own]
    #[arg(long, value_name = "name", help_heading = HEADING)]
    pub datacenter: Option<String>,
    /// Accept a response from any server, even if it is older than the leader's state.
    #[arg(long, help_heading = HEADING)]
    pub stale: bool,
    /// A file of certificate authorities to trust. [env: `CONSUL_CACERT`]
    #[arg(long, value_name = "path", help_heading = HEADING)]
    pub ca_file: Option<String>,
    /// A directory of certificate authorities to trust. [env: `CONSUL_CAPATH`]
    #[arg(long, value_name = "path", help_heading = HEADING)]
    pub ca_path: Option<String>,
    /// The certificate to present. [env: `CONSUL_CLIENT_CERT`]
    #[arg(long, value_name = "path", help_heading = HEADING)]
    pub client_cert: Option<String>,
    /// The key of that certificate. [env: `CONSUL_CLIENT_KEY`]
    #[arg(long, value_name = "path", help_heading = HEADING)]
    pub client_key: Option<String>,
    /// The name the agent's certificate must have. [env: `CONSUL_TLS_SERVER_NAME`]
    #[arg(long, value_name = "name", help_heading = HEADING)]
    pub tls_server_name: Option<String>,
}

impl Target {
    /// Whether a flag makes sense only with TLS.
    pub fn has_tls_flags(&self) -> bool {
        [&self.ca_file, &self.ca_path, &self.client_cert, &self.client_key, &self.tls_server_name]
            .into_iter()
            .flatten()
            .any(|it| !it.is_empty())
    }

    /// The flags with which another command reaches the same data, each after a space. The secret of -token is omitted.
    pub fn to_flags(&self) -> String {
        let flags = [
            ("http-addr", &self.http_addr),
            ("datacenter", &self.datacenter),
            ("token-file", &self.token_file),
            ("ca-file", &self.ca_file),
            ("ca-path", &self.ca_path),
            ("client-cert", &self.client_cert),
            ("client-key", &self.client_key),
            ("tls-server-name", &self.tls_server_name),
        ];
        let mut text = String::new();
        for (name, value) in flags {
            if let Some(value) = value {
                text += &format!(" -{name}={}", shell_word(value));
            }
        }
        text
    }
}

/// A heading for the whole struct would also apply to the arguments that follow it in a command.
const HEADING: &str = "HTTP API Options";
