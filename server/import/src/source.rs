//! The systems that data comes from, and the names that their keys get.
//!
//! If one of the listed servers of etcd or ZooKeeper fails, the import uses the next one.

use std::collections::BTreeMap;
use std::{fs, io};

use clap::Args;
use serde_json::json;
use tribune_client::command::client::Client;
use tribune_client::command::target::Target;
use tribune_client::command::terminal::{Terminal, describe};

use super::object::{Id, Kind, Object, Objects, Omission, Part, shows};
use super::rebuilt::Lineage;
use super::scope::{self, Scope};
use super::{consul, etcd, snapshot, zookeeper};

#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Source Options")]
pub(super) struct SourceFlags {
    /// The HTTP address of a Consul agent.
    #[arg(long, value_name = "address")]
    consul: Option<String>,
    /// A file of `consul snapshot save`.
    #[arg(long, value_name = "path", conflicts_with_all = [
        "source_token", "source_token_file", "source_ca_file", "source_client_cert", "source_client_key",
        "source_tls_server_name",
    ])]
    pub(super) snapshot: Option<String>,
    /// The client addresses of etcd servers, separated by commas.
    #[arg(long, value_name = "address")]
    etcd: Option<String>,
    /// The client addresses of ZooKeeper servers, separated by commas, and perhaps a root: a:2181,b:2181/app.
    #[arg(long, value_name = "address")]
    zookeeper: Option<String>,
    /// Copy only the keys with this prefix.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "string")]
    pub(super) source_prefix: String,
    /// Add this prefix to every key.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "string")]
    prefix: String,
    /// Also copy etcd's keys with a lease and ZooKeeper's ephemeral nodes, as permanent keys.
    #[arg(long, conflicts_with_all = ["consul", "snapshot"])]
    ephemeral: bool,
    /// A management token of Consul, or user:password for etcd and ZooKeeper.
    #[arg(long, value_name = "value")]
    source_token: Option<String>,
    /// A file that contains the source's token.
    #[arg(long, value_name = "path")]
    source_token_file: Option<String>,
    /// The certificate authorities of the source.
    #[arg(long, value_name = "path")]
    source_ca_file: Option<String>,
    /// The certificate to present to the source.
    #[arg(long, value_name = "path")]
    source_client_cert: Option<String>,
    /// The key of that certificate.
    #[arg(long, value_name = "path")]
    source_client_key: Option<String>,
    /// The name the source's certificate must have.
    #[arg(long, value_name = "name")]
    source_tls_server_name: Option<String>,
}

pub(super) struct Source<'a> {
    flags: &'a SourceFlags,
    system: System,
    /// `user:password` for etcd or ZooKeeper.
    credentials: Option<String>,
    /// The names of Consul's keys at the last pass, with their indexes.
    known: BTreeMap<String, u64>,
}

enum System {
    Consul(Client),
    /// The objects that have not been read yet, and the ids that all objects get in the target.
    Snapshot(Objects, Vec<Id>),
    Etcd(Servers),
    /// With the root of all paths.
    ZooKeeper(Servers, String),
}

/// Servers that have the same data.
struct Servers {
    /// The first one is in use. Invariant: not empty.
    clients: Vec<Client>,
}

/// A key of etcd or a node of ZooKeeper.
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    /// In base64.
    pub(super) value: String,
    pub(super) state: State,
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum State {
    Permanent,
    /// It ends with its lease or session.
    Ephemeral,
    /// The user may read neither its value nor the names of its children.
    Unreadable,
}

impl Servers {
    /// Tries each server until one succeeds, and stays with that one.
    fn ask<T>(
        &mut self,
        mut request: impl FnMut(&mut Client) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut errors = Vec::new();
        for _ in 0..self.clients.len() {
            match request(&mut self.clients[0]) {
                Ok(answer) => return Ok(answer),
                Err(error) => errors.push(error),
            }
            self.clients.rotate_left(1);
        }
        errors.dedup();
        Err(errors.join("; "))
    }
}

