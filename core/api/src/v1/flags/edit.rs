//! The changes of a flag that the web interface offers.

use serde_json::{Value, json};

use super::flag::Flag;
use super::split::share;
use super::text::{self, FLAG_LEN};
use super::value;
use crate::sort;

/// A change of a flag.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// Inverts a boolean, or the state of a flag with variants.
    Switch,
    /// Gives this percentage of the users the first of two variants.
    Percentage(f64),
}

impl Change {
    /// The new value of the key. `None`: the change does not apply to this flag.
    pub(crate) fn apply(self, stored: &[u8]) -> Option<String> {
        let mut document = text::document(stored).ok()?;
        match (self, Flag::of(&document).ok()?) {
            (Self::Switch, Flag::Constant(it)) => document = (!it.as_bool()?).into(),
            (Self::Switch, Flag::Variants(it)) => {
                document["state"] = if it.is_enabled { "DISABLED" } else { "ENABLED" }.into();
            }
            (Self::Percentage(percent), _) => {
                let part =
                    (0.0..=100.0).contains(&percent).then(|| (percent * 100.0).round())? as u32;
                let unit = if part.is_multiple_of(100) { 100 } else { 1 };
                // The order stays, so a greater percentage keeps all users of a smaller one.
                for (share, weight) in shares(&mut document)?.iter_mut().zip([part, 10_000 - part])
                {
                    *share = json!([share[0], weight / unit]);
                }
            }
        }
        let indented = stored.trim_ascii().contains(&b'\n').then(|| format!("{document:#}"));
        let mut texts = indented.into_iter().chain([document.to_string()]);
        texts.find(|it| it.len() <= FLAG_LEN.max)
    }
}

/// The variant whose percentage [`Change::Percentage`] sets, and that percentage.
pub(crate) fn percentage(mut document: Value) -> Option<(String, f64)> {
    let [first, second] = shares(&mut document)?;
    let ((variant, weight), (_, other)) = (share(first)?, share(second)?);
    let part = f64::from(weight) / (f64::from(weight) + f64::from(other)).max(1.0);
    Some((value::text(variant).into_owned(), (part * 10_000.0).round() / 100.0))
}

/// The two shares of the only `fractional` of a flag. A flag with two values and no rule first gets one that has
/// the same results.
fn shares(document: &mut Value) -> Option<&mut [Value; 2]> {
    if let Value::Bool(is_on) = *document {
        let (variants, default) =
            (json!({ "on": true, "off": false }), if is_on { "on" } else { "off" });
        *document = json!({ "state": "ENABLED", "variants": variants, "defaultVariant": default });
    }
    let Flag::Variants(flag) = Flag::of(document).ok()? else { return None };
    if flag.targeting.is_none() {
        let default = flag.default?.0;
        let mut variants: [_; 2] = Vec::from_iter(flag.values).try_into().ok()?;
        // The percentage is that of `true`, or else of the variant that users do not have yet.
        sort::by_key(&mut variants, |(name, value)| (**value != true, *name == default));
        let shares = variants.map(|(name, _)| json!([name, if name == default { 100 } else { 0 }]));
        document["targeting"] = json!({ "fractional": shares });
    }
    let mut found = Vec::new();
    find_splits(&mut document["targeting"], &mut found);
    let [arguments] = found.try_into().ok()?;
    let (subject, shares) = arguments.as_array_mut()?.split_last_chunk_mut()?;
    let is_plain = |it: &Value| share(it).is_some_and(|it| !it.0.is_object());
    let has_two = matches!(subject, [] | [Value::Object(_)]) && shares.iter().all(is_plain);
    has_two.then_some(shares)
}

/// Collects the arguments of each outermost `fractional`.
pub(super) fn find_splits<'a>(rule: &'a mut Value, found: &mut Vec<&'a mut Value>) {
    match rule {
        Value::Array(items) => items.iter_mut().for_each(|it| find_splits(it, found)),
        Value::Object(fields) => {
            for (name, arguments) in fields {
                if name == "fractional" {
                    found.push(arguments);
                } else {
                    find_splits(arguments, found);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
