//! The functions that read sources. Without an answer, each notes that, and returns something empty, so that the
//! rendering goes on and finds the other sources.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::{Arc, OnceLock};

use gotmpl::Value;

use super::instances;
use super::names::is_usual;
use super::rows::{get, items, text};
use super::value::{from_bytes, list, record, string};
use super::{Outcome, Run, failure, texts, unfit};
use crate::source::{Place, Source, What};

/// What the function `key` has last seen of a key.
pub(super) struct LastKey {
    pair: Value,
    pub(super) is_deleted: bool,
}

impl Run {
    fn read(&mut self, source: &Source) -> Option<Value> {
        let answer = self.data.answer(source).cloned();
        if answer.is_none() {
            self.missing.push(source.clone());
        }
        self.used.insert(source.clone(), answer.clone());
        answer.map(|it| it.value)
    }

    /// A deleted key keeps its last value, so that the rest of the file still follows its sources.
    fn or_last(&mut self, source: Source, pair: Option<Value>) -> Option<Value> {
        let is_deleted = pair.is_none();
        let pair = pair.or_else(|| Some(self.keys.get(&source)?.pair.clone()));
        match pair.clone() {
            Some(pair) => _ = self.keys.insert(source, LastKey { pair, is_deleted }),
            None => self.missing.push(source),
        }
        pair
    }

    fn read_list(&mut self, source: &Source) -> Value {
        self.read(source).unwrap_or_else(|| list([]))
    }
}

pub(super) fn key(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let (key, default) = match (name, &texts(args)?[..]) {
        ("key" | "keyExists", &[key]) => (key, ""),
        ("keyOrDefault" | "key_or_default", &[key, default]) => (key, default),
        _ => return Err(unfit(args)),
    };
    let mut pair = None;
    if !key.is_empty() {
        let source = Source::key(key)?;
        let answer = run.read(&source);
        pair = answer.as_ref().and_then(|it| items(it).first().cloned());
        if name == "key" && answer.is_some() {
            pair = run.or_last(source, pair);
        }
    }
    if name == "keyExists" {
        return Ok(Value::Bool(pair.is_some()));
    }
    let value = pair.map(|it| get(&it, "Value").clone());
    Ok(value.filter(Value::is_truthy).unwrap_or_else(|| string(default)))
}

pub(super) fn keys(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let [prefix] = texts(args)?[..] else { return Err(unfit(args)) };
    if prefix.is_empty() {
        return Ok(list([]));
    }
    let source = Source::prefix(prefix)?;
    let is_listed = |pair: &&Value| {
        let key = text(pair, "Key");
        let is_deep = matches!(name, "ls" | "safeLs") && key.contains('/');
        !key.is_empty() && !key.ends_with('/') && !is_deep
    };
    let pairs = list(items(&run.read_list(&source)).iter().filter(is_listed).cloned());
    if !pairs.is_truthy() {
        run.data.confirm_empty(&source)?;
    }
    if name.starts_with("safe") && !pairs.is_truthy() {
        run.missing.push(source);
    }
    Ok(pairs)
}

