//! Evaluates a rule in `JsonLogic`.
//!
//! An object with one field applies the operator with that name to the field's values. No operator repeats a part of
//! the rule, so each part is evaluated at most once. The work of an operator is proportional to the size of its
//! arguments, which is counted in steps.
//!
//! A rule takes 16 steps for each value that it reads or makes, and 1 for each byte of text. A set takes those of its
//! rules, 200 for each flag, and 1 for each byte of its key and value.

use std::borrow::Cow;

use serde_json::{Value, json};
use tribune_base::time::WallTime;

use super::operator::{Operator, argument};
use super::split::{self, Hash};
use super::value;
use crate::limits::{Exceeded, Limit};

/// All that a rule can read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input<'a> {
    /// The name of the flag, without its set.
    pub(crate) name: &'a str,
    pub(crate) context: &'a Value,
    pub(crate) now: WallTime,
}

/// The result of a rule, and whether a percentage has taken part in it. Adds the work to `steps`.
pub(super) fn evaluate<'a>(
    rule: &'a Value,
    hash: Hash,
    input: Input<'a>,
    steps: &mut usize,
) -> Result<(Cow<'a, Value>, bool), Exceeded> {
    let mut run = Run { hash, input, steps: 0, is_split: false };
    let result = run.evaluate(rule);
    *steps += run.steps;
    Ok((result?, run.is_split))
}

/// The name of the operator and its arguments, if `rule` is an operation.
pub(super) fn operation(rule: &Value) -> Option<(&str, &[Value])> {
    let (name, arguments) = rule.as_object().filter(|it| it.len() == 1)?.iter().next()?;
    Some((
        name,
        arguments.as_array().map_or_else(|| std::slice::from_ref(arguments), Vec::as_slice),
    ))
}

struct Run<'a> {
    hash: Hash,
    input: Input<'a>,
    steps: usize,
    is_split: bool,
}

type Outcome<'a> = Result<Cow<'a, Value>, Exceeded>;

impl<'a> Run<'a> {
    fn evaluate(&mut self, rule: &'a Value) -> Outcome<'a> {
        let operation = operation(rule).and_then(|it| Some((Operator::of(it.0, self.hash)?, it.1)));
        let result = match (operation, rule) {
            (Some((operator, arguments)), _) => self.apply(operator, arguments)?,
            // A list of plain values, such as the names of users, needs no copy.
            (None, Value::Array(items))
                if items.iter().any(|it| it.is_object() || it.is_array()) =>
            {
                Cow::Owned(self.each(items)?.into_iter().map(Cow::into_owned).collect())
            }
            (None, _) => Cow::Borrowed(rule),
        };
        self.steps += steps(&result);
        STEPS.check("The rule", self.steps).map(|()| result)
    }

    fn each(&mut self, rules: &'a [Value]) -> Result<Vec<Cow<'a, Value>>, Exceeded> {
        rules.iter().map(|it| self.evaluate(it)).collect()
    }

    fn apply(&mut self, operator: Operator, rules: &'a [Value]) -> Outcome<'a> {
        Ok(match operator {
            Operator::If => self.choose(rules)?,
            Operator::And => self.until(false, rules)?,
            Operator::Or => self.until(true, rules)?,
            Operator::Var => {
                let mut arguments = self.each(rules)?.into_iter();
                let found = self.attribute(&arguments.next().unwrap_or(NULL));
                found.or_else(|| arguments.next()).unwrap_or(NULL)
            }
            Operator::Missing => {
                let arguments = self.each(rules)?;
                Cow::Owned(match argument(&arguments, 0).as_array() {
                    Some(paths) => self.missing(paths.iter()).into(),
                    None => self.missing(arguments.iter().map(Cow::as_ref)).into(),
                })
            }
            Operator::MissingSome => {
                let arguments = self.each(rules)?;
                let paths = argument(&arguments, 1).as_array().map_or(&[][..], Vec::as_slice);
                let mut missing = self.missing(paths.iter());
                if value::number(argument(&arguments, 0)) <= (paths.len() - missing.len()) as f64 {
                    missing.clear();
                }
                Cow::Owned(missing.into())
            }
            Operator::Fractional => {
                let arguments = self.each(rules)?;
                // The hash reads the name and the targeting key, although they are no arguments.
                self.steps += self.input.name.len() + steps(&self.input.context["targetingKey"]);
                let chosen = split::choose(&arguments, self.hash, self.input);
                self.is_split |= chosen.is_some();
                chosen.cloned().map_or(NULL, Cow::Owned)
            }
            Operator::Function(function) => Cow::Owned(function(&self.each(rules)?)),
        })
    }

    /// `rules` are conditions, each followed by its result, and optionally a last result.
    fn choose(&mut self, rules: &'a [Value]) -> Outcome<'a> {
        let (pairs, rest) = rules.as_chunks();
        for [condition, result] in pairs {
            if value::is_true(&*self.evaluate(condition)?) {
                return self.evaluate(result);
            }
        }
        rest.first().map_or(Ok(NULL), |it| self.evaluate(it))
    }

    /// The first result that counts as `wanted`, or else the last one.
    fn until(&mut self, wanted: bool, rules: &'a [Value]) -> Outcome<'a> {
        let mut result = NULL;
        for rule in rules {
            result = self.evaluate(rule)?;
            if value::is_true(&result) == wanted {
                break;
            }
        }
        Ok(result)
    }

    /// The part of the context at a path such as `user.groups.0`, unless it is null.
    fn attribute(&self, path: &Value) -> Option<Cow<'a, Value>> {
        let Input { name, context, now } = self.input;
        let path = if path.is_null() { "".into() } else { value::text(path) };
        let step = |at: &'a Value, step: &str| match at.as_array() {
            Some(items) => items.get(step.parse::<usize>().ok()?),
            None => at.get(step),
        };
        match &*path {
            "" => Some(Cow::Borrowed(context)),
            "$flagd.flagKey" => Some(Cow::Owned(json!(name))),
            "$flagd.timestamp" => Some(Cow::Owned(json!(now.0 / 1_000))),
            _ => path
                .split('.')
                .try_fold(context, step)
                .filter(|it| !it.is_null())
                .map(Cow::Borrowed),
        }
    }

    /// The paths whose attributes are absent or empty.
    #[allow(single_use_lifetimes, reason = "an iterator's item needs a name")]
    fn missing<'p>(&self, paths: impl Iterator<Item = &'p Value>) -> Vec<Value> {
        paths.filter(|path| self.attribute(path).is_none_or(|it| *it == "")).cloned().collect()
    }
}

/// The work to compare, convert or copy a value.
fn steps(value: &Value) -> usize {
    VALUE_STEPS
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(steps).sum(),
            Value::Object(fields) => fields.iter().map(|it| it.0.len() + steps(it.1)).sum(),
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}

const NULL: Cow<'_, Value> = Cow::Borrowed(&Value::Null);

const STEPS: Limit = Limit::fixed(1_000_000, "steps");

/// The steps for each value, besides one for each byte of its text.
const VALUE_STEPS: usize = 16;