impl<'a> Source<'a> {
    pub(super) fn open(flags: &'a SourceFlags) -> Result<Self, String> {
        if flags.prefix.starts_with('/') {
            return Err("-prefix must not begin with a slash".to_owned());
        }
        let mut system = match (&flags.consul, &flags.snapshot, &flags.etcd, &flags.zookeeper) {
            (Some(address), None, None, None) => System::Consul(flags.client(address)?),
            (None, Some(path), None, None) => {
                let archive = fs::read(path).map_err(|it| describe(&it).into());
                let objects = archive.and_then(|it| snapshot::read(&it));
                let objects =
                    objects.map_err(|it| format!("Error reading the snapshot {path}: {it}"))?;
                let ids = objects.keys().filter(|it| shows(&objects, it));
                let ids =
                    ids.map(|it| {
                        if it.kind == Kind::Key { flags.target_id(&it.name) } else { it.clone() }
                    })
                    .collect();
                System::Snapshot(objects, ids)
            }
            (None, None, Some(address), None) => System::Etcd(flags.servers(address.split(','))?),
            (None, None, None, Some(address)) => {
                let (servers, root) = zookeeper::parse(address);
                System::ZooKeeper(flags.servers(servers.iter())?, root.to_owned())
            }
            _ => {
                return Err(
                    "Must specify one of -consul, -snapshot, -etcd and -zookeeper".to_owned()
                );
            }
        };
        let credentials = match &mut system {
            // The token is the only header.
            System::Etcd(servers) | System::ZooKeeper(servers, _) => {
                let all = servers.clients.iter_mut().map(|it| it.api.headers.pop());
                all.fold(None, Option::or).map(|it| it.1)
            }
            System::Consul(_) | System::Snapshot(..) => None,
        };
        Ok(Self { flags, system, credentials, known: BTreeMap::new() })
    }

    /// The client of the source, if that is a running Consul.
    pub(super) const fn consul(&self) -> Option<&Client> {
        if let System::Consul(client) = &self.system { Some(client) } else { None }
    }

    pub(super) fn has(&self, part: Part) -> bool {
        part == Part::Kv || matches!(self.system, System::Consul(_) | System::Snapshot(..))
    }

    /// Whether the source may hide data without saying so, as Consul does before 1.11.
    pub(super) fn may_hide(&self) -> Result<bool, String> {
        if let System::Consul(client) = &self.system {
            consul::has_weak_token(client)
        } else {
            Ok(false)
        }
    }

    /// Whether the source has said since the last call that it hides data from the token.
    pub(super) fn has_hidden(&mut self) -> bool {
        let System::Consul(client) = &mut self.system else { return false };
        std::mem::take(client.has_hidden.get_mut())
    }

    /// Begins a pass. Returns a text that changes with the part, if the source has one.
    pub(super) fn version(&mut self, part: Part) -> Result<Option<String>, String> {
        let prefix = &self.flags.source_prefix;
        match &mut self.system {
            System::Consul(client) => consul::version(client, part, prefix),
            System::Etcd(servers) => servers.ask(|client| {
                etcd::log_in(client, self.credentials.as_deref())?;
                etcd::revision(client, prefix).map(Some)
            }),
            System::Snapshot(..) | System::ZooKeeper(..) => Ok(None),
        }
    }

    pub(super) fn lineage(&mut self, with_index: bool) -> Result<Lineage, String> {
        let mut lineage = Lineage::default();
        match &mut self.system {
            System::Consul(client) => {
                lineage.servers = aside(client, consul::servers)?;
                if with_index && !lineage.servers.is_empty() {
                    let index = aside(client, |it| consul::index(it, &self.flags.source_prefix))?;
                    lineage.index = Some(index.unwrap_or(0));
                }
            }
            System::Etcd(_) => {
                lineage.revision = self.version(Part::Kv)?.and_then(|it| it.parse().ok());
            }
            System::Snapshot(..) | System::ZooKeeper(..) => {}
        }
        Ok(lineage)
    }

