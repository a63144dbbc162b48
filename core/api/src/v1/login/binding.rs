//! Binding rules: which permissions follow from the claims of a credential.

use serde_json::Value;
use tribune_state::acl::{BindingRule, Grants, Identity, Link};

use super::{Claims, Config};
use crate::filter::{Filter, FilterError};
use crate::limits::Limit;
use crate::v1::acl::draft::{is_name, validate_grants};
use crate::wire::error::Error;

impl Config {
    /// Checks a rule for an auth method with this configuration.
    pub(crate) fn check_rule(&self, rule: &BindingRule) -> Result<(), Error> {
        let mut sample = match self {
            Self::Jwt(_, rules) => rules.map(&Value::Null).unwrap_or_default(),
            Self::Kubernetes(..) => Claims::of_service_account("", "", ""),
        };
        sample.values.values_mut().for_each(|it| it.push('x'));
        let checked = match sample.matches(rule) {
            // The method may get this mapping later.
            Err(FilterError::Selector(it))
                if matches!(
                    (self, it.split_once('.')),
                    (Self::Jwt(..), Some(("value" | "list", _)))
                ) =>
            {
                Ok(false)
            }
            other => other.map_err(|it| format!("Selector is invalid: {it}")),
        };
        let checked = checked.and_then(|_| sample.bind(rule, "x", &mut Grants::default()));
        checked.map_err(|it| Error::bad(format!("Invalid Binding Rule: {it}")))
    }
}

impl Claims {
    /// Returns what the matching rules grant. The named roles and policies need not exist.
    pub(super) fn grants(
        &self,
        rules: &[&BindingRule],
        datacenter: &str,
    ) -> Result<Grants, String> {
        let mut grants = Grants::default();
        // A selector with an unknown field matches nothing, so a misspelt exclusion grants nothing.
        for rule in rules {
            let is_known = inserted_fields(rule).all(|it| !self.unknown.contains_key(it));
            let matches = |claims: &Self| claims.matches(rule) == Ok(true);
            if is_known && matches(self) && matches(&self.as_inserted(rule)) {
                self.bind(rule, datacenter, &mut grants)?;
            }
        }
        Ok(grants)
    }

    /// The claims with the values that a rule inserts in lower case. Its selector must match these too, or `DB`
    /// would get the name `db` that the selector excludes.
    fn as_inserted(&self, rule: &BindingRule) -> Self {
        let mut claims = self.clone();
        for name in inserted_fields(rule) {
            claims.values.entry(name.to_owned()).and_modify(|it| it.make_ascii_lowercase());
        }
        claims
    }

    fn matches(&self, rule: &BindingRule) -> Result<bool, FilterError> {
        if rule.selector.is_empty() {
            return Ok(true);
        }
        let filter = Filter::parse(&rule.selector)?;
        filter.check_with(self)?;
        Ok(filter.accepts_despite(self, &|it| self.unknown.contains_key(it)))
    }

    fn bind(
        &self,
        rule: &BindingRule,
        datacenter: &str,
        grants: &mut Grants,
    ) -> Result<(), String> {
        let name = self.interpolate(&rule.bind_name)?;
        let identity = |name| Identity { name, datacenters: Vec::new() };
        match rule.bind_type.as_str() {
            "templated-policy" => {
                add(
                    &mut grants.templates,
                    (name, identity(self.interpolate(&rule.bind_variable)?)),
                );
            }
            _ if !rule.bind_variable.is_empty() => {
                return Err("only templated policies have BindVars".to_owned());
            }
            "service" => add(&mut grants.services, identity(name)),
            "node" => {
                add(&mut grants.nodes, Identity { name, datacenters: vec![datacenter.to_owned()] });
            }
            "role" | "policy"
                if !is_name(&name) && rule.bind_name != "builtin/global-read-only" =>
            {
                return Err(format!("invalid BindName: {name:?}"));
            }
            "role" => add(&mut grants.roles, Link { name, ..Link::default() }),
            "policy" => add(&mut grants.policies, Link { name, ..Link::default() }),
            other => return Err(format!("unknown BindType {other:?}")),
        }
        validate_grants(grants).map_err(|it| format!("invalid BindName: {it}"))
    }

    /// Replaces each `${field}` by its value in lower case. Values are not interpreted.
    fn interpolate(&self, text: &str) -> Result<String, String> {
        let mut parts = text.split("${");
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, rest) = part.split_once('}').ok_or("invalid BindName: a } is missing")?;
            let unknown = || format!("invalid BindName: unknown variable accessed: {name}");
            out += &self.values.get(name.trim()).ok_or_else(unknown)?.to_ascii_lowercase();
            out += rest;
            BOUND_NAME.check("invalid BindName", out.len()).map_err(|it| it.to_string())?;
        }
        Ok(out)
    }
}

/// The fields that a rule inserts into the name that it binds.
fn inserted_fields(rule: &BindingRule) -> impl Iterator<Item = &str> {
    let texts = [&rule.bind_name, &rule.bind_variable].into_iter();
    let parts = texts.flat_map(|it| it.split("${").skip(1));
    parts.filter_map(|it| it.split('}').next()).map(str::trim)
}

/// Longer than any valid name.
const BOUND_NAME: Limit = Limit::fixed(1 << 10, "bytes");

fn add<T: Ord>(sorted: &mut Vec<T>, item: T) {
    if let Err(at) = sorted.binary_search(&item) {
        sorted.insert(at, item);
    }
}

#[test]
fn upper_case_does_not_get_a_name_past_the_selector() {
    let rule = BindingRule {
        selector: "serviceaccount.name != db".into(),
        bind_type: "service".into(),
        bind_name: "${serviceaccount.name}".into(),
        ..BindingRule::default()
    };
    let count = |name| {
        Claims::of_service_account(name, name, name).grants(&[&rule], "dc1").unwrap().services.len()
    };
    assert_eq!(["Web", "db", "DB"].map(count), [1, 0, 0]);
}