/// Takes `tag.name@datacenter~near|statuses`. The statuses may be an argument of their own.
pub(super) fn service(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let words = texts(args)?;
    if words.first().is_none_or(|it| it.is_empty()) {
        return Ok(list([]));
    }
    let (query, unmask) = run.names.mask(args, &words.join("|"));
    let (rest, statuses) = query.split_once('|').unwrap_or((&query, "passing"));
    let statuses: Vec<_> = statuses.split(',').map(str::trim).collect();
    let known = ["any", "passing", "warning", "critical", "maintenance"];
    if let Some(status) = statuses.iter().find(|it| !known.contains(it)) {
        return Err(format!("{status:?} is none of {}", known.join(", ")));
    }
    let (rest, near) = rest.split_once('~').unwrap_or((rest, ""));
    let name = rest.split(['@', '?']).next().unwrap_or_default();
    let (tag, service) = name.rsplit_once('.').unwrap_or(("", name));
    // Letters outside ASCII are no part of the query's syntax.
    if !is_usual(&service.replace(char::is_alphanumeric, "a"), "-_")
        || tag != tag.trim()
        || tag.is_empty() && name != service
        || !is_node(near)
    {
        return Err(format!("{:?} is not of the form tag.name@datacenter~node", words[0]));
    }
    let source =
        Source::parse(rest, |_| What::Health { service: unmask(service), near: unmask(near) })?;
    let kept = run.data.answer(&source).map(|it| Arc::clone(&it.kept)).unwrap_or_default();
    let all = run.read_list(&source);
    let instances = list(instances::select(items(&all), &unmask(tag), &statuses, &kept));
    if !instances.is_truthy() {
        run.data.confirm_empty(&source)?;
    }
    Ok(instances)
}

pub(super) fn catalog(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let (query, unmask) = run.names.mask(args, &texts(args)?.concat());
    if name == "node" {
        if !query.split(['@', '?']).take(1).all(is_node) {
            return Err(format!("{:?} is not of the form name@datacenter", unmask(&query)));
        }
        let source = Source::parse(&query, |it| What::Node(unmask(it)))?;
        let node = run.read(&source).unwrap_or(Value::Nil);
        if run.data.confirm_empty(&source).is_ok() {
            return Ok(node);
        }
        // Only a template that uses the services fails.
        let why = format!("the access rules of the token hide the services of {source}");
        let services = Value::Function(Arc::new(move |_| Err(failure(&why))));
        return Ok(record([("Node", get(&node, "Node").clone()), ("Services", services)]));
    }
    let (rest, near) = query.split_once('~').unwrap_or((&query, ""));
    if !rest.is_empty() && !rest.starts_with(['@', '?']) {
        return Err(format!("{query:?} does not begin with the @ of a datacenter"));
    }
    let what = if name == "nodes" { What::Nodes { near: unmask(near) } } else { What::Services };
    Ok(run.read_list(&Source::parse(rest, |_| what)?))
}

fn is_node(name: &str) -> bool {
    name.is_empty() || is_usual(name, "-_.")
}

pub(super) fn datacenters(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let only_reachable = match args {
        [] => false,
        [Value::Bool(it)] => *it,
        _ => return Err(unfit(args)),
    };
    Ok(run.read_list(&Source { place: Place::HOME, what: What::Datacenters { only_reachable } }))
}

pub(super) fn file(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let [path] = texts(args)?[..] else { return Err(unfit(args)) };
    if path.is_empty() {
        return Ok(string(""));
    }
    let what = What::File { path: path.trim().into(), sandbox: run.options.sandbox.clone() };
    Ok(run.read(&Source { place: Place::Machine, what }).unwrap_or_else(|| string("")))
}

pub(super) fn variable(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let (variable, default) = match (name, &texts(args)?[..]) {
        ("env" | "mustEnv", &[variable]) => (variable, ""),
        ("envOrDefault", &[variable, default]) => (variable, default),
        _ => return Err(unfit(args)),
    };
    let value = run.options.environment.get(OsStr::new(variable));
    let value = value.map_or_else(|| default.to_owned(), |it| from_bytes(it.as_bytes()));
    if name == "mustEnv" && value.is_empty() {
        return Err(format!("the variable {variable} is empty"));
    }
    Ok(string(value))
}

type Expander = fn(&str) -> Result<String, String>;

/// Expands the address templates of the function `sockaddr`. The program sets it, because the agent has that language.
pub static SOCKADDR: OnceLock<Expander> = OnceLock::new();

pub(super) fn address(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let expand = SOCKADDR.get().ok_or("this program cannot list the machine's addresses")?;
    expand(&format!("{{{{ {} }}}}", texts(args)?.join(" "))).map(string)
}
