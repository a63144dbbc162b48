//! Fields, entries and methods.

use std::sync::Arc;

use gotmpl::Value;

use super::rows::{self, items};
use super::value::{Map, is_record, list, record, string};
use super::{Outcome, Run, unfit};

impl Run {
    /// Returns `map` as a value, for whose missing entries templates get `zero`.
    pub(super) fn typed(&mut self, map: Arc<Map>, zero: Value) -> Value {
        self.zeros.insert(Arc::as_ptr(&map).addr(), (Arc::clone(&map), zero));
        Value::Map(map)
    }

    fn zero(&self, map: &Arc<Map>) -> Value {
        self.zeros.get(&Arc::as_ptr(map).addr()).map_or(Value::Nil, |it| it.1.clone())
    }

    fn member(&mut self, owner: &Value, name: &str) -> Outcome {
        let Value::Map(map) = owner else {
            if let (Value::List(checks), "AggregatedStatus") = (owner, name) {
                return Ok(string(rows::status(checks)));
            }
            return Err(format!("a value of the type {} has no field {name}", owner.type_name()));
        };
        match (map.get(name), is_record(map)) {
            (Some(Value::Map(inner)), true) if !is_record(inner) => {
                let zero = match name {
                    "ServiceTaggedAddresses" => {
                        record([("Address", string("")), ("Port", Value::Int(0))])
                    }
                    _ => string(""),
                };
                Ok(self.typed(Arc::clone(inner), zero))
            }
            (Some(value), _) => Ok(value.clone()),
            (None, true) => Err(format!("there is no field {name}")),
            (None, false) if self.options.is_strict => Err(format!("the map has no key {name:?}")),
            (None, false) => Ok(self.zero(map)),
        }
    }
}

pub(super) fn field(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    if args[0] == Value::Nil && !run.options.is_strict {
        return Ok(Value::Nil);
    }
    let mut names = args[1..].iter().filter_map(Value::as_str);
    names.try_fold(args[0].clone(), |owner, name| run.member(&owner, name))
}

pub(super) fn index(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let (first, keys) = args.split_first().ok_or_else(|| unfit(args))?;
    keys.iter().try_fold(first.clone(), |owner, key| match (&owner, key) {
        (Value::Map(map), Value::String(key)) => {
            Ok(map.get(key).cloned().unwrap_or_else(|| run.zero(map)))
        }
        _ => owner.index(key).map_err(super::describe),
    })
}

/// The value only stands for the storage of the rendering, which its methods use.
pub(super) fn scratch(_: &mut Run, _: &str, _: &[Value]) -> Outcome {
    Ok(record([(SCRATCH, Value::Nil)]))
}

const SCRATCH: &str = "(scratch)";

pub(super) fn method(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let (owner, name, args) = (&args[0], args[1].as_str().unwrap_or_default(), &args[2..]);
    match (owner, name, args) {
        (Value::List(_), "Contains", [tag]) => Ok(Value::Bool(items(owner).contains(tag))),
        _ if owner.field(SCRATCH).is_some() => use_scratch(&mut run.scratch, name, args)
            .map_err(|error| format!("scratch.{name}: {error}")),
        _ => Err(format!("a value of the type {} has no method {name}", owner.type_name())),
    }
}

fn use_scratch(scratch: &mut Map, method: &str, args: &[Value]) -> Outcome {
    let Some((Value::String(key), rest)) = args.split_first() else { return Err(unfit(args)) };
    let (map, key, value) = match (method, rest) {
        ("Key", []) => return Ok(Value::Bool(scratch.contains_key(key))),
        ("Get", []) => return Ok(scratch.get(key).cloned().unwrap_or(Value::Nil)),
        ("MapValues", []) => {
            let Some(Value::Map(map)) = scratch.get(key) else { return Ok(list([])) };
            return Ok(list(map.values().cloned()));
        }
        ("Set" | "SetX", [value]) => (scratch, key, value),
        ("MapSet" | "MapSetX", [Value::String(inner), value]) => {
            let entry = scratch.entry(Arc::clone(key));
            let Value::Map(map) = entry.or_insert_with(|| Value::Map(Arc::default())) else {
                return Err(format!("{key:?} is not a map"));
            };
            if !is_shallow(value, DEPTH_MAX) {
                return Err(format!("the value is nested more than {DEPTH_MAX} deep"));
            }
            (Arc::make_mut(map), inner, value)
        }
        _ => return Err(unfit(args)),
    };
    if !(method.ends_with('X') && map.contains_key(key)) {
        map.insert(Arc::clone(key), value.clone());
    }
    Ok(string(""))
}

fn is_shallow(value: &Value, depth: usize) -> bool {
    let fits = |inner| 0 < depth && is_shallow(inner, depth - 1);
    if let Value::Map(map) = value { map.values().all(fits) } else { items(value).iter().all(fits) }
}

/// Deeper values would overflow the stack when they are printed or dropped.
pub(super) const DEPTH_MAX: usize = 128;
