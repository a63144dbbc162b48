//! The field `Config` of an auth method.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::Value;
use tribune_base::json::base64_decode;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;

use super::oidc::Client;
use crate::v1::acl::Settings;
use crate::v1::acl::draft::require;
use crate::wire::body::{self, Field};
use crate::wire::error::Error;

/// How an auth method verifies credentials.
#[derive(Clone, Debug)]
pub enum Config {
    /// By their signature.
    Jwt(Keys, ClaimRules),
    /// By asking the Kubernetes API, with this token of a service account.
    Kubernetes(Site, Secret),
}

/// The keys that may sign a JWT.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Keys {
    /// Public keys or certificates in DER.
    Static(Vec<Vec<u8>>),
    /// A key set (RFC 7517).
    Set(Site),
    /// The key set that an issuer names in its discovery document.
    Discovery(Site),
}

/// A server of the issuer.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Site {
    /// The URL.
    pub url: String,
    /// The trusted certificates in DER. Empty: those of the system.
    pub authorities: Vec<Vec<u8>>,
}

/// What a JWT must contain, and which of its claims binding rules can use.
#[derive(Clone, Debug, Default)]
pub struct ClaimRules {
    pub(super) algorithms: Vec<String>,
    /// `iss` must equal each of these.
    pub(super) issuers: Vec<String>,
    pub(super) audiences: Vec<String>,
    pub(super) values: BTreeMap<String, String>,
    pub(super) lists: BTreeMap<String, String>,
    pub(super) expiration_leeway: Option<Duration>,
    pub(super) not_before_leeway: Option<Duration>,
    pub(super) clock_skew_leeway: Option<Duration>,
}

impl Config {
    /// Parses the configuration of an auth method whose `Type` is `kind`. For `oidc`, it also returns the client that
    /// gets the JWTs.
    ///
    /// # Errors
    ///
    /// It is invalid. The text says what to correct.
    pub fn parse(
        kind: &str,
        config: &Value,
        acl: &Settings,
    ) -> Result<(Self, Option<Client>), Error> {
        let parsed = match kind {
            "jwt" => jwt(&Field::body(config), acl).map(|it| (it, None)),
            "kubernetes" => kubernetes(&Field::body(config)).map(|it| (it, None)),
            "oidc" => oidc(&Field::body(config)).map(|(it, client)| (it, Some(client))),
            _ => Err(Error::bad("Type should be one of: [jwt kubernetes oidc]")),
        };
        parsed.map_err(|it| Error::bad(format!("Invalid Auth Method: {}", body::reason(&it))))
    }
}

impl Site {
    fn new(url: String, (pem_field, pem): (&str, &str)) -> Result<Self, Error> {
        let authorities =
            decode_pem(pem, &["CERTIFICATE"]).filter(|it| it.is_empty() == pem.is_empty());
        let authorities = authorities
            .ok_or_else(|| Error::bad(format!("{pem_field} is not a certificate in PEM format")))?;
        Ok(Self { url, authorities })
    }

    /// A site that publishes keys. It gets no secret, so the operator may trust the network instead of TLS.
    fn of_keys(
        (field, url): (&str, String),
        pem: (&str, &str),
        acl: &Settings,
    ) -> Result<Self, Error> {
        let site = Self::new(url, pem)?;
        require(site.is_protected() || site.is_plain(), format!("{field} {UNPROTECTED}"))?;
        require(
            !site.is_plain() || acl.plain_key_sets,
            format!(
                "{field} {UNPROTECTED}, unless the servers have acl.enable_plain_http_key_sets = true"
            ),
        )?;
        Ok(site)
    }

    /// Whether other machines are unable to forge the responses of this site.
    pub fn is_protected(&self) -> bool {
        matches!(self.origin(), Some(("https", _) | ("http", true)))
    }

    /// Whether this site is another machine without TLS.
    pub fn is_plain(&self) -> bool {
        self.origin() == Some(("http", false))
    }

    /// The scheme, and whether the host is this machine. `None`: the URL has no host, or has credentials.
    fn origin(&self) -> Option<(&str, bool)> {
        let (scheme, rest) = self.url.split_once("://")?;
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let host = crate::admission::without_port(authority);
        let is_local =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
        (!host.is_empty() && !authority.contains('@')).then_some((scheme, is_local))
    }

    /// The site that this issuer's discovery `document` names in `field`.
    ///
    /// # Errors
    ///
    /// There is none, or it has less protection than the issuer.
    pub fn endpoint(&self, document: &Value, field: &str) -> Result<Self, String> {
        let url =
            document[field].as_str().ok_or_else(|| format!("{} names no {field}", self.url))?;
        let site = Self { url: url.to_owned(), ..self.clone() };
        let is_downgrade = self.url.starts_with("https:") && !url.starts_with("https:");
        if is_downgrade || !(site.is_protected() || site.is_plain() && self.is_plain()) {
            return Err(format!("the {field} {url:?} is not an https URL"));
        }
        Ok(site)
    }

