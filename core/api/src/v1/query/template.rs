//! Templates: prepared queries that match many names. Variables in their fields stand for parts of
//! the name that the client uses.
//!
//! ```text
//!   ${name.full}         the whole name
//!   ${name.prefix}       the name of the template
//!   ${name.suffix}       the part after the prefix
//!   ${match(N)}          group N of the template's regular expression; group 0 is the whole match
//!   ${agent.segment}     always empty, because this release has no network segments
//!   $${                  the characters `${`
//! ```
//!
//! The original also has arithmetic and further functions. They are errors here.

use std::cell::Cell;
use std::collections::BTreeMap;

use regex::Regex;
use tribune_state::{PreparedQuery, ServiceQuery};

use crate::limits::Limit;
use crate::regexp;
use crate::wire::error::Error;

/// The only type of template.
pub(crate) const NAME_PREFIX_MATCH: &str = "name_prefix_match";

/// Checks the template of `query` for its own name. It expands nothing, because the caller may lack the
/// permission. The error messages are those of the original.
pub(crate) fn check(query: &PreparedQuery) -> Result<(), Error> {
    if !query.is_template() {
        return Ok(());
    }
    if query.template.kind != NAME_PREFIX_MATCH {
        return Err(Error::bad(format!("Bad Template.Type '{}'", query.template.kind)));
    }
    compile(query)?;
    // No group is longer than the name.
    let variables = Variables::new(query, &query.name, vec![&query.name; 64]);
    Variables { expands: false, ..variables }.replace_all(&query.service).map(drop)
}

/// The rules of `query`, with variables replaced for `name`.
pub(crate) fn resolve(query: &PreparedQuery, name: &str) -> Result<ServiceQuery, Error> {
    if !query.is_template() {
        return Ok(query.service.clone());
    }
    let groups = compile(query)?.map(|it| groups(&it, name)).unwrap_or_default();
    let mut rules = Variables::new(query, name, groups).replace_all(&query.service)?;
    if query.template.remove_empty_tags {
        rules.tags.get_or_insert_default().retain(|it| !it.is_empty());
    }
    Ok(rules)
}

fn compile(query: &PreparedQuery) -> Result<Option<Regex>, Error> {
    let text = Some(&query.template.regexp).filter(|it| !it.is_empty());
    let bad = |why| Error::bad(format!("Bad Regexp: error parsing regexp: {why}"));
    text.map(|it| regexp::compile(it).map_err(bad)).transpose()
}

/// The values of all variables in a template together.
const VALUES_LEN: Limit = Limit::fixed(64 << 10, "bytes");

/// The values of the variables for one name.
struct Variables<'a> {
    full: &'a str,
    prefix: &'a str,
    suffix: &'a str,
    /// The groups of the regular expression. Empty if there is none or it does not match.
    groups: Vec<&'a str>,
    /// Whether the values are inserted, and not only counted.
    expands: bool,
    /// The length of the values so far.
    len: Cell<usize>,
}

impl<'a> Variables<'a> {
    fn new(query: &'a PreparedQuery, full: &'a str, groups: Vec<&'a str>) -> Self {
        let suffix = full.get(query.name.len()..).unwrap_or_default();
        Self { full, prefix: &query.name, suffix, groups, expands: true, len: Cell::new(0) }
    }

    fn replace_all(&self, rules: &ServiceQuery) -> Result<ServiceQuery, Error> {
        let mut rules = rules.clone();
        self.replace("Service", &mut rules.service)?;
        self.replace_list("Failover.Datacenters", rules.failover.datacenters.as_mut())?;
        self.replace_list("IgnoreCheckIDs", rules.ignore_check_ids.as_mut())?;
        self.replace("Near", &mut rules.near)?;
        self.replace_list("Tags", rules.tags.as_mut())?;
        self.replace_map("NodeMeta", rules.node_meta.as_mut())?;
        self.replace_map("ServiceMeta", rules.service_meta.as_mut())?;
        Ok(rules)
    }

    fn replace_list(&self, field: &str, list: Option<&mut Vec<String>>) -> Result<(), Error> {
        let items = list.into_iter().flatten().enumerate();
        items.into_iter().try_for_each(|(n, it)| self.replace(&format!("{field}[{n}]"), it))
    }

    fn replace_map(
        &self,
        field: &str,
        map: Option<&mut BTreeMap<String, String>>,
    ) -> Result<(), Error> {
        let pairs = map.into_iter().flatten();
        pairs.into_iter().try_for_each(|(key, it)| self.replace(&format!("{field}[{key}]"), it))
    }

