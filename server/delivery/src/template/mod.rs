//! consul-template's language: Go's templates with its functions. Only this module runs the template library.
//!
//! Unlike in consul-template, `explodeMap` changes no map inside of its argument, and nested rows are printed with
//! their fields. `printf` calls `int64` and `uint8` `int`. The result of `loop` also serves as a list, with a warning.
//! `toTOML` leaves no comma in the place of a null.
//!
//! These are errors. `printf`: `%T`, `%p` and `%#v` for lists, maps and rows, `%x` and `%b` for floats, an invalid
//! `[n]` or `*`, and widths above 32,767. `eq` and `ne`: two rows. `mergeMap` and `scratch.MapSet`: a change of a row
//! or of one of its maps. `toTOML`: any argument but a map or a row.

mod collection;
mod expression;
pub(crate) mod instances;
mod lookup;
mod maps;
mod member;
mod names;
mod number;
mod print;
mod rewrite;
pub(crate) mod rows;
mod spelling;
#[cfg(test)]
mod tests;
pub(crate) mod text;
mod time;
mod toml;
pub(crate) mod value;
mod verb;
mod yaml;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use gotmpl::parse::Parser;
use gotmpl::{TemplateError, Value};
use tribune_base::time::WallTime;

use crate::data::{Answer, Data};
use crate::source::Source;
pub use lookup::SOCKADDR;
use rewrite::{ADDED, AT, FIELD, KEEP, KEY, METHOD, RANGE, Rewriter, SHOW};
use value::{LEN_MAX, Map, TOO_LONG, Text, string};

/// The variables of a process.
pub(crate) type Environment = BTreeMap<OsString, OsString>;

/// What a template is, besides its text.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    /// Empty ones stand for `{{` and `}}`.
    pub(crate) delimiters: [String; 2],
    /// Whether a missing entry of a map is an error.
    pub(crate) is_strict: bool,
    /// Patterns for the functions that it may not call.
    pub(crate) denied: Vec<String>,
    /// The folder to which the function `file` is confined.
    pub(crate) sandbox: Option<PathBuf>,
    pub(crate) environment: Arc<Environment>,
}

/// A parsed template.
pub(crate) struct Template {
    engine: Arc<gotmpl::Template>,
    /// The library's functions can reach no other state.
    run: Arc<Mutex<Run>>,
    options: Arc<Options>,
    /// Whether it can read services or nodes.
    pub(crate) reads_catalog: bool,
    reuses_loop: Arc<AtomicBool>,
}

/// The result of a rendering, and its reasons.
#[derive(Debug)]
pub(crate) struct Rendering<T> {
    pub(crate) result: Result<T, Hindrance>,
    /// The sources that it has asked for, with the answers that it got.
    pub(crate) used: BTreeMap<Source, Option<Answer>>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Hindrance {
    /// These sources have no answer, or are empty and may not be.
    Missing(Vec<Source>),
    Error(String),
}

/// The state of one rendering.
#[derive(Default)]
struct Run {
    data: Data,
    now: u64,
    options: Arc<Options>,
    used: BTreeMap<Source, Option<Answer>>,
    missing: Vec<Source>,
    scratch: Map,
    maps: maps::Maps,
    /// The value of a missing entry, for the maps whose values have one type. It goes by their addresses.
    zeros: BTreeMap<usize, (Arc<Map>, Value)>,
    expressions: BTreeMap<String, expression::Expression>,
    names: names::Names,
    /// The only part that outlasts the rendering.
    keys: BTreeMap<Source, lookup::LastKey>,
    /// Whether the result of `loop` has served as more than one `range`.
    reuses_loop: Arc<AtomicBool>,
    line: i64,
    steps: u32,
    depth: u32,
}

/// A function gets its name, so that one can serve a family.
type Function = fn(&mut Run, &str, &[Value]) -> Outcome;

type Outcome = Result<Value, String>;

const FUNCTIONS: &[(&str, Function)] = &[
    ("key keyExists keyOrDefault key_or_default", lookup::key),
    ("ls safeLs tree safeTree", lookup::keys),
    ("service", lookup::service),
    ("services node nodes", lookup::catalog),
    ("datacenters", lookup::datacenters),
    ("file", lookup::file),
    ("env envOrDefault mustEnv", lookup::variable),
    ("sockaddr", lookup::address),
    ("timestamp", time::timestamp),
    ("scratch", member::scratch),
    ("index", member::index),
    ("len", member::len),
    ("slice", member::slice),
    ("mergeMap mergeMapWithOverride", collection::merge),
    ("byTag byKey byMeta byPort", collection::group),
    ("explode explodeMap", collection::explode),
    ("contains in containsAll containsAny containsNone containsNotAll", collection::search),
    ("split splitToMap join", collection::split),
    ("parseJSON parseYAML", collection::parse),
    ("toYAML", yaml::to_yaml),
    ("toTOML", toml::to_toml),
    ("toJSON toJSONPretty toUnescapedJSON toUnescapedJSONPretty", collection::to_json),
    ("toLower toUpper toTitle trim trimPrefix trimSuffix trimSpace replaceAll", text::edit),
    ("base64Encode base64Decode base64URLEncode base64URLDecode sha256Hex md5sum", text::encode),
    ("hmacSHA256Hex", text::sign),
    ("regexMatch regexReplaceAll", text::search),
    ("indent", text::indent),
    ("parseBool parseInt parseUint parseFloat", number::parse),
    ("add subtract multiply divide modulo minimum maximum", number::calculate),
    ("loop", number::count),
    ("print println", print::print),
    ("printf", print::printf),
    ("html js urlquery", print::escape),
    (AT, Run::at),
    (FIELD, member::field),
    (METHOD, member::method),
    (SHOW, print::show),
    (RANGE, member::collection),
    (KEY, |_, _, args| Ok(args[0].as_str().map_or_else(|| args[0].clone(), value::key))),
    (KEEP, |_, _, args| Ok(args[0].clone())),
];

/// The functions that need no entry above.
const BUILT_IN: &str = "and or not eq ne lt le gt ge call executeTemplate";

/// The names of all functions that templates may call.
fn names() -> impl Iterator<Item = &'static str> {
    let all = FUNCTIONS.iter().map(|it| it.0).chain([BUILT_IN]).flat_map(|it| it.split(' '));
    all.filter(|it| !ADDED.contains(it))
}