    /// Returns the site with `path` appended to its URL.
    #[must_use]
    pub fn join(&self, path: &str) -> Self {
        Self { url: format!("{}/{path}", self.url.trim_end_matches('/')), ..self.clone() }
    }
}

impl ClaimRules {
    /// Whether a JWT may be signed with this algorithm.
    pub fn allows(&self, algorithm: &str) -> bool {
        ALGORITHMS.contains(&algorithm)
            && (self.algorithms.is_empty() || self.algorithms.iter().any(|it| it == algorithm))
    }

    /// Returns whether the field is known.
    fn set(&mut self, name: &str, field: &Field<'_>) -> Result<bool, Error> {
        match name {
            "jwtsupportedalgs" => {
                self.algorithms = texts(field)?;
                if let Some(name) = self.algorithms.iter().find(|it| !self.allows(it)) {
                    return Err(Error::bad(format!("Invalid supported algorithm: {name}")));
                }
            }
            "boundissuer" => self.issuers.extend(Some(field.string()?).filter(|it| !it.is_empty())),
            "boundaudiences" => self.audiences = texts(field)?,
            "claimmappings" => self.values = mappings("ClaimMappings", field)?,
            "listclaimmappings" => self.lists = mappings("ListClaimMappings", field)?,
            "expirationleeway" => self.expiration_leeway = leeway(field)?,
            "notbeforeleeway" => self.not_before_leeway = leeway(field)?,
            "clockskewleeway" => self.clock_skew_leeway = leeway(field)?,
            // Client libraries also send the empty fields of other types.
            _ => return Ok(field.is_unset()),
        }
        Ok(true)
    }
}

fn jwt(config: &Field<'_>, acl: &Settings) -> Result<Config, Error> {
    let (mut rules, mut pems) = (ClaimRules::default(), Vec::new());
    let [mut set, mut set_ca, mut issuer, mut issuer_ca] = [const { String::new() }; 4];
    config.each("Config", |name, field| {
        match name {
            "jwtvalidationpubkeys" => pems = texts(field)?,
            "jwksurl" => set = field.string()?,
            "jwkscacert" => set_ca = field.string()?,
            "oidcdiscoveryurl" => issuer = field.string()?,
            "oidcdiscoverycacert" => issuer_ca = field.string()?,
            _ => return rules.set(name, field),
        }
        Ok(true)
    })?;
    for (name, url, pem) in [("JWKS", &set, &set_ca), ("OIDCDiscovery", &issuer, &issuer_ca)] {
        if url.is_empty() && !pem.is_empty() {
            return Err(Error::bad(format!(
                "'{name}CACert' should not be set unless '{name}URL' is set"
            )));
        }
    }
    rules.issuers.extend(Some(issuer.clone()).filter(|it| !it.is_empty()));
    let keys = match (pems.is_empty(), set.is_empty(), issuer.is_empty()) {
        (false, true, true) => Keys::Static(public_keys(&pems)?),
        (true, false, true) => {
            Keys::Set(Site::of_keys(("JWKSURL", set), ("JWKSCACert", &set_ca), acl)?)
        }
        (true, true, false) => Keys::Discovery(Site::of_keys(
            ("OIDCDiscoveryURL", issuer),
            ("OIDCDiscoveryCACert", &issuer_ca),
            acl,
        )?),
        _ => return Err(Error::bad(ONE_SOURCE)),
    };
    Ok(Config::Jwt(keys, rules))
}

fn oidc(config: &Field<'_>) -> Result<(Config, Client), Error> {
    let [mut url, mut pem, mut id, mut secret] = [const { String::new() }; 4];
    let [mut scopes, mut acr_values, mut redirects] = [const { Vec::new() }; 3];
    let (mut rules, mut logs_claims) = (ClaimRules::default(), false);
    config.each("Config", |name, field| {
        match name {
            "oidcdiscoveryurl" => url = field.string()?,
            "oidcdiscoverycacert" => pem = field.string()?,
            "oidcclientid" => field.string()?.trim().clone_into(&mut id),
            "oidcclientsecret" => field.string()?.trim().clone_into(&mut secret),
            "oidcscopes" => scopes = texts(field)?,
            "oidcacrvalues" => acr_values = texts(field)?,
            "allowedredirecturis" => redirects = texts(field)?,
            "verboseoidclogging" => logs_claims = field.bool()?,
            // These have no effect. PKCE is always on, because a provider without it ignores its parameters.
            "oidcclientusepkce" | "oidcclientassertion" | "oidclogouturl" => {}
            _ => return rules.set(name, field),
        }
        Ok(true)
    })?;
    for (name, is_missing) in [
        ("OIDCDiscoveryURL", url.is_empty()),
        ("OIDCClientID", id.is_empty()),
        ("OIDCClientSecret", secret.is_empty()),
        ("AllowedRedirectURIs", redirects.is_empty()),
    ] {
        require(!is_missing, format!("Config.{name} is required for the type oidc"))?;
    }
    if let Some(uri) =
        redirects.iter().find(|it| !it.contains("://") || it.contains(['*', '#', ' ']))
    {
        return Err(Error::bad(format!(
            "AllowedRedirectURIs must have exact URLs, unlike {uri:?}"
        )));
    }
    require(!url.contains("/.well-known/"), "OIDCDiscoveryURL must end before /.well-known/")?;
    let issuer = Site::new(url, ("OIDCDiscoveryCACert", &pem))?;
    require(issuer.is_protected(), format!("OIDCDiscoveryURL {UNPROTECTED}"))?;
    rules.issuers.push(issuer.url.clone());
    if rules.audiences.is_empty() {
        rules.audiences.push(id.clone());
    }
    let config = Config::Jwt(Keys::Discovery(issuer.clone()), rules.clone());
    let secret = Secret(secret);
    Ok((config, Client { issuer, rules, id, secret, scopes, acr_values, redirects, logs_claims }))
}

