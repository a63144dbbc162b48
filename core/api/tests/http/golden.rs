//! Golden tests: requests with their expected responses, from a real store and a real agent without
//! sockets.
//!
//! A stanza is comments, a request, `----` and the response:
//!
//! ```text
//! # What the request shows.
//! PUT /v1/kv/a?flags=1
//! the body
//! ----
//! 200 application/json
//! true
//! ```
//!
//! Indexes are shown as `N`, and after `next:` the parameters for the next piece of a body. The command
//! `index PATH` shows how the index of a query has changed since the last such command: `+` if it has
//! grown, `=` if not. `{modify KEY}` in a request stands for the `ModifyIndex` of a key.
//! `UPDATE_GOLDEN=1` writes the responses.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use regex::Regex;
use tribune_api::http::{Content, Method, Response};
use tribune_api::plan::{Caller, Plan, Query, plan};
use tribune_base::id::Index;
use tribune_base::time::{Duration, WallTime};
use tribune_state::Entry;
use tribune_state::kv_history::{Command::Configure, Rule};

use crate::server::{Server, request};

#[test]
fn kv() {
    check("kv.txt");
}

#[test]
fn session() {
    check("session.txt");
}

#[test]
fn catalog() {
    check("catalog.txt");
}

#[test]
fn health() {
    check("health.txt");
}

#[test]
fn agent() {
    check("agent.txt");
}

#[test]
fn query() {
    check("query.txt");
}

#[test]
fn operator() {
    check("operator.txt");
}

#[test]
fn coordinate() {
    check("coordinate.txt");
}

#[test]
fn changes() {
    check("changes.txt");
}

#[test]
fn history() {
    check("history.txt");
}

#[test]
fn flags() {
    check("flags.txt");
}

#[test]
fn mesh() {
    check("mesh.txt");
}

#[test]
fn lookup_policy() {
    check("lookup_policy.txt");
}

#[test]
fn metrics() {
    check("metrics.txt");
}

#[test]
fn event() {
    check("event.txt");
}

#[test]
fn txn() {
    check("txn.txt");
}

#[test]
fn requests() {
    check("requests.txt");
}

#[test]
fn ui() {
    check("ui.txt");
}

#[test]
fn blocking() {
    check("blocking.txt");
}

/// Runs the requests in `file` and compares the responses.
#[track_caller]
fn check(file: &str) {
    let path = Path::new("tests/testdata").join(file);
    let mut script = Script::default();
    tribune_golden::check_transcript(&path, |head| {
        let mut lines = head.lines().skip_while(|it| it.starts_with('#'));
        let command = lines.next().unwrap();
        script.run(command, lines.collect::<Vec<_>>().join("\n"))
    });
}

/// A server with the state of one script.
#[derive(Default)]
struct Script {
    server: Server,
    seen: BTreeMap<String, Index>,
}

impl Script {
    /// Commands: a method and a path, `index PATH`, `history PREFIX`, `pretty`, `sleep SECONDS`.
    fn run(&mut self, command: &str, body: String) -> String {
        let (word, rest) = command.split_once(' ').unwrap_or((command, ""));
        match word {
            "index" => self.index(rest),
            "history" => {
                let age_max = Duration::from_secs(3_600);
                let rule = Rule { prefix: rest.to_owned().into(), versions_max: 4, age_max };
                let entry =
                    Entry { stamp: WallTime(1_767_323_045_678), ..Configure(vec![rule]).into() };
                self.server.store.apply(self.server.store.index().next(), &entry);
                "ok".into()
            }
            "pretty" => {
                self.server.context.pretty_always = true;
                "ok".into()
            }
            "sleep" => {
                self.server.sleep(Duration::from_secs(rest.parse().unwrap()));
                "ok".into()
            }
            _ => {
                let (target, body) = (self.fill_in(rest), self.fill_in(&body));
                let (path, query) = target.split_once('?').unwrap_or((&target, ""));
                let request = request(method(word), path, query, body);
                show(&self.server.answer(&request))
            }
        }
    }

    /// How the index of a query has changed since the last command for it.
    fn index(&mut self, target: &str) -> String {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query = self.query(path, query);
        let index = query.index(&self.server.store.snapshot());
        let before = self.seen.insert(target.to_owned(), index);
        match before {
            None => "first".into(),
            Some(before) if before < index => "+".into(),
            Some(before) if before == index => "=".into(),
            Some(before) => format!("went back from {before} to {index}"),
        }
    }

    fn query(&self, path: &str, query: &str) -> Query {
        match plan(
            &request(Method::Get, path, query, String::new()),
            &Caller::UNRESTRICTED,
            &self.server.context,
        ) {
            Plan::Read(read) => read.query,
            other => panic!("{path} is not a read: {other:?}"),
        }
    }

    /// Replaces `{modify KEY}`.
    fn fill_in(&self, target: &str) -> String {
        let modify = Regex::new(r"\{modify ([^}]*)\}").unwrap();
        let snapshot = self.server.store.snapshot();
        let value = |captures: &regex::Captures<'_>| {
            let (_, entry) = snapshot.all().kv_get(captures[1].as_bytes());
            entry.unwrap().modify().to_string()
        };
        modify.replace_all(target, value).into_owned()
    }
}

fn method(word: &str) -> Method {
    let all = [Method::Get, Method::Put, Method::Post, Method::Delete, Method::Options];
    let all = all.into_iter().chain([Method::Head, Method::Patch]);
    all.into_iter().find(|it| it.name() == word).unwrap_or(Method::Other)
}

/// A response as a script shows it.
fn show(response: &Response) -> String {
    let content = match response.content {
        Content::None => "",
        Content::Json => " json",
        Content::Text => " text",
        Content::Raw => " raw",
        Content::Html => " html",
        Content::Style => " style",
        Content::Script => " script",
        Content::Archive => " archive",
        Content::Events => " events",
    };
    let mut text = format!("{}{content}", response.status);
    if let Some(next) = &response.next {
        write!(text, "\nnext: {next}").unwrap();
    }
    for (name, value) in &response.headers {
        write!(text, "\n{name}: {value}").unwrap();
    }
    let counts = Regex::new(r#""(Create|Modify)Index": ?\d+"#).unwrap();
    let body = String::from_utf8_lossy(&response.body);
    if response.content == Content::Html {
        return text + &readable(&body);
    }
    // A blank line ends an event, and would end the stanza.
    let body = body.replace("\n\n", "\n");
    write!(text, "\n{}", counts.replace_all(&body, "\"${1}Index\":N")).unwrap();
    text
}

/// The main part of a page as text, with one line for each row or paragraph. Labels of symbols are in
/// brackets.
fn readable(html: &str) -> String {
    let main = html.split("<main").nth(1).and_then(|it| it.split_once('>')).unwrap().1;
    let labels = Regex::new(r#"<[^>]*role="img" aria-label="([^"]*)"[^>]*>"#).unwrap();
    let text = labels.replace_all(main, "[$1] ");
    let ends = Regex::new("</(tr|p|li|h1|h2|dd|form|pre|footer|summary|div)>|<br>").unwrap();
    let text = ends.replace_all(&text, "\n");
    let text = Regex::new("<[^>]*>").unwrap().replace_all(&text, " ").into_owned();
    let text = text.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">");
    let lines = text.lines().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.filter(|it| !it.is_empty()).map(|it| format!("\n{it}")).collect()
}
