//! The changes of a flag that the web interface offers.
//!
//! "Turn off" keeps a flag's rule inside of `{"if": [true, "off", RULE]}`. A flag that was copied or recovered while it
//! was off does not count as edited. If the whole rule is one percentage, setting it to 0 or 100 changes the
//! `defaultVariant` too.

use serde_json::{Value, json};
use tribune_ui::page::KillSwitch;

use super::flag::{Flag, Variants};
use super::rule::operation;
use super::split::share;
use super::text;
use super::value;
use crate::sort;

/// A change of a flag.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// Inverts a boolean, or the state of a flag with variants.
    Switch,
    /// Gives this percentage of the users the first of two variants.
    Percentage(f64),
    /// Presses the [`kill_switch`].
    KillSwitch,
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
                let mut only = None;
                for (share, weight) in shares(&mut document)?.iter_mut().zip([part, 10_000 - part])
                {
                    *share = json!([share[0], weight / unit]);
                    only = only.or_else(|| {
                        (weight == 10_000).then(|| value::text(&share[0]).into_owned())
                    });
                }
                // A caller without a targeting key gets the default variant.
                if let Some(name) = only.filter(|it| document["variants"].get(it).is_some())
                    && document["targeting"].get("fractional").is_some()
                {
                    document["defaultVariant"] = name.into();
                }
            }
            (Self::KillSwitch, flag) => {
                let switch = kill_switch(flag)?;
                press(switch, &mut document)?;
            }
        }
        let indented = stored.trim_ascii().contains(&b'\n').then(|| format!("{document:#}"));
        let mut texts = indented.into_iter().chain([document.to_string()]);
        texts.find(|it| text::document(it.as_bytes()).is_ok())
    }
}

/// What the kill switch of a flag does next. `None`: the flag has no variants, or not only booleans.
pub(crate) fn kill_switch(flag: Flag<'_>) -> Option<KillSwitch> {
    let Flag::Variants(flag) = flag else { return None };
    let switch = match flag.targeting {
        _ if !flag.is_enabled => KillSwitch::TurnOff,
        Some(_) if is_suspended(flag) => KillSwitch::Resume,
        None if flag.default.is_some_and(|it| *it.1 == false) => KillSwitch::TurnOn,
        Some(_) | None => KillSwitch::TurnOff,
    };
    flag.values.values().all(Value::is_boolean).then_some(switch)
}

/// Whether the flag is disabled, or false for each caller.
pub(crate) fn is_off(flag: Flag<'_>) -> bool {
    match flag {
        Flag::Constant(value) => *value == false,
        Flag::Variants(it) => {
            !it.is_enabled || is_always_false(it, it.targeting.unwrap_or(&Value::Null))
        }
    }
}

/// Whether a rule selects only variants that are false. This follows `if` and `fractional`, and takes all else for unknown.
fn is_always_false(flag: Variants<'_>, rule: &Value) -> bool {
    let is_false = |it: &Value| is_always_false(flag, it);
    match operation(rule) {
        None if rule.is_null() => flag.default.is_some_and(|it| *it.1 == false),
        None => flag.values.get(&*value::text(rule)).is_some_and(|it| *it == false),
        Some(("if", [Value::Bool(true), result, ..])) => is_false(result),
        Some(("if", arguments)) => {
            let (cases, otherwise) = arguments.as_chunks();
            cases.iter().all(|[_, result]| is_false(result))
                && is_false(otherwise.first().unwrap_or(&Value::Null))
        }
        // A caller without a targeting key gets the default variant.
        Some(("fractional", arguments)) => {
            let mut shares = arguments.iter().filter(|it| it.is_array());
            shares.all(|it| {
                share(it).is_some_and(|(variant, weight)| weight == 0 || is_false(variant))
            }) && is_false(&Value::Null)
        }
        Some(_) => false,
    }
}

/// Whether the rule is `{"if": [true, "off", RULE]}`. That keeps `RULE` for later, in a form that flagd reads too.
fn is_suspended(flag: Variants<'_>) -> bool {
    let arguments = flag.targeting.and_then(|it| it["if"].as_array()).map(Vec::as_slice);
    matches!(arguments, Some([Value::Bool(true), Value::String(name), Value::Object(_)])
        if flag.values.get(name).is_some_and(|it| *it == false))
}

fn press(switch: KillSwitch, document: &mut Value) -> Option<()> {
    let Flag::Variants(flag) = Flag::of(document).ok()? else { return None };
    let (has_rule, is_suspended, is_on) =
        (flag.targeting.is_some(), is_suspended(flag), switch == KillSwitch::TurnOn);
    let existing = flag.values.iter().find(|it| *it.1 == is_on).map(|it| it.0.clone());
    let mut names = (0..).map(|n| if is_on { "on" } else { "off" }.to_owned() + &"_".repeat(n));
    let name = existing.or_else(|| names.find(|it| !flag.values.contains_key(it)))?;
    document["variants"][&name] = is_on.into();
    document["state"] = "ENABLED".into();
    if switch == KillSwitch::Resume {
        document["targeting"] = document["targeting"]["if"][2].take();
    } else if !has_rule {
        document["defaultVariant"] = name.into();
    } else if !is_suspended {
        document["targeting"] = json!({ "if": [true, name, document["targeting"]] });
    }
    Some(())
}

/// Turns `true` or `false` into a flag with both variants.
pub(crate) fn give_variants(document: &mut Value) {
    if let Value::Bool(is_on) = *document {
        let default = if is_on { "on" } else { "off" };
        *document = json!({ "state": "ENABLED", "variants": { "on": true, "off": false }, "defaultVariant": default });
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
    give_variants(document);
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
