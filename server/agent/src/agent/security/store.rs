//! The keys and certificates in the data directory. Only the owner of the files can read them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tribune_acl::ClusterKeys;
use tribune_base::json;
use tribune_core::background::renewal::Standing;
use tribune_io::disk::storage;
use tribune_io::tls::Material;
use tribune_io::tls::issue::parse_keys;

use crate::agent::{Failed, read_optional};
use crate::config::Config;

/// The data directory. In development mode there is none, and nothing is stored.
#[derive(Clone, Debug)]
pub(super) struct Store(Option<PathBuf>);

/// What a client agent has from the cluster's authority. It is one file, so a crash cannot separate the
/// certificate from its key.
#[derive(Deserialize, Serialize)]
pub(super) struct Identity {
    pub(super) key: String,
    pub(super) certificate: String,
    pub(super) authorities: String,
    /// The version of the cluster keys behind `authorities`.
    pub(super) version: u64,
    /// The version that the servers know this agent to have.
    pub(super) confirmed: u64,
    /// Servers to ask if the gossip pool has none.
    pub(super) servers: Vec<SocketAddr>,
}

impl Store {
    pub(super) fn new(config: &Config) -> Self {
        Self(config.data_dir.clone())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.clone().unwrap_or_default().join(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.is_some() && self.path(name).exists()
    }

    /// Replaces a file durably.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failed> {
        let Some(dir) = &self.0 else { return Ok(()) };
        let path = dir.join(name);
        let mut folders = path.ancestors().skip(1).take_while(|it| it.starts_with(dir));
        storage::replace(&path, text.as_bytes())
            .and_then(|()| folders.try_for_each(storage::sync_dir))
            .map_err(|it| Failed::new(path.display(), it))
    }

    /// The cluster keys. Empty if there is no file.
    pub(super) fn keys(&self) -> Result<ClusterKeys, Failed> {
        if self.has(KEYS) { read_keys(&self.path(KEYS)) } else { Ok(ClusterKeys::default()) }
    }

    pub(super) fn write_keys(&self, keys: &ClusterKeys) -> Result<(), Failed> {
        self.write(KEYS, &keys.0.iter().map(|it| json::base64(&it.0) + "\n").collect::<String>())
    }

    pub(super) fn identity(&self) -> Result<Identity, Failed> {
        serde_json::from_str(&read(&self.path(IDENTITY))?).map_err(|_| damaged_identity())
    }

    pub(super) fn write_identity(&self, identity: &Identity) -> Result<(), Failed> {
        self.write(AUTHORITIES, &identity.authorities)?;
        self.write(IDENTITY, &serde_json::to_string(identity).expect("all fields have a JSON form"))
    }
}

impl Identity {
    pub(super) fn standing(&self) -> Standing {
        Standing { version: self.version, confirmed: self.confirmed, servers: self.servers.clone() }
    }

    pub(super) fn material(&self) -> Result<Material, Failed> {
        Material::from_pem(&self.authorities, Some((&self.certificate, &self.key)))
            .ok_or_else(damaged_identity)
    }
}

/// Reads a file that has one key in base64 on each line.
pub(super) fn read_keys(path: &Path) -> Result<ClusterKeys, Failed> {
    parse_keys(&read(path)?).ok_or_else(|| {
        Failed::new(path.display(), "a cluster key has 32 bytes in base64, as `keygen` prints them")
    })
}

fn read(path: &Path) -> Result<String, Failed> {
    let text = read_optional(path).map_err(|it| Failed::new(path.display(), it))?;
    text.ok_or_else(|| Failed::new(path.display(), "no such file"))
}

fn damaged_identity() -> Failed {
    Failed::new(
        IDENTITY,
        "the file is damaged. Delete it, and the agent joins again with its token",
    )
}

pub(super) const KEYS: &str = "cluster.key";
pub(super) const IDENTITY: &str = "tls/identity.json";

/// The certificates of the cluster's authority, for HTTPS clients. The agent does not read this file.
pub(super) const AUTHORITIES: &str = "tls/ca.pem";

/// The join token that the first server has created.
pub(super) const JOIN_TOKEN: &str = "join.token";
