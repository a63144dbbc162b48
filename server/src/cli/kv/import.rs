//! `tribune kv import`

use std::mem;
use std::time::Duration;

use clap::Args;
use hyper::Method;
use serde_json::Value;
use serde_json::error::Category;
use tribune_base::json;
use tribune_base::text::has_dot_segment;
use tribune_client::blocking::block_on;

use super::change::Row;
use super::{Entry, folder, path, transaction};
use crate::cli::client::Client;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Write keys from the JSON that `kv export` prints, in one transaction if they fit
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// Write the keys into this folder.
    #[arg(long, default_value = "", value_name = "string")]
    prefix: String,
    /// Remove this folder from the beginning of each key first.
    #[arg(long, default_value = "", value_name = "string")]
    strip_prefix: String,
    #[command(flatten)]
    target: Target,
    /// The JSON text, @FILE to read it from a file, or - to read it from the standard input.
    #[arg(value_name = "DATA")]
    args: Vec<String>,
}

impl Import {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let data = match self.args.as_slice() {
            [] => return Err(Failure::new("Error! Missing DATA argument")),
            [argument] => terminal.text(argument).map_err(|error| format!("Error! {error}"))?,
            args => {
                let count = args.len();
                return Err(Failure::new(format!("Too many arguments (expected 1, got {count})")));
            }
        };
        if data.is_empty() {
            return Err(Failure::new("Error! Empty DATA argument"));
        }
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let hint = if data.trim_start().starts_with('[') || !data.contains([':', '=']) {
            ""
        } else {
            OTHER_FORMAT
        };
        let entries =
            read(&data).map_err(|reason| format!("Cannot unmarshal data: {reason}{hint}"))?;
        // A bad entry is found before any key is written.
        let decoded = |Entry { key, flags, value }| {
            let key = self.renamed(&key)?;
            let value = json::base64_decode(&value)
                .map_err(|error| format!("Error base 64 decoding value for key {key}: {error}"))?;
            Ok::<_, String>((key, Row { value, flags, index: 0, is_edited: false }))
        };
        let rows = entries.into_iter().map(decoded).collect::<Result<Vec<_>, _>>()?;
        if rows.is_empty() {
            terminal.note("Warning: nothing was imported. The list has no keys.");
        }
        if 1 < rows.len() && write_together(&client, &rows, terminal)? {
            rows.iter().for_each(|it| terminal.item(format!("Imported: {}", it.0)));
            return Ok(());
        }
        for (key, Row { value, flags, .. }) in rows {
            let flags = flags.to_string();
            let query: &[_] = if flags == "0" { &[] } else { &[("flags", flags.as_str())] };
            let path = path(&key);
            let written = client.api.request_throttled(
                &Method::PUT,
                &path,
                query,
                value.into(),
                Duration::from_mins(1),
            );
            block_on(&client.runtime, written)
                .and_then(|it| it.ok())
                .map_err(|error| format!("Error! Failed writing data for key {key}: {error}"))?;
            terminal.item(format!("Imported: {key}"));
        }
        Ok(())
    }

    fn renamed(&self, key: &str) -> Result<String, String> {
        let old = folder(&self.strip_prefix)?;
        let rest = key
            .strip_prefix(&old)
            .ok_or_else(|| format!("Error! The key {key} is not in {old}"))?;
        if self.prefix.is_empty() {
            return Ok(rest.to_owned());
        }
        if has_dot_segment(self.prefix.as_bytes()) {
            return Err(format!("Error! The prefix {:?} has a segment . or ..", self.prefix));
        }
        Ok(format!("{}/{}", self.prefix.trim_end_matches('/'), rest.trim_start_matches('/')))
    }
}

/// Returns `false` if the keys exceed a transaction, or if the agent or a proxy blocks all transactions.
fn write_together(
    client: &Client,
    rows: &[(String, Row)],
    terminal: &mut Terminal<'_>,
) -> Result<bool, String> {
    let send = |rows: &[(String, Row)]| {
        let operations = rows.iter().map(|(key, row)| transaction::operation("set", key, row));
        block_on(&client.runtime, transaction::send(&client.api, operations))
            .map_err(|it| format!("Error! Failed writing data: {it}"))
    };
    let reply = send(rows)?;
    let is_possible = match reply.status {
        200 => return Ok(true),
        413 => false,
        403..=405 => send(&[])?.status != reply.status,
        _ => true,
    };
    let why = transaction::reason(&reply);
    if is_possible {
        return Err(format!(
            "Error! Failed writing data: Unexpected response code: {} ({why})",
            reply.status
        ));
    }
    terminal.note(format!(
        "Warning: the keys are written one by one, because their transaction is refused: {why}"
    ));
    Ok(false)
}

const OTHER_FORMAT: &str = "\nThis command reads the JSON list that `kv export` prints. \
                            For YAML, .properties, .env or other JSON, use `tribune kv apply -expand`";

/// The fields that an export or the API gives a key.
const FIELDS: &str =
    "key flags value createindex modifyindex lockindex session namespace partition";

/// Parses the entries. Checks the syntax first, so that a syntax error is not reported as a wrong type.
///
/// Names may have any case and `null` is the default, so the answer of `/v1/kv/?recurse` is valid too.
fn read(data: &str) -> Result<Vec<Entry>, String> {
    let mut value: Value =
        serde_json::from_str(data).map_err(|it| explain(data.as_bytes(), &it))?;
    for entry in value.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        let has_value = entry.keys().any(|it| it.eq_ignore_ascii_case("value"));
        let fields = mem::take(entry).into_iter().filter(|it| !it.1.is_null());
        *entry = fields.map(|(name, it)| (name.to_ascii_lowercase(), it)).collect();
        let unknown = entry.keys().find(|it| !FIELDS.split(' ').any(|known| known == *it));
        if let Some(name) = unknown.filter(|_| !has_value) {
            let key = entry.get("key").unwrap_or(&Value::Null);
            return Err(format!("the key {key} has no \"value\", but the unknown field {name:?}"));
        }
    }
    serde_json::from_value(value).map_err(|error| error.to_string())
}

/// Describes a syntax error in the words of the original, because people search for these.
fn explain(data: &[u8], error: &serde_json::Error) -> String {
    let at = data.split_inclusive(|it| *it == b'\n').take(error.line().saturating_sub(1));
    let at = at.map(<[u8]>::len).sum::<usize>() + error.column().saturating_sub(1);
    let found = data.get(at).map_or(' ', |it| char::from(*it));
    let text = error.to_string();
    match error.classify() {
        Category::Eof => "unexpected end of JSON input".to_owned(),
        Category::Syntax if text.starts_with("key must be a string") => {
            format!("invalid character '{found}' looking for beginning of object key string")
        }
        Category::Syntax if text.starts_with("expected value") => {
            format!("invalid character '{found}' looking for beginning of value")
        }
        Category::Syntax | Category::Data | Category::Io => text,
    }
}

#[test]
fn syntax_errors_are_described_like_in_the_original() {
    let cases = [
        ("bad", "invalid character 'b' looking for beginning of value"),
        ("[{bad", "invalid character 'b' looking for beginning of object key string"),
        ("[\n {bad", "invalid character 'b' looking for beginning of object key string"),
        ("{bad", "invalid character 'b' looking for beginning of object key string"),
        ("[", "unexpected end of JSON input"),
        ("{}", "invalid type: map, expected a sequence"),
    ];
    for (data, want) in cases {
        assert_eq!(read(data).unwrap_err(), want, "{data}");
    }
}