impl Template {
    /// The error begins with the line.
    pub(crate) fn parse(text: &str, options: Options) -> Result<Self, String> {
        let delimiter = |n: usize, default| {
            Some(options.delimiters[n].as_str()).filter(|it| !it.is_empty()).unwrap_or(default)
        };
        let (left, right) = (delimiter(0, "{{"), delimiter(1, "}}"));
        let text = spelling::respell(text, left, right)?;
        let parsed = Parser::new(&text, left, right);
        let (main, defined) = parsed.and_then(Parser::parse).map_err(describe)?;
        let mut trees = vec![(MAIN.into(), main)];
        trees.extend(defined.into_iter().map(|it| (it.name, it.body)));
        let mut rewriter = Rewriter::default();
        trees.iter_mut().for_each(|it| rewriter.list(&mut it.1));
        rewriter.calls.sort();
        let reads_catalog = rewriter
            .calls
            .iter()
            .any(|it| ["service", "services", "node", "nodes"].contains(&it.1.as_str()));
        for (line, name) in rewriter.calls {
            if !names().any(|it| it == name) {
                return Err(format!("line {line}: Tribune has no function {name:?}"));
            }
            if options.denied.iter().any(|it| crate::settings::matches(it, &name)) {
                return Err(format!("line {line}: the function {name:?} is in function_denylist"));
            }
        }
        let run = Arc::default();
        let engine = Arc::new_cyclic(|own| {
            trees
                .into_iter()
                .fold(engine(own, &run), |it, (name, tree)| it.add_parse_tree(&name, tree))
        });
        Ok(Self {
            engine,
            run,
            options: options.into(),
            reads_catalog,
            reuses_loop: Arc::default(),
        })
    }

    pub(crate) fn render(&self, data: &Data, now: WallTime) -> Rendering<Vec<u8>> {
        let (data, options) = (data.clone(), Arc::clone(&self.options));
        let keys = std::mem::take(&mut lock(&self.run).keys);
        let reuses_loop = Arc::clone(&self.reuses_loop);
        *lock(&self.run) = Run { data, keys, now: now.0, options, reuses_loop, ..Run::default() };
        let mut out = Text::default();
        let ended = self.engine.execute_template_fmt(&mut out, MAIN, &Value::Nil);
        let Run { used, mut missing, mut keys, line, .. } = std::mem::take(&mut *lock(&self.run));
        missing.sort();
        missing.dedup();
        let result = match ended {
            // The stand-in for a missing answer may have caused the error.
            _ if !missing.is_empty() => Err(Hindrance::Missing(missing)),
            Ok(()) => Ok(value::to_bytes(&out.0).into_owned()),
            Err(error) => Err(Hindrance::Error(format!("line {line}: {}", describe(error)))),
        };
        keys.retain(|source, _| result.is_err() || used.contains_key(source));
        lock(&self.run).keys = keys;
        Rendering { result, used }
    }

    /// Takes over the last values of the keys that `earlier` has read.
    pub(crate) fn inherit(&self, earlier: &Self) {
        lock(&self.run).keys = std::mem::take(&mut lock(&earlier.run).keys);
    }