    /// Searches a part for an object that the current pass has not read, by its id in the target.
    pub(super) fn shows_any(
        &mut self,
        part: Part,
        is_wanted: impl Fn(&Id) -> bool,
    ) -> Result<bool, String> {
        let flags = self.flags;
        Ok(match &mut self.system {
            System::Consul(client) if part == Part::Kv => {
                let names = aside(client, |it| consul::names(it, &flags.source_prefix))?;
                names.iter().any(|it| is_wanted(&flags.target_id(it)))
            }
            System::Consul(client) => {
                let objects = aside(client, |it| consul::read(it, part, ""))?;
                objects.keys().any(|it| is_wanted(it) && shows(&objects, it))
            }
            System::Snapshot(_, ids) => {
                ids.iter().any(|it| it.kind.part() == part && is_wanted(it))
            }
            // Each pass reads all their keys.
            System::Etcd(_) | System::ZooKeeper(..) => false,
        })
    }

    /// Reads a part. Keys have the names that they get in the target.
    pub(super) fn read(&mut self, part: Part) -> Result<Objects, String> {
        let (flags, prefix) = (self.flags, &self.flags.source_prefix);
        let credentials = self.credentials.as_deref();
        let is_wanted =
            |id: &Id| id.kind.part() == part && (part != Part::Kv || id.name.starts_with(prefix));
        let objects = match &mut self.system {
            System::Consul(client) => consul::read(client, part, prefix)?,
            System::Snapshot(objects, _) => objects.extract_if(.., |id, _| is_wanted(id)).collect(),
            System::Etcd(servers) => flags.keys(servers.ask(|client| {
                etcd::log_in(client, credentials)?;
                etcd::read(client, prefix)
            })?),
            System::ZooKeeper(servers, root) => flags.keys(servers.ask(|client| {
                zookeeper::read(client, credentials, root, prefix).map_err(|it| it.to_string())
            })?),
        };
        if part == Part::Kv && self.consul().is_some() {
            self.known = objects.iter().map(|(id, it)| (id.name.clone(), it.index)).collect();
        }
        Ok(if part == Part::Kv { flags.rename(objects) } else { objects })
    }

    /// Reads the keys that may have changed since the last pass. They and their scopes have the names that they
    /// get in the target. `None`: all keys have to be read.
    pub(super) fn read_changes(&mut self) -> Result<Option<(Objects, Vec<Scope>)>, String> {
        let System::Consul(client) = &self.system else { return Ok(None) };
        let prefix = &self.flags.source_prefix;
        let names = consul::names(client, prefix)?;
        let mut index = |prefix: &str| consul::index(client, prefix);
        let mut scopes = scope::changed(prefix, &self.known, &names, &mut index)?;
        let objects = consul::read_keys(client, &scopes)?;
        for scope in &mut scopes {
            let old = self.known.range(scope.prefix.clone()..).map(|it| it.0);
            let old = old.take_while(|it| scope.contains(it));
            old.cloned().collect::<Vec<_>>().iter().for_each(|it| _ = self.known.remove(it));
            scope.prefix = self.flags.target_name(&scope.prefix);
        }
        self.known.extend(objects.iter().map(|(id, it)| (id.name.clone(), it.index)));
        Ok((!self.known.is_empty()).then(|| (self.flags.rename(objects), scopes)))
    }
}

/// Reads something besides the current part. What Consul hides of it says nothing about that part.
fn aside<T>(client: &mut Client, read: impl FnOnce(&Client) -> T) -> T {
    let before = *client.has_hidden.get_mut();
    let answer = read(client);
    *client.has_hidden.get_mut() = before;
    answer
}

impl SourceFlags {
    /// A client for `-consul`, if it is given.
    pub(super) fn consul(&self) -> Result<Option<Client>, String> {
        self.consul.as_deref().map(|it| self.client(it)).transpose()
    }

