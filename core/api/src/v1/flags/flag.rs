//! A flag: a constant, or variants in the format of flagd.
//!
//! A value that is not JSON is a string, unless it begins with `{` or resembles a flag with `variants`.

use serde_json::{Map, Value};

use super::failure::{Code, Failure};
use super::rule::{self, Input};
use super::split::Hash;
use super::{check, value};

/// A valid flag.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flag<'a> {
    Constant(&'a Value),
    Variants(Variants<'a>),
}

/// A flag in the format of flagd.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Variants<'a> {
    pub(crate) is_enabled: bool,
    pub(crate) values: &'a Map<String, Value>,
    /// The variant if no rule selects one. `None`: the program uses its own default.
    pub(crate) default: Option<(&'a str, &'a Value)>,
    pub(crate) targeting: Option<&'a Value>,
    hash: Hash,
    metadata: Option<&'a Value>,
}

/// The result of a flag for one context.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Resolution<'a> {
    /// `None`: the program uses its own default.
    pub(crate) value: Option<&'a Value>,
    /// Empty if no variant applies.
    pub(crate) variant: &'a str,
    pub(crate) reason: Reason,
}

/// Why a flag has its result.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reason {
    /// The flag has no rule.
    Static,
    TargetingMatch,
    /// A percentage has taken part in the decision.
    Split,
    /// The rule has selected no variant, or the flag has no value.
    Default,
    Disabled,
}

impl<'a> Flag<'a> {
    /// Checks the whole flag, so that a mistake shows before a context reaches it.
    pub(crate) fn of(document: &'a Value) -> Result<Self, Failure> {
        // With two of the fields, a flag that lacks a third one does not reach programs as an object.
        let has_variants = |it: &&Map<String, Value>| {
            2 <= it.keys().filter(|name| DEFINING_FIELDS.contains(&name.as_str())).count()
        };
        let inner = &document["flags"];
        let first = inner.as_object().map_or_else(|| inner.get(0), |it| it.values().next());
        if first.and_then(Value::as_object).filter(has_variants).is_some() {
            let details = "The value is a whole file of flags: load it with `tribune flags import`";
            return Err(Failure::new(Code::Parse, details));
        }
        match document.as_object().filter(has_variants) {
            Some(fields) => Variants::of(fields).map(Self::Variants).map_err(Code::Parse.because()),
            None => Ok(Self::Constant(document)),
        }
    }

    /// The result for `input`. Adds the work of the rule to `steps`.
    pub(crate) fn resolve(
        self,
        input: Input<'_>,
        steps: &mut usize,
    ) -> Result<Resolution<'a>, Failure> {
        let flag = match self {
            Self::Constant(it) => return Ok(Resolution::of(Some(("default", it)), Reason::Static)),
            Self::Variants(flag) if flag.is_enabled => flag,
            Self::Variants(_) => return Ok(Resolution::of(None, Reason::Disabled)),
        };
        let Some(targeting) = flag.targeting else {
            let reason = if flag.default.is_some() { Reason::Static } else { Reason::Default };
            return Ok(Resolution::of(flag.default, reason));
        };
        let (result, is_split) =
            rule::evaluate(targeting, flag.hash, input, steps).map_err(Code::General.because())?;
        if result.is_null() {
            return Ok(Resolution::of(flag.default, Reason::Default));
        }
        let name = value::text(&result);
        let variant = find(flag.values, &name).filter(|_| !result.is_array()).ok_or_else(|| {
            let result = result.to_string();
            Failure::new(
                Code::General,
                format!("The rule gives {result:.100}, which is no variant"),
            )
        })?;
        let reason = if is_split { Reason::Split } else { Reason::TargetingMatch };
        Ok(Resolution::of(Some(variant), reason))
    }

    pub(super) const fn metadata(self) -> Option<&'a Value> {
        match self {
            Self::Constant(_) => None,
            Self::Variants(flag) => flag.metadata,
        }
    }
}

impl<'a> Variants<'a> {
    pub(super) fn of(fields: &'a Map<String, Value>) -> Result<Self, String> {
        let is_known = |it: &str| DEFINING_FIELDS.contains(&it) || OTHER_FIELDS.contains(&it);
        if let Some(name) = fields.keys().find(|it| !is_known(it)) {
            return Err(format!("A flag has no field {name:?}"));
        }
        let field = |name| fields.get(name).filter(|it| !it.is_null());
        let is_enabled = match field("state").and_then(Value::as_str) {
            Some("ENABLED") => true,
            Some("DISABLED") => false,
            _ => return Err("state must be ENABLED or DISABLED".into()),
        };
        let values = field("variants").and_then(Value::as_object).filter(|it| !it.is_empty());
        let values = values.ok_or("variants must be an object with at least one field")?;
        let default = field("defaultVariant").filter(|it| *it != "").map(|name| {
            find(values, &value::text(name)).ok_or("defaultVariant must name one of the variants")
        });
        let targeting = match field("targeting") {
            Some(Value::Object(it)) if it.is_empty() => None,
            Some(rule @ Value::Object(it)) if it.len() == 1 => {
                check::rule(rule).map(|()| Some(rule))?
            }
            Some(_) => return Err("targeting must be an object with one operator".into()),
            None => None,
        };
        let hash = match field("hash").map(Value::as_str) {
            None | Some(Some("cbor")) => Hash::Cbor,
            Some(Some("text")) => Hash::Text,
            Some(_) => return Err("hash must be text or cbor".into()),
        };
        let is_plain = |it: &Value| it.is_string() || it.is_number() || it.is_boolean();
        let metadata = field("metadata");
        if !metadata.is_none_or(|it| it.as_object().is_some_and(|it| it.values().all(is_plain))) {
            return Err("metadata must be an object of strings, numbers and booleans".into());
        }
        Ok(Self { is_enabled, values, default: default.transpose()?, targeting, hash, metadata })
    }
}

impl<'a> Resolution<'a> {
    fn of(variant: Option<(&'a str, &'a Value)>, reason: Reason) -> Self {
        let (variant, value) = variant.unzip();
        Self { value: value.filter(|it| !it.is_null()), variant: variant.unwrap_or(""), reason }
    }
}

impl Reason {
    /// The name in the protocol.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Static => "STATIC",
            Self::TargetingMatch => "TARGETING_MATCH",
            Self::Split => "SPLIT",
            Self::Default => "DEFAULT",
            Self::Disabled => "DISABLED",
        }
    }
}

fn find<'a>(variants: &'a Map<String, Value>, name: &str) -> Option<(&'a str, &'a Value)> {
    variants.get_key_value(name).map(|(name, value)| (name.as_str(), value))
}

const DEFINING_FIELDS: [&str; 4] = ["state", "variants", "defaultVariant", "targeting"];

/// flagd adds the last two to the flags that it exports.
const OTHER_FIELDS: [&str; 6] = ["hash", "key", "metadata", "description", "source", "selector"];