fn kubernetes(config: &Field<'_>) -> Result<Config, Error> {
    let names = ["Host", "CACert", "ServiceAccountJWT"];
    let mut values = [const { String::new() }; 3];
    config.each("Config", |name, field| {
        let Some(n) = names.iter().position(|it| it.eq_ignore_ascii_case(name)) else {
            return Ok(field.is_unset());
        };
        field.string()?.trim().clone_into(&mut values[n]);
        Ok(true)
    })?;
    if let Some(n) = values.iter().position(String::is_empty) {
        return Err(Error::bad(format!("Config.{} is required", names[n])));
    }
    let [host, pem, token] = values;
    if token.split('.').count() != 3 {
        return Err(Error::bad(
            "Config.ServiceAccountJWT is not a valid JWT: it must have three parts",
        ));
    }
    let url = if host.contains("://") { host } else { format!("https://{host}") };
    let api = Site::new(url, ("Config.CACert", &pem))?;
    require(api.is_protected(), format!("Config.Host {UNPROTECTED}"))?;
    Ok(Config::Kubernetes(api, Secret(token)))
}

/// A list of texts, or a single one.
fn texts(field: &Field<'_>) -> Result<Vec<String>, Error> {
    field.strings().or_else(|_| Ok(vec![field.string()?]))
}

/// Zero means the default, and a negative value means none.
fn leeway(field: &Field<'_>) -> Result<Option<Duration>, Error> {
    if field.int().is_ok_and(i64::is_negative) || field.string().is_ok_and(|it| it.starts_with('-'))
    {
        return Ok(Some(Duration::ZERO));
    }
    Ok(Some(field.duration()?).filter(|it| !it.is_zero()))
}

fn mappings(name: &str, field: &Field<'_>) -> Result<BTreeMap<String, String>, Error> {
    let mappings = field.map()?.unwrap_or_default();
    let mut seen = BTreeSet::new();
    if let Some(twice) = mappings.values().find(|it| !seen.insert(*it)) {
        return Err(Error::bad(format!("{name} contains multiple mappings for key {twice:?}")));
    }
    Ok(mappings)
}

fn public_keys(pems: &[String]) -> Result<Vec<Vec<u8>>, Error> {
    let mut keys = Vec::new();
    for (n, pem) in pems.iter().enumerate() {
        let found = decode_pem(pem, &["PUBLIC KEY", "CERTIFICATE"]).filter(|it| !it.is_empty());
        keys.extend(found.ok_or_else(|| {
            Error::bad(format!(
                "error parsing public key JWTValidationPubKeys[{n}]: data does not contain any valid \
                 RSA, ECDSA, or ED25519 public keys"
            ))
        })?);
    }
    Ok(keys)
}

/// Decodes all blocks (RFC 7468). `None`: one has another label, or is not a complete DER sequence.
fn decode_pem(text: &str, labels: &[&str]) -> Option<Vec<Vec<u8>>> {
    let decode = |block: &str| {
        let (_, rest) = block.split_once("-----").filter(|it| labels.contains(&it.0))?;
        let der = base64_decode(&rest.split_once("-----END ")?.0.replace(char::is_whitespace, ""))
            .ok()?;
        let len = match *der {
            [0x30, len @ ..=0x7f, ..] => 2 + usize::from(len),
            [0x30, 0x81, len, ..] => 3 + usize::from(len),
            [0x30, 0x82, high, low, ..] => 4 + usize::from(u16::from_be_bytes([high, low])),
            _ => return None,
        };
        (len == der.len()).then_some(der)
    };
    text.split("-----BEGIN ").skip(1).map(decode).collect()
}

const UNPROTECTED: &str = "must be an https URL, or an http URL of this machine";

const ONE_SOURCE: &str = "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' \
    must be set for type \"jwt\"";

/// With HMAC or `none`, a public key would be enough to sign.
const ALGORITHMS: [&str; 9] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];