    /// Replaces the variables in `text`. `field` is the name of the field, for error messages.
    fn replace(&self, field: &str, text: &mut String) -> Result<(), Error> {
        if !text.contains("${") {
            return Ok(());
        }
        let (mut filled, mut rest) = (String::with_capacity(text.len()), text.as_str());
        while let Some(at) = rest.find("${") {
            let (before, from) = rest.split_at(at);
            if let Some(escaped) = before.strip_suffix('$') {
                filled.push_str(escaped);
                filled.push_str("${");
                rest = &from[2..];
                continue;
            }
            filled.push_str(before);
            let column = text.len() - from.len() + 3;
            let (expression, after) = split(&from[2..]).ok_or_else(|| malformed(field, text))?;
            let value = self.value(expression).map_err(|why| match why {
                Invalid::Format => malformed(field, text),
                Invalid::Value(why) => Error::bad(format!(
                    "Bad evaluation for '{text}' in Service.{field}: 1:{column}: {why}"
                )),
            })?;
            self.len.set(self.len.get() + value.len());
            VALUES_LEN.check("The values of the template's variables", self.len.get())?;
            if self.expands {
                filled.push_str(value);
            }
            rest = after;
        }
        filled.push_str(rest);
        *text = filled;
        Ok(())
    }

    fn value<'b>(&'b self, expression: &'b str) -> Result<&'b str, Invalid> {
        match expression {
            "name.full" => return Ok(self.full),
            "name.prefix" => return Ok(self.prefix),
            "name.suffix" => return Ok(self.suffix),
            "agent.segment" => return Ok(""),
            _ => {}
        }
        if let Some(text) = quoted(expression) {
            return Ok(text);
        }
        let is_name = |it: &str| {
            let plain = |it: u8| it.is_ascii_alphanumeric() || matches!(it, b'_' | b'.' | b'-');
            it.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
                && it.bytes().all(plain)
        };
        let Some((function, rest)) = expression.split_once('(') else {
            let unknown = || Invalid::Value(format!("unknown variable accessed: {expression}"));
            return Err(if is_name(expression) { unknown() } else { Invalid::Format });
        };
        let (function, arguments) =
            (function.trim(), rest.strip_suffix(')').ok_or(Invalid::Format)?);
        match function {
            "match" => self.group(arguments.trim()),
            _ if is_name(function) => {
                Err(Invalid::Value(format!("unknown function called: {function}")))
            }
            _ => Err(Invalid::Format),
        }
    }

    /// The value of `match(N)`; empty if there is no such group.
    fn group(&self, arguments: &str) -> Result<&str, Invalid> {
        let count = match arguments {
            "" => 0,
            some => some.split(',').count(),
        };
        if count != 1 {
            return Err(Invalid::Value(format!("match: expected 1 arguments, got {count}")));
        }
        let number = quoted(arguments).unwrap_or(arguments).parse::<i64>();
        let number = number.map_err(|_| Invalid::Format)?;
        let found = usize::try_from(number).ok().and_then(|it| self.groups.get(it));
        Ok(found.copied().unwrap_or_default())
    }
}

/// Why a variable is invalid.
enum Invalid {
    /// A syntax error.
    Format,
    /// A variable, function or argument that does not exist. The text names it.
    Value(String),
}

/// The whole match of `regex` in `name`, and then its groups.
fn groups<'a>(regex: &Regex, name: &'a str) -> Vec<&'a str> {
    let found = regex.captures(name);
    let groups = found.iter().flat_map(regex::Captures::iter);
    groups.map(|it| it.map_or("", |it| it.as_str())).collect()
}

/// Splits `text` into an expression and what follows its closing brace.
fn split(text: &str) -> Option<(&str, &str)> {
    let mut quoted = false;
    let end = text.find(|it| {
        quoted ^= it == '"';
        it == '}' && !quoted
    })?;
    let expression = text[..end].trim();
    (!expression.is_empty()).then(|| (expression, &text[end + 1..]))
}

/// The content of a text in quotation marks.
fn quoted(text: &str) -> Option<&str> {
    text.strip_prefix('"')?.strip_suffix('"').filter(|it| !it.contains(['"', '\\', '$']))
}

fn malformed(field: &str, text: &str) -> Error {
    Error::bad(format!("Bad format '{text}' in Service.{field}: parse error: syntax error"))
}

#[cfg(test)]
mod tests {
    use tribune_state::prepared_query::Template;

    use super::*;

    fn template(name: &str, regexp: &str, service: &str) -> PreparedQuery {
        let (kind, regexp) = (NAME_PREFIX_MATCH.to_owned(), regexp.to_owned());
        PreparedQuery {
            name: name.into(),
            template: Template { kind, regexp, remove_empty_tags: false },
            service: ServiceQuery { service: service.into(), ..ServiceQuery::default() },
            ..PreparedQuery::default()
        }
    }

    fn check(query: &PreparedQuery) -> Result<(), String> {
        super::check(query).map_err(|it| it.to_string())
    }

