//! Checks the claims of a verified credential, and makes the fields that binding rules use.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;
use tribune_base::time::{Duration, WallTime};

use super::config::ClaimRules;
use crate::filter;

/// What an issuer says about a client, under names such as `value.app` and `list.groups`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Claims {
    pub(super) values: BTreeMap<String, String>,
    pub(super) lists: BTreeMap<String, Vec<String>>,
    /// The names of the values that the credential has. `None`: it is not a JWT.
    present: Option<Vec<String>>,
    /// The fields whose claims may exist, but have not arrived, each with the reason.
    pub(super) unknown: BTreeMap<String, String>,
    pub(super) person: Option<Person>,
}

/// A user of single sign-on.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Person {
    /// The name that people know, such as an email address.
    pub name: String,
    /// The provider's permanent id for the user.
    pub subject: String,
}

impl Claims {
    /// The user, after single sign-on.
    pub const fn person(&self) -> Option<&Person> {
        self.person.as_ref()
    }

    /// The claims of a Kubernetes service account.
    pub fn of_service_account(namespace: &str, name: &str, uid: &str) -> Self {
        let values = [("namespace", namespace), ("name", name), ("uid", uid)];
        let values = values.map(|(name, it)| (format!("serviceaccount.{name}"), it.to_owned()));
        Self { values: values.into(), ..Self::default() }
    }

    pub(super) fn require_all(&self) -> Result<(), String> {
        self.unknown.values().next().cloned().map_or(Ok(()), Err)
    }
}

/// Shows the single values, which identify the client.
impl fmt::Display for Claims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(&self.values).finish()
    }
}

impl filter::Row for Claims {
    fn field(&self, path: &[String]) -> Option<filter::Value<'_>> {
        let name = path.join(".");
        if let Some(present) = self.present.as_ref().filter(|_| name == "value") {
            return Some(filter::Value::Keys(present.iter().map(String::as_str).collect()));
        }
        let value = self.values.get(&name).map(|it| filter::Value::Text(it.into()));
        value.or_else(|| self.lists.get(&name).map(|it| filter::Value::List(it)))
    }
}

impl ClaimRules {
    /// Checks the payload of a JWT whose signature is valid.
    ///
    /// # Errors
    ///
    /// The reason for refusing it, which quotes nothing of the JWT.
    pub fn check(&self, payload: &Value, now: WallTime) -> Result<Claims, String> {
        self.check_times(payload, now)?;
        if self.issuers.iter().any(|it| payload["iss"] != *it) {
            return Err("invalid issuer claim (iss)".to_owned());
        }
        let audiences = elements(&payload["aud"]);
        match self.audiences.as_slice() {
            // Otherwise each service that receives a JWT of this issuer could log in with it.
            [] if !audiences.is_empty() => {
                Err("audience claim found in JWT but no audiences are bound".to_owned())
            }
            bound @ [_, ..]
                if !bound.iter().any(|bound| audiences.iter().any(|it| it == bound)) =>
            {
                Err("aud claim does not match any bound audience".to_owned())
            }
            _ => self.map(payload),
        }
    }

    /// Applies the mappings. A missing claim is empty, and is no key of `value`.
    pub(super) fn map(&self, payload: &Value) -> Result<Claims, String> {
        let find = |claim: &str| find(payload, claim);
        let present =
            self.values.iter().filter(|(it, _)| !find(it).is_null() || is_withheld(payload, it));
        let present = Some(present.map(|(_, name)| name.clone()).collect());
        let mut claims = Claims { present, ..Claims::default() };
        for (claim, name) in &self.values {
            claims.values.insert(format!("value.{name}"), text(claim, find(claim))?);
        }
        for (claim, name) in &self.lists {
            let list = elements(find(claim)).iter().map(|it| text(claim, it));
            claims.lists.insert(format!("list.{name}"), list.collect::<Result<_, _>>()?);
        }
        for (field, claim) in self.fields().filter(|it| is_withheld(payload, it.1)) {
            let reason = format!(
                "the issuer withholds the claim {claim:?}, perhaps because it is too long (_claim_names)"
            );
            claims.unknown.insert(field, reason);
        }
        Ok(claims)
    }

    /// Marks the claims that the payload lacks as unknown, because the provider's `UserInfo` has failed.
    pub(super) fn mark_gaps(&self, payload: &Value, claims: &mut Claims) {
        for (field, claim) in self.fields().filter(|it| find(payload, it.1).is_null()) {
            let reason = format!(
                "the claim {claim:?} is not in the ID token, and the provider's UserInfo has failed"
            );
            // A selector can also ask which values exist.
            if field.starts_with("value.") {
                claims.unknown.insert("value".to_owned(), reason.clone());
            }
            claims.unknown.insert(field, reason);
        }
    }

    /// The fields that binding rules can use, each with its claim.
    fn fields(&self) -> impl Iterator<Item = (String, &str)> {
        let values = self.values.iter().map(|(claim, name)| (format!("value.{name}"), &**claim));
        values.chain(self.lists.iter().map(|(claim, name)| (format!("list.{name}"), &**claim)))
    }

    /// A missing end or start of the validity follows from the other times and its leeway.
    fn check_times(&self, payload: &Value, now: WallTime) -> Result<(), &'static str> {
        let times = ["iat", "nbf", "exp"].map(|it| &payload[it]);
        if times.iter().any(|it| !it.is_null() && !it.is_number()) {
            return Err("iat, nbf and exp must be numbers");
        }
        let [issued, not_before, expires] = times.map(Value::as_f64);
        let seconds =
            |leeway: Option<Duration>, default| leeway.map_or(default, |it| it.as_secs_f64());
        let start = issued.into_iter().chain(not_before).reduce(f64::max);
        let end = expires.or_else(|| Some(start? + seconds(self.expiration_leeway, 150.0)));
        let end = end.ok_or("no issue time, notbefore, or expiration time encoded in token")?;
        let start = start.unwrap_or_else(|| end - seconds(self.not_before_leeway, 150.0));
        let (now, skew) = (now.0 as f64 / 1_000.0, seconds(self.clock_skew_leeway, 60.0));
        if now + skew < start {
            return Err("token not valid yet (nbf)");
        }
        if end < now - skew { Err("token is expired (exp)") } else { Ok(()) }
    }
}

/// Finds a claim by its name, or by a JSON pointer.
pub(super) fn find<'a>(payload: &'a Value, claim: &str) -> &'a Value {
    let found = if claim.starts_with('/') { payload.pointer(claim) } else { payload.get(claim) };
    found.unwrap_or(&Value::Null)
}

/// Whether the payload only says where a claim is. Entra ID does this for a user with more than 200 groups.
fn is_withheld(payload: &Value, claim: &str) -> bool {
    let top = claim.strip_prefix('/').and_then(|it| it.split('/').next()).unwrap_or(claim);
    find(payload, claim).is_null() && !payload["_claim_names"][top].is_null()
}

/// A single value counts as a list with one element.
pub(super) fn elements(value: &Value) -> &[Value] {
    if value.is_null() {
        &[]
    } else {
        value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
    }
}

fn text(claim: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text.clone()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        Value::Array(_) | Value::Object(_) => {
            Err(format!("error converting claim '{claim}' to string"))
        }
    }
}
