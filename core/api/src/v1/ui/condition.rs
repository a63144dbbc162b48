//! The filter of a list: words, or an expression of the API.

use crate::ask::distinct;
use crate::filter::{Filter, FilterError, Rows};
use crate::limits::Limit;

/// The condition in the filter of a list.
pub(super) enum Condition {
    /// Words in lower case, which a row must all contain. Without words, it accepts all rows.
    Words(Vec<String>),
    Expression(Filter),
}

impl Condition {
    /// Parses a filter for `rows`, which is an expression if it has an operator. If the expression is
    /// invalid, the condition accepts all rows, and the second value is the reason.
    pub(super) fn parse(text: &str, rows: Rows) -> (Self, Option<String>) {
        if !has_operator(text) {
            let words = distinct(text.split_whitespace().map(str::to_lowercase));
            if let Err(exceeded) = WORDS.check("The filter", words.len()) {
                return (Self::Words(Vec::new()), Some(format!("{exceeded}.")));
            }
            return (Self::Words(words), None);
        }
        match Filter::parse(text).and_then(|it| it.check(rows).map(|()| it)) {
            Ok(filter) => (Self::Expression(filter), None),
            Err(error) => (Self::Words(Vec::new()), Some(explain(&error))),
        }
    }
}

/// Whether the text of a filter has an operator. Otherwise it consists of words.
///
/// An operator in upper case counts, so that the page explains the error. A single word is never one, because
/// the user may be typing `inventory`.
fn has_operator(text: &str) -> bool {
    let is_operator = |it: &str| ["in", "contains", "matches", "is"].contains(&&*it.to_lowercase());
    let has_words = text.contains(char::is_whitespace);
    text.contains("==")
        || text.contains("!=")
        || has_words && text.split_whitespace().any(is_operator)
}

/// The error of a filter as a sentence.
fn explain(error: &FilterError) -> String {
    match error {
        FilterError::Syntax { at, expected } => {
            format!("Character {} should start {expected}.", at + 1)
        }
        FilterError::TooLarge
        | FilterError::Selector(_)
        | FilterError::Operator { .. }
        | FilterError::Value { .. }
        | FilterError::Regex(_) => format!("{error}."),
    }
}

/// Each word is searched in each row.
const WORDS: Limit = Limit::fixed(64, "words");

#[test]
fn text_with_an_operator_is_an_expression() {
    let kind = |text| match Condition::parse(text, Rows::HealthInstances) {
        (_, Some(_)) => "invalid",
        (Condition::Words(_), None) => "words",
        (Condition::Expression(_), None) => "expression",
    };
    let cases = [
        ("", "words"),
        ("web", "words"),
        ("10.0.1 v2", "words"),
        ("v2 in Service.Tags", "expression"),
        ("Node.Node==n1", "expression"),
        ("v2 in", "invalid"),
        ("v2 IN Service.Tags", "invalid"),
        ("in", "words"),
        ("Nothing == 1", "invalid"),
    ];
    for (text, want) in cases {
        assert_eq!(kind(text), want, "{text}");
    }
}
