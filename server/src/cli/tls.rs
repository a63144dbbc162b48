//! `tribune tls`: creates a certificate authority and certificates, as files in the current directory.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use clap::{Args, Subcommand, value_parser};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, WallTime};
use tribune_io::tls::issue::{Authority, Key, Subject};
use tribune_io::{clock, entropy};

use super::terminal::{Failure, Terminal, describe};

#[derive(Debug, Subcommand)]
pub(crate) enum Tls {
    /// Create a certificate authority
    #[command(subcommand)]
    Ca(Ca),
    /// Create certificates
    #[command(subcommand)]
    Cert(Cert),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    Create(CreateCa),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    Create(CreateCert),
}

/// Create a certificate authority
#[derive(Args, Debug)]
pub(crate) struct CreateCa {
    /// For how many days the CA is valid.
    #[arg(long, default_value_t = 1_825, value_name = "int", value_parser = value_parser!(u16).range(1..))]
    days: u16,
    /// The DNS domain of the cluster.
    #[arg(long, default_value = "consul", value_name = "name")]
    domain: String,
    /// The name of the CA.
    #[arg(long, value_name = "name")]
    common_name: Option<String>,
    /// Limit the CA to the domain and localhost.
    #[arg(long)]
    name_constraint: bool,
    /// Another domain for -name-constraint. Can be repeated.
    #[arg(long, value_name = "name", requires = "name_constraint")]
    additional_name_constraint: Vec<String>,
}

/// Create a certificate for a server, for client agents or for the command line
#[derive(Args, Debug)]
pub(crate) struct CreateCert {
    /// Create the certificate of a server.
    #[arg(long)]
    server: bool,
    /// Create a certificate for client agents.
    #[arg(long)]
    client: bool,
    /// Create a certificate for HTTPS clients.
    #[arg(long)]
    cli: bool,
    /// The certificate of the CA.
    #[arg(long, default_value = "#DOMAIN#-agent-ca.pem", value_name = "path")]
    ca: String,
    /// The key of the CA.
    #[arg(long, default_value = "#DOMAIN#-agent-ca-key.pem", value_name = "path")]
    key: String,
    /// For how many days the certificate is valid.
    #[arg(long, default_value_t = 365, value_name = "int", value_parser = value_parser!(u16).range(1..))]
    days: u16,
    /// The datacenter.
    #[arg(long, default_value = "dc1", value_name = "name")]
    dc: String,
    /// The DNS domain of the cluster.
    #[arg(long, default_value = "consul", value_name = "name")]
    domain: String,
    /// The node name of the server, for the additional name NODE.server.DC.DOMAIN.
    #[arg(long, value_name = "name")]
    node: Option<String>,
    /// Another DNS name besides localhost. Can be repeated.
    #[arg(long, value_name = "name")]
    additional_dnsname: Vec<String>,
    /// Another IP address besides 127.0.0.1. Can be repeated.
    #[arg(long, value_name = "address")]
    additional_ipaddress: Vec<IpAddr>,
}

impl Tls {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Ca(Ca::Create(command)) => command.run(terminal),
            Self::Cert(Cert::Create(command)) => command.run(terminal),
        }
    }
}

impl CreateCa {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let files = file_names(&format!("{}-agent-ca", self.domain));
        if let Some(file) = files.iter().find(|it| Path::new(it).exists()) {
            return Err(format!("{file} already exists.").into());
        }
        let mut domains = Vec::new();
        if self.name_constraint {
            domains.clone_from(&self.additional_name_constraint);
            domains.extend([self.domain.clone(), "localhost".to_owned()]);
        }
        let unique = format!("Tribune Agent CA {}", u64::from_be_bytes(entropy::secret()));
        let (name, key) = (self.common_name.as_ref().unwrap_or(&unique), Key::generate());
        let authority = Authority::create(name, domains, &key, validity(self.days));
        let authority = authority.map_err(|error| format!("Error creating CA: {error}"))?;
        save(&files, &authority.certificate, &key, terminal)
    }
}

impl CreateCert {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let Self { dc, domain, .. } = self;
        let role = match (self.server, self.client, self.cli) {
            (true, false, false) => "server",
            (false, true, false) => "client",
            (false, false, true) => "cli",
            _ => return Err(Failure::new("Please provide either -server, -client, or -cli")),
        };
        if self.node.is_some() && !self.server {
            return Err(Failure::new("-node requires -server"));
        }
        let mut subject = Subject::of_role(role, dc, domain);
        subject.names.extend(self.node.iter().map(|it| format!("{it}.server.{dc}.{domain}")));
        subject.names.extend(self.additional_dnsname.iter().filter(|it| !it.is_empty()).cloned());
        subject.addresses.extend(&self.additional_ipaddress);

        let [ca, ca_key] = [&self.ca, &self.key].map(|it| it.replace("#DOMAIN#", domain));
        let read = |what, path| {
            crate::text::read(path)
                .map_err(|it| format!("Error reading {what}: open {path}: {}", describe(&it)))
        };
        let authority = Authority::from_pem(&read("CA", &ca)?, Secret(&read("CA key", &ca_key)?));
        let authority = authority.map_err(|error| format!("Error reading CA: {error}"))?;
        if self.server {
            terminal.line(SERVER_WARNING);
        }
        terminal.line(format!("==> Using {ca} and {ca_key}"));
        let key = Key::generate();
        let certificate = authority.issue(&subject, &key.public, validity(self.days));
        let certificate =
            certificate.map_err(|error| format!("Error creating certificate: {error}"))?;
        let mut names = (0_u64..).map(|n| file_names(&format!("{dc}-{role}-{domain}-{n}")));
        let files = names.find(|it| !it.iter().any(|it| Path::new(it).exists()));
        save(&files.expect("a number is free"), &certificate, &key, terminal)
    }
}

fn validity(days: u16) -> (WallTime, Duration) {
    (clock::wall(), Duration::from_hours(24) * days.into())
}

/// The files of a certificate and of its key.
fn file_names(stem: &str) -> [String; 2] {
    [format!("{stem}.pem"), format!("{stem}-key.pem")]
}

/// Writes two new files. Only the owner can read the key.
fn save(
    files: &[String; 2],
    certificate: &str,
    key: &Key,
    terminal: &mut Terminal<'_>,
) -> Result<(), Failure> {
    for (path, (text, mode)) in files.iter().zip([(certificate, 0o644), (&key.private.0, 0o600)]) {
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
        file.and_then(|mut it| it.write_all(text.as_bytes()))
            .map_err(|error| format!("Error writing {path}: {}", describe(&error)))?;
        terminal.line(format!("==> Saved {path}"));
    }
    Ok(())
}

const SERVER_WARNING: &str = "==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.";
