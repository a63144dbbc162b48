//! The small templates in envconsul's settings: the path of a prefix, and the format of a name.

use std::ffi::OsStr;
use std::sync::Arc;

use gotmpl::{Template, TemplateError, Value};

use crate::template::Environment;

/// Expands `{{ env "NAME" }}`. A variable that is not set is an error, and so is an empty one as the last part.
pub(crate) fn path(text: &str, environment: &Arc<Environment>) -> Result<String, String> {
    let (path, marked) =
        (with_variables(text, environment, "")?, with_variables(text, environment, "\0")?);
    let folder = marked.split(['@', '?']).next().unwrap_or_default().trim_end_matches('/');
    let last = folder.rsplit('/').next().unwrap_or_default();
    if !last.is_empty() && last.chars().all(|it| it == '\0') && marked.replace('\0', "") == path {
        return Err(format!("an empty variable would widen the prefix {text}"));
    }
    Ok(path)
}

/// `empty` stands for each empty value.
fn with_variables(
    text: &str,
    environment: &Arc<Environment>,
    empty: &'static str,
) -> Result<String, String> {
    let environment = Arc::clone(environment);
    let engine = Template::new("path").func("env", move |args| {
        let [Value::String(name)] = args else { return Err(failure("env takes a name")) };
        let value = environment.get(OsStr::new(&**name));
        let value = value.ok_or_else(|| failure(&format!("the variable {name} is not set")))?;
        Ok(Value::String(if value.is_empty() {
            empty.into()
        } else {
            value.to_string_lossy().into()
        }))
    });
    expand(engine, text)
}

/// Expands `replaceKey`, and the functions in `words`, which each return their text.
pub(crate) fn name(format: &str, words: &[(&str, &str)]) -> Result<String, String> {
    let mut engine = Template::new("format").func("replaceKey", |args| match args {
        [old, new, key] => Ok(if old.as_str() == key.as_str() { new } else { key }.clone()),
        _ => Err(failure("replaceKey takes the old name, the new name and the key")),
    });
    for &(function, text) in words {
        let text = Value::String(text.into());
        engine = engine.func(function, move |args| match args {
            [] => Ok(text.clone()),
            _ => Err(failure("key and service take no arguments")),
        });
    }
    expand(engine, format)
}

fn expand(engine: Template, text: &str) -> Result<String, String> {
    let parsed = engine.max_range_iters(100).parse(text);
    parsed.and_then(|it| it.execute_to_string(&Value::Nil)).map_err(|it| it.to_string())
}

fn failure(text: &str) -> TemplateError {
    TemplateError::Exec(text.to_owned())
}

#[test]
fn an_empty_variable_may_not_widen_a_prefix() {
    let environment = Arc::new([("T".into(), "".into())].into());
    let texts = ["a/{{env `T`}}/", "a/{{env `T`}}@dc", "a{{env `T`}}/", "a/{{or (env `T`) `b`}}"];
    assert_eq!(texts.map(|it| path(it, &environment).is_ok()), [false, false, true, true]);
}