    /// Distinguishes this source and its choice of keys from others.
    pub(super) fn identity(&self) -> String {
        json!([
            self.consul,
            self.snapshot,
            self.etcd,
            self.zookeeper,
            self.source_prefix,
            self.prefix
        ])
        .to_string()
    }

    /// The prefix of all copied keys in the target.
    pub(super) fn target_prefix(&self) -> String {
        self.target_name(&self.source_prefix)
    }

    fn target_id(&self, key: &str) -> Id {
        Id { kind: Kind::Key, name: self.target_name(key) }
    }

    fn target_name(&self, key: &str) -> String {
        let has_root = self.etcd.is_some() || self.zookeeper.is_some();
        format!("{}{}", self.prefix, if has_root { key.trim_start_matches('/') } else { key })
    }

    fn keys(&self, entries: Vec<Entry>) -> Objects {
        let key = |it: Entry| {
            let omission = match it.state {
                State::Ephemeral if !self.ephemeral => Some(Omission::Skipped(
                    "it ends with its lease or session. -ephemeral copies it",
                )),
                State::Unreadable => Some(Omission::failed(
                    "the source denies access to it and its children. Give user:password as -source-token",
                )),
                State::Permanent | State::Ephemeral => None,
            };
            let name = String::from_utf8_lossy(&it.key).into_owned();
            let hides_children = it.state == State::Unreadable;
            (
                Id { kind: Kind::Key, name },
                Object { omission, hides_children, ..Object::key(&it.value, 0) },
            )
        };
        entries.into_iter().map(key).collect()
    }

    fn rename(&self, keys: Objects) -> Objects {
        let mut renamed = Objects::new();
        for (mut id, mut object) in keys {
            id.name = self.target_name(&id.name);
            let is_unprintable = |it: char| it.is_control() || it == char::REPLACEMENT_CHARACTER;
            if id.name.is_empty() || id.name.contains(is_unprintable) {
                object.omission =
                    Some(Omission::failed("its name is empty, or not printable UTF-8"));
            } else if renamed.contains_key(&id) {
                object.omission =
                    Some(Omission::failed("the source has it with and without a leading slash"));
            }
            renamed.insert(id, object);
        }
        renamed
    }

    fn servers(&self, addresses: impl Iterator<Item = impl AsRef<str>>) -> Result<Servers, String> {
        Ok(Servers {
            clients: addresses
                .map(|it| self.client(it.as_ref().trim()))
                .collect::<Result<_, _>>()?,
        })
    }

    /// The environment describes the target, whose token must not reach the source.
    fn client(&self, address: &str) -> Result<Client, String> {
        let target = Target {
            http_addr: Some(address.to_owned()),
            token: self.source_token.clone(),
            token_file: self.source_token_file.clone(),
            ca_file: self.source_ca_file.clone(),
            client_cert: self.source_client_cert.clone(),
            client_key: self.source_client_key.clone(),
            tls_server_name: self.source_tls_server_name.clone(),
            ..Target::default()
        };
        let (input, out, err) = (&mut io::empty(), &mut io::sink(), &mut io::sink());
        let uses_tls = self.source_ca_file.is_some().to_string();
        let variables = BTreeMap::from([("CONSUL_HTTP_SSL".to_owned(), uses_tls)]);
        Client::new(&target, &Terminal::new(variables, input, out, err))
            .map_err(|it| it.to_string())
    }
}

#[test]
fn keys_without_a_distinct_and_printable_name_are_not_copied() {
    let flags = SourceFlags { etcd: Some(String::new()), ..SourceFlags::default() };
    let entry =
        |it: &[u8]| Entry { key: it.to_vec(), value: String::new(), state: State::Permanent };
    let keys = flags
        .rename(flags.keys([&b"/"[..], b"/a", b"a", b"/b", b"c\n", b"\xff"].map(entry).into()));
    let copied: Vec<_> =
        keys.iter().filter(|it| it.1.omission.is_none()).map(|it| &*it.0.name).collect();
    assert_eq!((copied, keys.len()), (vec!["b"], 5));
}
