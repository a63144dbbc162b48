//! The keys and certificates in the data directory. Only the owner of the files can read them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tribune_acl::ClusterKeys;
use tribune_base::json;
use tribune_base::secret::Digest;
use tribune_core::background::enroll::Affiliation;
use tribune_core::background::renewal::Standing;
use tribune_io::disk::storage;
use tribune_io::tls::Material;
use tribune_io::tls::issue::parse_keys;
use tribune_state::trust::MemberAuthorities;

use crate::agent::{Failed, read_optional};
use crate::config::{Config, FEDERATION};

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

/// What a server has stored about its federation.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Federation {
    pub(super) affiliation: Affiliation,
    /// The digest of the join token with which this server has added its datacenter.
    pub(super) token: Option<Digest>,
}

/// The same in its file. The configuration reads `primary` too.
#[derive(Deserialize, Serialize)]
struct FederationFile {
    primary: Option<String>,
    token: Option<String>,
    epoch: u64,
    number: u64,
    authorities: BTreeMap<String, Vec<String>>,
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

    /// Empty if there is no file.
    pub(super) fn federation(&self) -> Result<Federation, Failed> {
        if !self.has(FEDERATION) {
            return Ok(Federation::default());
        }
        let file = serde_json::from_str(&read(&self.path(FEDERATION))?).ok();
        file.and_then(Federation::parse).ok_or_else(|| {
            let advice = "the file is damaged. Replace it by that of another server of this datacenter, or delete it";
            Failed::new(FEDERATION, advice)
        })
    }

    pub(super) fn write_federation(&self, federation: &Federation) -> Result<(), Failed> {
        let Affiliation { primary, authorities: members } = &federation.affiliation;
        let mut authorities = BTreeMap::new();
        for (name, ids) in &members.datacenters {
            authorities.insert(name.clone(), ids.iter().map(Digest::to_string).collect());
        }
        let file = FederationFile {
            primary: primary.clone(),
            token: federation.token.as_ref().map(Digest::to_string),
            epoch: members.epoch,
            number: members.number,
            authorities,
        };
        self.write(FEDERATION, &serde_json::to_string(&file).expect("all fields have a JSON form"))
    }

    pub(super) fn identity(&self) -> Result<Identity, Failed> {
        serde_json::from_str(&read(&self.path(IDENTITY))?).map_err(|_| damaged_identity())
    }

    pub(super) fn write_identity(&self, identity: &Identity) -> Result<(), Failed> {
        self.write(AUTHORITIES, &identity.authorities)?;
        self.write(IDENTITY, &serde_json::to_string(identity).expect("all fields have a JSON form"))
    }
}

impl Federation {
    fn parse(file: FederationFile) -> Option<Self> {
        let FederationFile { primary, token, epoch, number, authorities } = file;
        let mut datacenters = BTreeMap::new();
        for (name, ids) in authorities {
            datacenters
                .insert(name, ids.iter().map(|it| Digest::parse(it)).collect::<Option<_>>()?);
        }
        let authorities = MemberAuthorities { epoch, number, datacenters };
        let token = token.as_deref().and_then(Digest::parse);
        Some(Self { affiliation: Affiliation { primary, authorities }, token })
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