    /// What the log should say about the last rendering.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let deleted = self
            .deleted_keys()
            .into_iter()
            .map(|it| format!("{it} is deleted, and keeps its last value"));
        let reuse =
            "the result of loop is used as a list. In consul-template, it serves only one range";
        deleted.chain(self.reuses_loop.load(Ordering::Relaxed).then(|| reuse.to_owned())).collect()
    }

    /// The deleted keys whose last values are in use.
    pub(crate) fn deleted_keys(&self) -> Vec<Source> {
        lock(&self.run).keys.iter().filter(|it| it.1.is_deleted).map(|it| it.0.clone()).collect()
    }
}

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Template").finish_non_exhaustive()
    }
}

fn engine(own: &Weak<gotmpl::Template>, run: &Arc<Mutex<Run>>) -> gotmpl::Template {
    let mut engine = gotmpl::Template::new("");
    for &(names, function) in FUNCTIONS {
        for name in names.split(' ') {
            let run = Arc::clone(run);
            engine = engine.func(name, move |args| match lock(&run).call(function, name, args) {
                Ok(value) => Ok(value),
                Err(error) if ADDED.contains(&name) => Err(failure(error)),
                Err(error) => Err(failure(format!("{name}: {error}"))),
            });
        }
    }
    let (own, run) = (Weak::clone(own), Arc::clone(run));
    engine.func("executeTemplate", move |args| {
        let ([Value::String(name)] | [Value::String(name), _]) = args else {
            return Err(failure(format!("executeTemplate: {}", unfit(args))));
        };
        lock(&run).depth += 1;
        if DEPTH_MAX < lock(&run).depth {
            return Err(failure(format!(
                "templates include each other more than {DEPTH_MAX} deep"
            )));
        }
        let (engine, mut out) = (own.upgrade().expect("the engine runs"), Text::default());
        engine.execute_template_fmt(&mut out, name, args.get(1).unwrap_or(&Value::Nil))?;
        lock(&run).depth -= 1;
        Ok(string(out.0))
    })
}

impl Run {
    fn call(&mut self, function: Function, name: &str, args: &[Value]) -> Outcome {
        let prints =
            [SHOW, "print", "to", "html", "js", "urlquery"].iter().any(|it| name.starts_with(it));
        let result = if prints {
            let copies = args.iter().map(|it| self.maps.printable(it, 0, &mut 0));
            let copies = copies.collect::<Result<Vec<_>, _>>()?;
            function(self, name, &copies)?
        } else if args.iter().any(|it| matches!(it, Value::Function(_))) && !ADDED.contains(&name) {
            function(self, name, &args.iter().map(number::as_list).collect::<Result<Vec<_>, _>>()?)?
        } else {
            function(self, name, args)?
        };
        let Value::String(mut text) = result else { return Ok(self.maps.current(result)) };
        if LEN_MAX < text.len() {
            return Err(TOO_LONG.to_owned());
        }
        // Single bytes can have become a character.
        if !ADDED.contains(&name) && !text.is_ascii() {
            text = value::from_bytes(&value::to_bytes(&text)).into();
        }
        if name.starts_with("print") {
            self.names.pass_on(args, &text);
        }
        Ok(Value::String(text))
    }

    fn at(&mut self, _: &str, args: &[Value]) -> Outcome {
        self.line = args[0].as_int().unwrap_or_default();
        self.steps += 1;
        if STEPS_MAX < self.steps {
            return Err(format!("the template takes more than {STEPS_MAX} steps"));
        }
        Ok(string(""))
    }
}

/// The arguments of a function that takes only texts.
fn texts(args: &[Value]) -> Result<Vec<&str>, String> {
    args.iter().map(Value::as_str).collect::<Option<_>>().ok_or_else(|| unfit(args))
}

/// The error for arguments of the wrong number or types. It shows no values, which may be secret.
fn unfit(args: &[Value]) -> String {
    let types: Vec<_> = args.iter().map(Value::type_name).collect();
    format!("wrong arguments: ({})", types.join(", "))
}

fn failure(text: impl Into<String>) -> TemplateError {
    TemplateError::Exec(text.into())
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the other texts of the library are fine")]
fn describe(error: TemplateError) -> String {
    match error {
        TemplateError::Parse { line, message, .. } | TemplateError::Lex { line, message, .. } => {
            format!("line {line}: {message}")
        }
        TemplateError::Exec(text) => text,
        TemplateError::Write => TOO_LONG.to_owned(),
        other => other.to_string(),
    }
}

fn lock(run: &Mutex<Run>) -> MutexGuard<'_, Run> {
    run.lock().expect("no function panics")
}

/// The name of the text outside of all `define`s.
const MAIN: &str = "\0";

/// Each action and each turn of a loop is a step.
const STEPS_MAX: u32 = if cfg!(fuzzing) { 10_000 } else { 10_000_000 };

const DEPTH_MAX: u32 = 50;
