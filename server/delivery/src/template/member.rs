//! Fields, entries and methods.

use std::sync::Arc;

use gotmpl::Value;

use super::maps::address;
use super::number::integer;
use super::rows::{self, items};
use super::value::{
    Map, NIL_MAP, from_bytes, is_record, key, list, nil_list, numbered, record, string, to_bytes,
};
use super::{Outcome, Run, unfit};

impl Run {
    /// Returns `map` as a value, for whose missing entries templates get `zero`.
    pub(super) fn typed(&mut self, map: Arc<Map>, zero: Value) -> Value {
        self.zeros.insert(address(&map), (Arc::clone(&map), zero));
        Value::Map(map)
    }

    fn zero(&self, map: &Arc<Map>) -> Value {
        self.zeros.get(&address(map)).map_or(Value::Nil, |it| it.1.clone())
    }

    /// Whether a map may be changed. Rows and maps whose values have one type may not.
    pub(super) fn is_open(&self, map: &Arc<Map>) -> bool {
        !is_record(map) && !Arc::ptr_eq(map, &NIL_MAP) && !self.zeros.contains_key(&address(map))
    }

    fn member(&mut self, owner: &Value, name: &str) -> Outcome {
        let Value::Map(map) = owner else {
            if let (Value::List(checks), "AggregatedStatus") = (owner, name) {
                return Ok(string(rows::status(checks)));
            }
            return Err(format!("a value of the type {} has no field {name}", owner.type_name()));
        };
        match (self.maps.latest(map).get(name), is_record(map)) {
            (Some(Value::Function(rows)), true) => rows(&[]).map_err(super::describe),
            (Some(Value::Map(inner)), true) if !is_record(inner) => {
                let zero = match name {
                    "ServiceTaggedAddresses" => {
                        record([("Address", string("")), ("Port", Value::Int(0))])
                    }
                    _ => string(""),
                };
                Ok(self.typed(Arc::clone(inner), zero))
            }
            (Some(value), true) if matches!(name, "Name" | "Node" | "Service") => {
                self.names.add(value);
                Ok(value.clone())
            }
            (Some(value), _) => Ok(value.clone()),
            (None, true) if name == "Ports" && map.contains_key("Weights") => Ok(nil_list()),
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
            Ok(run.maps.latest(map).get(key).cloned().unwrap_or_else(|| run.zero(map)))
        }
        (Value::Map(map), Value::Int(number))
            if map.keys().take(1).all(|it| self::key(it).as_str().is_none()) =>
        {
            Ok(map.get(&*numbered(*number)).cloned().unwrap_or_else(|| run.zero(map)))
        }
        (Value::String(text), _) => {
            let byte = position(key).and_then(|it| to_bytes(text).get(it).copied());
            Ok(Value::Int(byte.ok_or(OUTSIDE)?.into()))
        }
        _ => owner.index(key).map_err(super::describe),
    })
}

pub(super) fn len(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let len = match args {
        [Value::String(text)] => Some(to_bytes(text).len()),
        [_] => collection(run, name, args)?.len(),
        _ => None,
    };
    Ok(Value::Int(len.ok_or_else(|| unfit(args))? as i64))
}

pub(super) fn slice(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let range = |len: usize| {
        let mut bounds = args[1..].iter().map(position).collect::<Option<Vec<_>>>()?;
        bounds.extend(bounds.is_empty().then_some(0).into_iter().chain([len]));
        bounds.is_sorted().then(|| bounds[0]..bounds[1])
    };
    match (args.first(), args.len()) {
        (Some(Value::List(items)), ..=4) => {
            Ok(Value::List(items[range(items.len()).ok_or(OUTSIDE)?].into()))
        }
        (Some(Value::String(text)), ..=3) => {
            let bytes = to_bytes(text);
            Ok(string(from_bytes(&bytes[range(bytes.len()).ok_or(OUTSIDE)?])))
        }
        _ => Err(unfit(args)),
    }
}

fn position(value: &Value) -> Option<usize> {
    integer(value)?.try_into().ok()
}

const OUTSIDE: &str = "an index is out of range";

/// Returns the argument, unless it is a struct, which the library would take for a map. A function gives its list.
pub(super) fn collection(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    match args {
        [Value::Map(map)] if is_record(map) => {
            Err("the value has fields, and is no list or map".into())
        }
        [Value::Function(rows)] => rows(&[]).map_err(super::describe),
        _ => Ok(args[0].clone()),
    }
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
        _ if owner.field(SCRATCH).is_some() => {
            use_scratch(run, name, args).map_err(|error| format!("scratch.{name}: {error}"))
        }
        _ => Err(format!("a value of the type {} has no method {name}", owner.type_name())),
    }
}

fn use_scratch(run: &mut Run, method: &str, args: &[Value]) -> Outcome {
    let Some((Value::String(key), rest)) = args.split_first() else { return Err(unfit(args)) };
    let scratch = &mut run.scratch;
    match (method, rest) {
        ("Key", []) => return Ok(Value::Bool(scratch.contains_key(key))),
        ("Get", []) => return Ok(scratch.get(key).cloned().unwrap_or(Value::Nil)),
        ("MapValues", []) => {
            let Some(Value::Map(map)) = run.scratch.get(key) else { return Ok(nil_list()) };
            let values = run.is_open(map).then(|| list(run.maps.latest(map).values().cloned()));
            return Ok(values.unwrap_or_else(nil_list));
        }
        ("Set", [value]) => _ = scratch.insert(Arc::clone(key), value.clone()),
        ("SetX", [value]) => _ = scratch.entry(Arc::clone(key)).or_insert_with(|| value.clone()),
        ("MapSet" | "MapSetX", [Value::String(inner), value]) => {
            let entry = scratch.entry(Arc::clone(key));
            let Value::Map(map) = entry.or_insert_with(|| Value::Map(Arc::default())).clone()
            else {
                return Err(format!("{key:?} is not a map"));
            };
            if !run.is_open(&map) {
                return Err(format!("{key:?} is a row, or a map for one type of values"));
            }
            if !is_shallow(value, DEPTH_MAX) {
                return Err(format!("the value is nested more than {DEPTH_MAX} deep"));
            }
            if method == "MapSet" || !run.maps.latest(&map).contains_key(inner) {
                run.maps.insert(&map, inner, value);
            }
        }
        _ => return Err(unfit(args)),
    }
    Ok(string(""))
}

fn is_shallow(value: &Value, depth: usize) -> bool {
    let fits = |inner| 0 < depth && is_shallow(inner, depth - 1);
    if let Value::Map(map) = value { map.values().all(fits) } else { items(value).iter().all(fits) }
}

/// Deeper values would overflow the stack when they are printed or dropped.
pub(super) const DEPTH_MAX: usize = 128;
