//! The evaluation of an expression for a row.

use super::{Expression, FilterError, Row, Test, Value};
use crate::ask::parse_bool;
use crate::limits::Steps;

impl Expression {
    /// Whether `row` fulfils the expression. `None`: the steps exceed their limit.
    pub(super) fn holds(&self, row: &dyn Row, steps: &Steps) -> Option<bool> {
        let first = |operands: &[Self], decisive: bool| {
            let mut results = operands.iter().map(|it| it.holds(row, steps));
            results.find(|it| *it != Some(!decisive)).unwrap_or(Some(!decisive))
        };
        match self {
            Self::Or(operands) => first(operands, true),
            Self::And(operands) => first(operands, false),
            Self::OfServices { selector, names, rest } => {
                let name = row.field(selector)?.text()?.to_ascii_lowercase();
                if names.binary_search(&name).is_err() {
                    return Some(false);
                }
                rest.as_ref().map_or(Some(true), |it| it.holds(row, steps))
            }
            Self::Not(operand) => operand.holds(row, steps).map(|it| !it),
            Self::Match { selector, test } => {
                steps.take(8 + 2 * row.parsed_len(selector)).then_some(())?;
                let Some(value) = row.field(selector) else { return Some(false) };
                steps.take(test.steps(&value)).then(|| test.holds(&value))
            }
        }
    }

    /// Whether the known fields of `row` suffice to give the expression this `result`.
    pub(super) fn is_certainly(
        &self,
        result: bool,
        row: &dyn Row,
        is_unknown: &dyn Fn(&str) -> bool,
    ) -> bool {
        let agrees = |it: &Self| it.is_certainly(result, row, is_unknown);
        match (self, result) {
            (Self::Or(operands), true) | (Self::And(operands), false) => {
                operands.iter().any(agrees)
            }
            (Self::Or(operands) | Self::And(operands), _) => operands.iter().all(agrees),
            (Self::Not(operand), _) => operand.is_certainly(!result, row, is_unknown),
            (Self::Match { selector, .. }, _) if is_unknown(&selector.join(".")) => false,
            _ => self.holds(row, &Steps::unlimited()) == Some(result),
        }
    }

    /// Checks the fields and operators with a row of the same type.
    pub(super) fn check(&self, sample: &dyn Row) -> Result<(), FilterError> {
        match self {
            Self::Or(operands) | Self::And(operands) => {
                operands.iter().try_for_each(|it| it.check(sample))
            }
            Self::OfServices { rest, .. } => rest.iter().try_for_each(|it| it.check(sample)),
            Self::Not(operand) => operand.check(sample),
            Self::Match { selector, test } => {
                let invalid = || FilterError::Selector(selector.join("."));
                test.check(&sample.field(selector).ok_or_else(invalid)?, selector)
            }
        }
    }
}

impl Test {
    /// The work for a value, at worst.
    fn steps(&self, value: &Value<'_>) -> usize {
        match (self, value) {
            (_, Value::Any(values)) => values.iter().map(|it| 4 + self.steps(it)).sum(),
            (Self::Matches(test) | Self::NotMatches(test), Value::Text(it)) => {
                test.steps * it.len()
            }
            (_, Value::Text(it)) => it.len() / 8,
            (_, Value::List(it)) => it.len(),
            (_, Value::Keys(it)) => 2 * it.len(),
            (_, Value::Bool(_) | Value::Number(_) | Value::Count(_) | Value::Absent) => 0,
        }
    }

    fn holds(&self, value: &Value<'_>) -> bool {
        if let Value::Any(values) = value {
            return values.iter().any(|it| self.holds(it));
        }
        match self {
            Self::Equal(text) => value.equals(text),
            Self::NotEqual(text) => !value.equals(text),
            Self::Empty => value.is_empty(),
            Self::NotEmpty => !value.is_empty(),
            Self::Contains(text) => value.contains(text),
            Self::NotContains(text) => !value.contains(text),
            Self::Matches(test) => value.text().is_some_and(|it| test.regex.is_match(it)),
            Self::NotMatches(test) => !value.text().is_some_and(|it| test.regex.is_match(it)),
        }
    }

    fn check(&self, value: &Value<'_>, selector: &[String]) -> Result<(), FilterError> {
        let is_valid = match (self, value) {
            (_, Value::Any(values)) => {
                return values.iter().try_for_each(|it| self.check(it, selector));
            }
            (_, Value::Text(_) | Value::Absent) => true,
            (Self::Equal(text) | Self::NotEqual(text), Value::Number(_) | Value::Bool(_)) => {
                if !value.can_equal(text) {
                    let (value, selector) = (text.clone(), selector.join("."));
                    return Err(FilterError::Value { value, selector });
                }
                true
            }
            (Self::Empty | Self::NotEmpty, it) => !matches!(it, Value::Number(_) | Value::Bool(_)),
            (Self::Contains(_) | Self::NotContains(_), it) => {
                matches!(it, Value::List(_) | Value::Keys(_))
            }
            (_, _) => false,
        };
        if is_valid {
            return Ok(());
        }
        Err(FilterError::Operator { operator: self.operator(), selector: selector.join(".") })
    }

    const fn operator(&self) -> &'static str {
        match self {
            Self::Equal(_) => "==",
            Self::NotEqual(_) => "!=",
            Self::Empty => "is empty",
            Self::NotEmpty => "is not empty",
            Self::Contains(_) => "in",
            Self::NotContains(_) => "not in",
            Self::Matches(_) => "matches",
            Self::NotMatches(_) => "not matches",
        }
    }
}

impl Value<'_> {
    fn equals(&self, text: &str) -> bool {
        match self {
            Self::Text(it) => it == text,
            Self::Bool(it) => parse_bool(text) == Some(*it),
            Self::Number(it) => text.parse() == Ok(*it),
            Self::List(_) | Self::Keys(_) | Self::Count(_) | Self::Absent | Self::Any(_) => false,
        }
    }

    fn can_equal(&self, text: &str) -> bool {
        match self {
            Self::Bool(_) => parse_bool(text).is_some(),
            Self::Number(_) => text.parse::<i64>().is_ok(),
            Self::Text(_)
            | Self::List(_)
            | Self::Keys(_)
            | Self::Count(_)
            | Self::Absent
            | Self::Any(_) => true,
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Text(it) => it.is_empty(),
            Self::List(it) => it.is_empty(),
            Self::Keys(it) => it.is_empty(),
            Self::Count(it) => *it == 0,
            Self::Absent => true,
            Self::Bool(_) | Self::Number(_) | Self::Any(_) => false,
        }
    }

    fn contains(&self, text: &str) -> bool {
        match self {
            Self::Text(it) => it.contains(text),
            Self::List(it) => it.iter().any(|it| it == text),
            Self::Keys(it) => it.contains(&text),
            Self::Bool(_) | Self::Number(_) | Self::Count(_) | Self::Absent | Self::Any(_) => false,
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Text(it) => Some(it),
            Self::Bool(_)
            | Self::Number(_)
            | Self::List(_)
            | Self::Keys(_)
            | Self::Count(_)
            | Self::Absent
            | Self::Any(_) => None,
        }
    }
}
