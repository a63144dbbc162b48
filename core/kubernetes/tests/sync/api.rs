//! A model of the API server, with pages, watches, and a history that expires.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use tribune_kubernetes::{Kind, Request};

#[derive(Default)]
pub(crate) struct Api {
    /// Each change since the start. Its position, counted from one, is its version. `None`: the object was deleted.
    history: Vec<(Kind, String, Option<Value>)>,
    /// Older versions have expired.
    oldest: usize,
}

/// A response with the status 200, until it is read.
pub(crate) struct Stream {
    kind: Kind,
    pub(crate) unread: VecDeque<u8>,
    /// Of a watch: the version up to which it has sent the changes.
    version: Option<usize>,
}

impl Api {
    pub(crate) fn put(&mut self, kind: Kind, object: Value) {
        self.history.push((kind, key(&object), Some(object)));
    }

    pub(crate) fn delete(&mut self, kind: Kind, namespace: &str, name: &str) {
        self.history.push((kind, format!("{namespace}/{name}"), None));
    }

    pub(crate) fn compact(&mut self) {
        self.oldest = self.history.len();
    }

    pub(crate) const fn version(&self) -> usize {
        self.history.len()
    }

    /// Returns to an earlier version. Like a real server, it stays silent for a watch from a later one.
    pub(crate) fn restore(&mut self, version: usize) {
        self.history.truncate(version);
        self.oldest = self.oldest.min(version);
    }

    /// Returns the response, or its status. A page has at most `page_len` objects.
    pub(crate) fn open(
        &self,
        kind: Kind,
        request: &Request,
        page_len: usize,
    ) -> Result<Stream, u16> {
        let parameter = |name| request.query.iter().find(|it| it.0 == name).map(|it| &*it.1);
        if request.is_watch {
            let version = parameter("resourceVersion").unwrap().parse().ok();
            return Ok(Stream { kind, unread: VecDeque::new(), version });
        }
        assert_eq!(parameter("resourceVersion"), None, "such a list may be outdated");
        let (version, skipped) = parameter("continue").map_or((self.history.len(), 0), |it| {
            let (version, skipped) = it.split_once(' ').unwrap();
            (version.parse().unwrap(), skipped.parse().unwrap())
        });
        if !(self.oldest..=self.version()).contains(&version) {
            return Err(410);
        }
        let changes = self.history[..version].iter().filter(|it| it.0 == kind);
        let newest: BTreeMap<_, _> = changes.map(|it| (&it.1, it.2.as_ref())).collect();
        let rest: Vec<_> = newest.into_values().flatten().skip(skipped).collect();
        let next = (page_len < rest.len()).then(|| format!("{version} {}", skipped + page_len));
        let metadata = json!({ "resourceVersion": version.to_string(), "continue": next });
        let page = json!({ "metadata": metadata, "items": rest[..page_len.min(rest.len())] });
        Ok(Stream { kind, unread: format!("{page}\n").into_bytes().into(), version: None })
    }

    /// Appends the events that a watch has not sent yet. Returns false if the response is complete.
    pub(crate) fn advance(&self, stream: &mut Stream) -> bool {
        let Some(sent) = stream.version else { return !stream.unread.is_empty() };
        let mut send = |kind, object| {
            stream
                .unread
                .extend(format!("{}\n", json!({ "type": kind, "object": object })).bytes());
        };
        if sent < self.oldest {
            send(
                "ERROR",
                json!({ "kind": "Status", "code": 410, "message": "too old resource version" }),
            );
            stream.version = None;
            return true;
        }
        for (version, (kind, key, object)) in (1..).zip(&self.history).skip(sent) {
            let (namespace, name) = key.split_once('/').unwrap();
            let (event, mut object) = match object {
                _ if *kind != stream.kind => ("BOOKMARK", json!({})),
                Some(it) => ("MODIFIED", it.clone()),
                None => {
                    ("DELETED", json!({ "metadata": { "namespace": namespace, "name": name } }))
                }
            };
            object["metadata"]["resourceVersion"] = json!(format!("{version}"));
            send(event, object);
        }
        stream.version = Some(sent.max(self.history.len()));
        true
    }
}

fn key(object: &Value) -> String {
    let [namespace, name] = ["namespace", "name"].map(|it| object["metadata"][it].as_str());
    format!("{}/{}", namespace.unwrap_or_default(), name.unwrap())
}

/// A Service in the namespace `shop`, with two ports.
pub(crate) fn service(name: &str, annotations: &[(&str, &str)]) -> Value {
    let annotations: BTreeMap<_, _> = annotations
        .iter()
        .map(|it| (format!("consul.hashicorp.com/service-{}", it.0), it.1))
        .collect();
    json!({
        "metadata": { "namespace": "shop", "name": name, "annotations": annotations },
        "spec": { "type": "ClusterIP", "ports": [
            { "name": "http", "port": 80, "nodePort": 30080 }, { "name": "admin", "port": 81 },
        ] },
    })
}

/// A slice of such a Service. Each pod has the last number of its address, and says whether it is ready.
pub(crate) fn slice(
    service: &str,
    name: &str,
    pods: impl IntoIterator<Item = (u32, bool)>,
) -> Value {
    let endpoint = |(n, is_ready): (u32, bool)| {
        json!({
            "addresses": [format!("10.0.0.{n}")], "nodeName": format!("n{}", n % 2),
            "conditions": { "ready": true, "serving": is_ready, "terminating": false },
            "targetRef": { "kind": "Pod", "name": format!("{service}-{n}") },
        })
    };
    json!({
        "metadata": { "namespace": "shop", "name": name, "labels": { "kubernetes.io/service-name": service } },
        "ports": [{ "name": "admin", "port": 8081 }, { "name": "http", "port": 8080 }],
        "endpoints": Vec::from_iter(pods.into_iter().map(endpoint)),
    })
}
