//! Follows all objects of one kind: lists them in pages, and then watches them from the version of that list.

use std::collections::BTreeMap;
use std::mem;

use serde::Deserialize;
use serde_json::Value;

use crate::objects::{Name, Object};

/// A kind of object that the sync follows.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // These are the names in Kubernetes.
pub enum Kind {
    Services,
    EndpointSlices,
    Nodes,
}

/// A `GET` request to the API server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Request {
    /// The parameters for the [path](Kind::path).
    pub query: Vec<(&'static str, String)>,
    /// Whether the response is a stream of events. The server ends it after [`Request::WATCH_SECONDS`].
    pub is_watch: bool,
}

#[derive(Debug)]
pub(crate) struct Feed<T> {
    /// `None` until the first list is complete.
    pub(crate) objects: Option<BTreeMap<Name, T>>,
    state: State<T>,
    /// The part of a page or an event that has arrived.
    buffer: Vec<u8>,
    /// The objects that have changed, each with its previous content.
    pub(crate) changes: Vec<(Name, Option<T>)>,
}

#[derive(Debug)]
enum State<T> {
    /// With the objects of the earlier pages, and the token for the next page.
    Listing(BTreeMap<Name, T>, String),
    /// With the version of the list or of the last event.
    Watching(String),
}

/// Both fields are required, so that no other document counts as an empty list.
#[derive(Deserialize)]
struct Page<T> {
    metadata: PageMetadata,
    #[serde(deserialize_with = "Option::deserialize", bound = "T: Deserialize<'de>")]
    items: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct PageMetadata {
    #[serde(rename = "resourceVersion")]
    version: String,
    #[serde(rename = "continue")]
    next: Option<String>,
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    object: Value,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Services, Self::EndpointSlices, Self::Nodes];

    /// The path of the objects of all namespaces.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Services => "/api/v1/services",
            Self::EndpointSlices => "/apis/discovery.k8s.io/v1/endpointslices",
            Self::Nodes => "/api/v1/nodes",
        }
    }
}

impl Request {
    /// A connection that has lasted much longer is dead.
    pub const WATCH_SECONDS: u64 = 30;
}

impl<T> Default for Feed<T> {
    fn default() -> Self {
        let state = State::Listing(BTreeMap::new(), String::new());
        Self { objects: None, state, buffer: Vec::new(), changes: Vec::new() }
    }
}

impl<T: Object> Feed<T> {
    pub(crate) fn get(&self, name: &Name) -> Option<&T> {
        self.objects.as_ref()?.get(name)
    }

    /// Begins the next request. A list without a version has the newest state, also at an API server that lags.
    pub(crate) fn begin(&mut self) -> Request {
        self.buffer = Vec::new();
        let mut query = match &self.state {
            State::Listing(_, next) => vec![("continue", next.clone()), ("limit", "100".into())],
            State::Watching(version) => vec![
                ("allowWatchBookmarks", "true".into()),
                ("resourceVersion", version.clone()),
                ("timeoutSeconds", Request::WATCH_SECONDS.to_string()),
                ("watch", "true".into()),
            ],
        };
        query.retain(|it| !it.1.is_empty());
        Request { query, is_watch: matches!(self.state, State::Watching(_)) }
    }

    pub(crate) fn on_bytes(&mut self, bytes: &[u8]) -> Result<(), String> {
        for part in bytes.split_inclusive(|it| *it == b'\n') {
            if LEN_MAX < self.buffer.len() + part.len() {
                return Err(format!("a page or an event has more than {LEN_MAX} bytes"));
            }
            self.buffer.extend_from_slice(part);
            if part.ends_with(b"\n") && matches!(self.state, State::Watching(_)) {
                let line = mem::take(&mut self.buffer);
                // The next watch would get the same event again.
                self.on_event(&line).inspect_err(|_| self.list_again())?;
            }
        }
        Ok(())
    }

    /// The body of the response is complete.
    pub(crate) fn on_end(&mut self) -> Result<(), String> {
        let State::Listing(listed, next) = &mut self.state else { return Ok(()) };
        let page: Page<T> = serde_json::from_slice(&mem::take(&mut self.buffer))
            .map_err(|it| format!("the response is no list: {it}"))?;
        for mut object in page.items.unwrap_or_default() {
            listed.insert(identify(&mut object).0, object);
        }
        *next = page.metadata.next.unwrap_or_default();
        if next.is_empty() {
            let (listed, mut old) = (mem::take(listed), self.objects.take().unwrap_or_default());
            for (name, object) in &listed {
                let previous = old.remove(name);
                if previous.as_ref() != Some(object) {
                    self.changes.push((name.clone(), previous));
                }
            }
            self.changes.extend(old.into_iter().map(|(name, it)| (name, Some(it))));
            (self.objects, self.state) = (Some(listed), State::Watching(page.metadata.version));
        }
        Ok(())
    }

    pub(crate) fn list_again(&mut self) {
        self.state = State::Listing(BTreeMap::new(), String::new());
    }

    fn on_event(&mut self, line: &[u8]) -> Result<(), String> {
        let invalid = |it| format!("an event is invalid: {it}");
        let Event { kind, object } = serde_json::from_slice(line).map_err(invalid)?;
        if kind == "ERROR" {
            return Err(object["message"].as_str().unwrap_or("the watch has failed").to_owned());
        }
        let mut object: T = serde_json::from_value(object).map_err(invalid)?;
        let (name, version) = identify(&mut object);
        let Some(objects) = self.objects.as_mut().filter(|_| !version.is_empty()) else {
            return Err("an event has no version".to_owned());
        };
        match kind.as_str() {
            "ADDED" | "MODIFIED" if objects.get(&name) != Some(&object) => {
                self.changes.push((name.clone(), objects.insert(name, object)));
            }
            "DELETED" => self.changes.push((name.clone(), objects.remove(&name))),
            _ => {}
        }
        self.state = State::Watching(version);
        Ok(())
    }
}

/// Returns the name and the version. Removes the latter, so that objects with equal content are equal.
fn identify(object: &mut impl Object) -> (Name, String) {
    let metadata = object.metadata();
    (metadata.full_name(), mem::take(&mut metadata.resource_version))
}

/// Kubernetes stores objects of up to 1.5 MiB, but hardly any has a tenth of that.
const LEN_MAX: usize = 64 << 20;
