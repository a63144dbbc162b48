//! Requests whose parts can grow. `requests.txt` explains the notation.

use std::fmt;

use serde_json::{Map, Value, json};
use tribune_api::endpoint;
use tribune_api::http::Method;
use tribune_base::rng::Rng;

/// A request. Its path, its parameters and its body are one document, so that all grow in the same way.
#[derive(Clone)]
pub struct Sample {
    pub method: Method,
    document: Value,
}

impl Sample {
    pub fn parse(request: &str, body: &str) -> Self {
        let (method, target) = request.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = |text: &str| Value::from_iter(text.split('&').filter(|it| !it.is_empty()));
        let mut document = json!({ "path": path, "query": pairs(query) });
        if path.starts_with("/ui/") {
            document["form"] = pairs(body);
        } else if !body.is_empty() && !["ROLE", "MEMBER"].contains(&body) {
            // In the matrix of permissions, those words stand for binary bodies, which have no parts that can grow here.
            document["json"] = body.parse().unwrap_or_else(|it| panic!("{request}: {it}"));
        }
        Self {
            method: endpoint::all().map(|it| it.0).find(|it| it.name() == method).unwrap(),
            document,
        }
    }

    /// The path, the parameters and the body.
    pub fn texts(&self) -> [String; 3] {
        let pairs = |it: &Value| {
            let pairs = it.as_array().into_iter().flatten().filter_map(Value::as_str);
            pairs.collect::<Vec<_>>().join("&")
        };
        let it = &self.document;
        let body = it.get("json").map_or_else(|| pairs(&it["form"]), Value::to_string);
        let texts = [it["path"].as_str().unwrap().to_owned(), pairs(&it["query"]), body];
        texts.map(|it| it.replace(['«', '»'], "").replace('#', "0"))
    }

    /// The JSON pointers of the parts that can grow.
    pub fn parts(&self) -> Vec<String> {
        fn collect(value: &Value, at: &str, parts: &mut Vec<String>) {
            let can_grow = match value {
                Value::Array(items) => {
                    items
                        .iter()
                        .enumerate()
                        .for_each(|(n, it)| collect(it, &format!("{at}/{n}"), parts));
                    !items.is_empty()
                }
                Value::Object(fields) => {
                    fields
                        .iter()
                        .for_each(|(name, it)| collect(it, &format!("{at}/{name}"), parts));
                    fields.keys().any(|it| it.contains('#'))
                }
                Value::String(_) => true,
                Value::Null | Value::Bool(_) | Value::Number(_) => false,
            };
            parts.extend(can_grow.then(|| at.to_owned()));
        }
        let mut parts = Vec::new();
        collect(&self.document, "", &mut parts);
        parts
    }

    /// The request with `len` more bytes in a part. The pointers of all parts stay valid.
    pub fn grown(&self, part: &str, len: usize, rng: &mut Rng) -> Self {
        let mut grown = self.clone();
        let value = grown.document.pointer_mut(part).unwrap();
        let text = value.to_string();
        let copies = 1..=len / text.len();
        match value {
            Value::Array(items) => {
                let is_distinct = rng.chance(3, 4);
                for n in copies {
                    let copy =
                        if is_distinct { text.replace('#', &n.to_string()) } else { text.clone() };
                    items.extend(serde_json::from_str::<Vec<_>>(&copy).unwrap());
                }
            }
            Value::Object(fields) => {
                for n in copies {
                    fields.extend(
                        serde_json::from_str::<Map<_, _>>(&text.replace('#', &n.to_string()))
                            .unwrap(),
                    );
                }
            }
            Value::String(text) => match text.split_once('«').and_then(|it| it.1.split_once('»'))
            {
                Some((unit, _)) => *text = text.replacen(unit, &unit.repeat(len / unit.len()), 1),
                None => text.push_str(&"a".repeat(len)),
            },
            Value::Null | Value::Bool(_) | Value::Number(_) => unreachable!("{part} cannot grow"),
        }
        grown
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [path, query, body] = self.texts();
        write!(f, "{} {path:.60}?{query:.60} {body:.60}", self.method.name())
    }
}