    #[test]
    fn the_values_of_variables_are_limited_for_each_name() {
        let query = template("a", "", &"${name.full}".repeat(1_000));
        assert_eq!(check(&query), Ok(()));
        assert_eq!(resolve(&query, &"a".repeat(65)).unwrap().service.len(), 65_000);
        assert_eq!(resolve(&query, &"a".repeat(66)).unwrap_err().status(), 413);
        let query = PreparedQuery { name: "a".repeat(66), ..query };
        assert!(check(&query).unwrap_err().contains("more than 65536 bytes"));
    }

    #[test]
    fn variables_are_replaced_by_parts_of_the_name() {
        let of_name = "${name.full}|${name.prefix}|${ name.suffix }";
        let groups = "[${match(0)}|${match(1)}|${match(2)}|${match(3)}]";
        let odd = "a${match(9)}b${match(-1)}$${x}${agent.segment}${\"}\"}";
        let cases = [
            ("geo-db", "", of_name, "geo-db-master", "geo-db-master|geo-db|-master"),
            // The name keeps the case of the request, and the prefix that of the template.
            ("geo-", "", of_name, "GEO-x", "GEO-x|geo-|x"),
            ("tt", "^tt-(x)?(y)?", groups, "tt-yzzz", "[tt-y||y|]"),
            ("tt", "^tt-(x)?(y)?", groups, "tt", "[|||]"),
            ("tt", "", groups, "tt", "[|||]"),
            ("bt", "", odd, "btz", "ab${x}}"),
            ("bt", "", "$x { } $", "btz", "$x { } $"),
        ];
        for (name, regexp, service, requested, want) in cases {
            let resolved = resolve(&template(name, regexp, service), requested).unwrap();
            assert_eq!(resolved.service, want, "{service} for {requested}");
        }
    }

    #[test]
    fn an_invalid_variable_is_an_error() {
        let evaluation = "Bad evaluation for '${}' in Service.Service: 1:3: ";
        let format = "Bad format '${}' in Service.Service: parse error: syntax error";
        let cases = [
            ("foo", Some("unknown variable accessed: foo")),
            ("name.nope", Some("unknown variable accessed: name.nope")),
            ("upper(name.full)", Some("unknown function called: upper")),
            ("match()", Some("match: expected 1 arguments, got 0")),
            ("match(1,2)", Some("match: expected 1 arguments, got 2")),
            ("", None),
            ("1 + 2", None),
            ("match(name.full)", None),
            ("match(1", None),
        ];
        for (expression, want) in cases {
            let inner = format!("${{{expression}}}");
            let want = want.map_or_else(|| format.to_owned(), |it| format!("{evaluation}{it}"));
            let want = want.replace("${}", &inner);
            assert_eq!(check(&template("x", "", &inner)), Err(want), "{expression}");
        }
        assert_eq!(
            check(&template("x", "", "${name.full")),
            Err("Bad format '${name.full' in Service.Service: parse error: syntax error".into())
        );
        assert_eq!(
            check(&template("x", "(", "w")),
            Err("Bad Regexp: error parsing regexp: missing closing ): `(`".into())
        );
        let mut other = template("x", "", "w");
        other.template.kind = "zz".into();
        assert_eq!(check(&other), Err("Bad Template.Type 'zz'".into()));
        let mut tags = template("x", "", "w");
        tags.service.tags = Some(vec!["ok".into(), "${".into()]);
        assert_eq!(
            check(&tags),
            Err("Bad format '${' in Service.Tags[1]: parse error: syntax error".into())
        );
    }

    #[test]
    fn variables_are_replaced_in_every_text_field() {
        let mut query = template("geo-", "^geo-(.*?)-([^\\-]+?)$", "${match(1)}");
        let one = |text: &str| Some(vec![text.to_owned()]);
        let pair = |text: &str| Some(BTreeMap::from([("a".to_owned(), text.to_owned())]));
        query.template.remove_empty_tags = true;
        query.service.tags =
            Some(["${match(2)}", "${agent.segment}", "k"].map(str::to_owned).to_vec());
        query.service.node_meta = pair("${name.prefix}");
        query.service.service_meta = pair("${match(1)}");
        query.service.near = "${name.full}".into();
        query.service.failover.datacenters = one("${match(1)}");
        query.service.ignore_check_ids = one("${match(0)}");
        let resolved = resolve(&query, "geo-db-master").unwrap();
        let want = ServiceQuery {
            service: "db".into(),
            tags: Some(["master", "k"].map(str::to_owned).to_vec()),
            node_meta: pair("geo-"),
            service_meta: pair("db"),
            near: "geo-db-master".into(),
            ignore_check_ids: one("geo-db-master"),
            failover: tribune_state::prepared_query::Failover {
                nearest_n: 0,
                datacenters: one("db"),
            },
            ..ServiceQuery::default()
        };
        assert_eq!(resolved, want);
    }
}
