//! The filter language of `?filter=`: conditions that the rows of an answer must fulfil.
//!
//! ```text
//!   expression = conjunction { "or" conjunction }
//!   conjunction = negation { "and" negation }
//!   negation   = "not" negation | "(" expression ")" | match
//!   match      = selector ( "==" | "!=" ) value
//!              | selector "is" [ "not" ] "empty"
//!              | selector [ "not" ] ( "contains" | "matches" ) value
//!              | value [ "not" ] "in" selector
//!   selector   = word { "." word | '["' text '"]' }
//!   value      = '"' text '"' | "`" text "`" | number | word { "." word }
//! ```
//!
//! A selector is the path of a field in the answer. If the path contains a list of structures, one
//! element that matches is enough.

mod escape;
mod eval;
mod parse;
mod row;

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use crate::limits::Steps;
use crate::regexp::Compiled;
pub(crate) use row::{Document, Row, Rows, Value};

/// A condition on rows. Filters with the same text are equal.
#[derive(Clone, Debug)]
pub struct Filter {
    text: String,
    expression: Arc<Expression>,
}

/// Why a filter is invalid.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FilterError {
    /// A syntax error.
    #[error("1:{} ({at}): no match found, expected: {expected}", at + 1)]
    Syntax {
        /// The position, in bytes.
        at: usize,
        /// What the parser expected there.
        expected: &'static str,
    },
    /// The expression exceeds a limit.
    #[error("the expression is longer than {TEXT_LEN_MAX} bytes or nested deeper than {DEPTH_MAX}")]
    TooLarge,
    /// The rows have no such field.
    #[error("Selector {0:?} is not valid")]
    Selector(String),
    /// The field does not have this operator.
    #[error("{operator:?} makes no sense for selector {selector:?}")]
    Operator {
        /// The operator.
        operator: &'static str,
        /// The path of the field.
        selector: String,
    },
    /// The field is a number or a boolean, and the value is not.
    #[error("{value:?} is no value for selector {selector:?}")]
    Value {
        /// The value.
        value: String,
        /// The path of the field.
        selector: String,
    },
    /// The regular expression is invalid or too large.
    #[error("{0}")]
    Regex(String),
}

/// The longest expression, in bytes.
pub const TEXT_LEN_MAX: usize = 16 << 10;
/// The deepest nesting of parentheses and negations.
pub const DEPTH_MAX: usize = 64;

#[derive(Debug)]
enum Expression {
    Or(Vec<Self>),
    And(Vec<Self>),
    Not(Box<Self>),
    Match {
        selector: Vec<String>,
        test: Test,
    },
    /// The row is an instance of one of these services, and fulfils the rest. The names are sorted, and in lower case.
    OfServices {
        selector: Vec<String>,
        names: Vec<String>,
        rest: Option<Arc<Self>>,
    },
}

/// A condition on the value of a field.
#[derive(Debug)]
enum Test {
    Equal(String),
    NotEqual(String),
    Empty,
    NotEmpty,
    Contains(String),
    NotContains(String),
    Matches(Compiled),
    NotMatches(Compiled),
}

impl Filter {
    /// Parses an expression.
    ///
    /// # Errors
    ///
    /// The expression is invalid or too large.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        let expression = Arc::new(parse::parse(text)?);
        Ok(Self { text: text.to_owned(), expression })
    }

    /// Restricts a filter to the services with these names, which are sorted and in lower case. `field` has the name in a row.
    pub(crate) fn of_services(names: Vec<String>, field: &str, rest: Option<Self>) -> Self {
        let text = format!("{names:?} {}", rest.as_ref().map_or("", |it| &it.text));
        let (selector, rest) =
            (field.split('.').map(str::to_owned).collect(), rest.map(|it| it.expression));
        Self { text, expression: Arc::new(Expression::OfServices { selector, names, rest }) }
    }

    /// The services to which the filter is restricted, if any.
    pub(crate) fn services(&self) -> &[String] {
        if let Expression::OfServices { names, .. } = &*self.expression { names } else { &[] }
    }

    /// Whether the filter does more than to restrict the [services](Self::services).
    pub(crate) fn has_condition(&self) -> bool {
        !matches!(*self.expression, Expression::OfServices { rest: None, .. })
    }

    /// Checks that the rows have the fields of this filter, and that the operators suit them.
    pub(crate) fn check(&self, rows: Rows) -> Result<(), FilterError> {
        row::with_sample(rows, |sample| self.expression.check(sample))
    }

    /// The same for rows with the fields of `sample`.
    pub(crate) fn check_with(&self, sample: &dyn Row) -> Result<(), FilterError> {
        self.expression.check(sample)
    }

    /// Whether a row fulfils the condition. Once the steps exceed their limit, no row is accepted.
    pub(crate) fn accepts_within(&self, row: &dyn Row, steps: &Steps) -> bool {
        self.expression.holds(row, steps) == Some(true)
    }

    /// Whether the known fields of a row suffice to fulfil the condition.
    pub(crate) fn accepts_despite(&self, row: &dyn Row, is_unknown: &dyn Fn(&str) -> bool) -> bool {
        self.expression.is_certainly(true, row, is_unknown)
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl PartialEq for Filter {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Filter {}

impl Ord for Filter {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl PartialOrd for Filter {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests;
