//! The text of a policy, in HCL or JSON:
//!
//! ```text
//! key_prefix "app/" { policy = "write" }
//! key "app/secret"  { policy = "deny" }
//! operator = "read"
//! ```

use tribune_base::hcl::{self, Format, ParseError, Value};

use crate::rules::{Access, Resource, Rules, Scope};

/// Why a text is not a policy.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum PolicyError {
    /// The text is neither HCL nor JSON.
    #[error("Failed to parse ACL rules: {0}")]
    Syntax(#[from] ParseError),
    /// No resource has this name. If the rule were ignored, a misspelt `deny` would permit access.
    #[error("Invalid ACL rules: unknown name '{0}'")]
    Unknown(String),
    /// Only the Enterprise edition of Consul has such rules.
    #[error("Invalid ACL rules: '{0}' is a Consul Enterprise feature")]
    Enterprise(String),
    /// A rule has no valid access.
    #[error("Invalid {block} policy for '{name}': expected {expected}, found {found}")]
    Access {
        /// The name of the block.
        block: String,
        /// The name that the rule applies to; empty if the resource has no names.
        name: String,
        /// The words that are valid.
        expected: &'static str,
        /// The value.
        found: String,
    },
    /// The value is not a block with a name.
    #[error("Invalid ACL rules: expected {0} \"name\" {{ policy = \"…\" }}")]
    Block(String),
}

impl Rules {
    /// Reads the text of a policy.
    ///
    /// # Errors
    ///
    /// The text is malformed, or contains a rule that this release does not know.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        Self::read(&hcl::parse(text, Format::Hcl)?)
    }

    /// Whether the first releases accepted `text` with other rules, because it repeats a name.
    pub fn had_other_meaning(text: &str) -> bool {
        let before = hcl::parse_replacing(text).ok().and_then(|it| Self::read(&it).ok());
        before.is_some() && before != Self::parse(text).ok()
    }

    fn read(document: &Value) -> Result<Self, PolicyError> {
        let mut rules = Self::default();
        for (block, value) in document.as_object().into_iter().flatten() {
            let (resource, scope) = target(&block.to_ascii_lowercase())?;
            if is_unset(value) {
                continue;
            }
            if !resource.is_named() {
                rules.add(resource, b"", scope, access(value, resource, block, "")?);
                continue;
            }
            for (name, body) in labels(value).ok_or_else(|| PolicyError::Block(block.clone()))? {
                let (granted, intentions) = read_body(body, resource, block, name)?;
                if resource == Resource::Service {
                    rules.add_service(name.as_bytes(), scope, granted, intentions);
                } else {
                    rules.add(resource, name.as_bytes(), scope, granted);
                }
            }
        }
        Ok(rules)
    }
}

/// Generated policies have these values in place of a missing rule.
fn is_unset(value: &Value) -> bool {
    value.is_null() || value == ""
}

/// The resource and the scope that the name of a block stands for.
fn target(block: &str) -> Result<(Resource, Scope), PolicyError> {
    let find = |name: &str| {
        Resource::ALL.iter().find(|it| it.0 == name && it.1 != Resource::Intention).map(|it| it.1)
    };
    if let Some(resource) = find(block) {
        return Ok((resource, Scope::Exact));
    }
    let prefix = block.strip_suffix("_prefix");
    if let Some(resource) = prefix.and_then(find).filter(|it| it.is_named()) {
        return Ok((resource, Scope::Prefix));
    }
    if ["namespace", "partition", "sentinel"].contains(&prefix.unwrap_or(block)) {
        return Err(PolicyError::Enterprise(block.to_owned()));
    }
    Err(PolicyError::Unknown(block.to_owned()))
}

/// The names and bodies of all blocks of one kind. `None`: a block has no name. JSON may contain a list
/// wherever an object can stand.
fn labels(value: &Value) -> Option<Vec<(&str, &Value)>> {
    let mut found = Vec::new();
    for object in objects(value)? {
        for (name, bodies) in object.as_object()? {
            found.extend(objects(bodies)?.iter().map(|body| (name.as_str(), body)));
        }
    }
    Some(found)
}

/// The objects of a value, which is one or a list of them.
fn objects(value: &Value) -> Option<&[Value]> {
    let found = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
    found.iter().all(Value::is_object).then_some(found)
}

/// The access that the body of a block gives, and that to intentions.
fn read_body(
    body: &Value,
    resource: Resource,
    block: &str,
    name: &str,
) -> Result<(Access, Option<Access>), PolicyError> {
    let (mut policy, mut intentions) = (&Value::Null, None);
    for (field, value) in body.as_object().into_iter().flatten() {
        match field.to_ascii_lowercase().as_str() {
            "policy" => policy = value,
            "intentions" if resource == Resource::Service => {
                intentions = Some(value).filter(|it| !is_unset(it));
            }
            "sentinel" => return Err(PolicyError::Enterprise(field.clone())),
            _ => return Err(PolicyError::Unknown(field.clone())),
        }
    }
    let granted = access(policy, resource, block, name)?;
    Ok((granted, intentions.map(|it| access(it, resource, "intentions", name)).transpose()?))
}

fn access(
    value: &Value,
    resource: Resource,
    block: &str,
    name: &str,
) -> Result<Access, PolicyError> {
    let word = value.as_str().map(str::to_ascii_lowercase);
    match word.as_deref() {
        Some("deny") => Ok(Access::Deny),
        Some("read") => Ok(Access::Read),
        Some("list") if resource == Resource::Key => Ok(Access::List),
        Some("write") => Ok(Access::Write),
        _ => Err(PolicyError::Access {
            block: block.to_owned(),
            name: name.to_owned(),
            expected: if resource == Resource::Key {
                "deny, read, list or write"
            } else {
                "deny, read or write"
            },
            found: value.to_string(),
        }),
    }
}
