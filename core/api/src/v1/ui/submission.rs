//! Forms that become requests of the API. The agent that receives the form makes these requests, so they are
//! checked and forwarded like those of any client.

mod acl;

use std::collections::VecDeque;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use tribune_base::secret::Secret;
use tribune_ui::{Action, Done, HaltedRollout, Links, form_encoded, key_path, segment};

use super::form::{Fields, no_such_form};
use super::{Path, flags, see_other, service};
use crate::limits::{self, Exceeded, Limits};
use crate::plan::Context;
use crate::wire::error::{Error, UNKNOWN_MEMBER};
use crate::wire::http::{Method, OwnedRequest, Request, Response};
use crate::{delivery, sort};

/// The work for a form. Run all tasks, in any order, and then take the [response](Self::response).
#[derive(Debug)]
pub struct Submission {
    /// One task for each object.
    pub tasks: Vec<Task>,
    /// Where the browser goes if all tasks succeed.
    next_page: String,
    /// The form is about one object of access control, and the response depends on that of its task.
    acl: Option<acl::Outcome>,
}

/// The requests that change one object.
#[derive(Debug)]
pub struct Task {
    object: String,
    requests: VecDeque<OwnedRequest>,
    /// The status and the text of the response that has ended the task.
    failure: Option<(u16, String)>,
    /// Whether the next response must say that the object does not exist.
    expects_absence: bool,
    /// The body of the last response.
    answer: Secret<Bytes>,
}

/// A form, from which requests are made.
struct Source<'a> {
    /// The request of the browser, with its token.
    request: OwnedRequest,
    datacenter: &'a str,
    fields: &'a Fields<'a>,
}

impl Submission {
    /// The work for a request. `None`: it is no such form, and [`plan`](crate::plan::plan) handles it.
    pub fn parse(request: &Request<'_>, context: &Context) -> Option<Result<Self, Error>> {
        let path = Path::parse(request.path).filter(|_| request.method == Method::Post)?;
        if let Err(exceeded) =
            limits::check_request(request, crate::endpoint::BodyFormat::Form, &context.limits)
        {
            return Some(Err(exceeded.into()));
        }
        let body = String::from_utf8_lossy(&request.body);
        let fields = &Fields::parse(&body);
        let datacenter = fields.get("datacenter").unwrap_or(&path.datacenter);
        let form = Source { request: request.to_owned(&context.node), datacenter, fields };
        if let Err(exceeded) = form.check(&path, &context.limits) {
            return Some(Err(exceeded.into()));
        }
        if fields.get("do") == Some(HaltedRollout::RESUME) {
            return Some(form.resume_rollout(&path).ok_or_else(no_such_form));
        }
        if path.section == "acls" {
            return Some(form.acl(&path));
        }
        let action = Action::parse(fields.get("do")?)?;
        let mut page = String::new();
        let (done, tasks) = match action {
            Action::MaintenanceOn => {
                (Done::MaintenanceOn, form.each(|it| form.maintenance(path.section, it, "true")))
            }
            Action::MaintenanceOff => {
                (Done::MaintenanceOff, form.each(|it| form.maintenance(path.section, it, "false")))
            }
            Action::Deregister => (Done::Deregistered, form.each(|it| form.deregister(it))),
            Action::RemoveNode => (Done::Removed, form.each(|it| form.remove_node(it))),
            Action::EndSessions => (Done::Ended, form.each(|it| Some(form.end_session(it)))),
            Action::Transfer => (Done::Transferred, form.raft(Method::Put, "transfer-leader")),
            Action::RemoveServer => (Done::Removed, form.raft(Method::Delete, "peer")),
            Action::Autopilot => (Done::Saved, form.autopilot()),
            Action::CopyKey => {
                page = Links::new(path.depth, datacenter).key(&path.key());
                (Done::Copied, form.copy(&path.key()))
            }
            Action::CreateKey if path.section == "flags" => match flags::new_flag(&path, fields) {
                Ok((key, value)) => (Done::Saved, Some(vec![form.create(&key, value)])),
                Err(error) => return Some(Err(error)),
            },
            Action::CreateKey | Action::DeleteFolder | Action::DeleteKey | Action::DeleteAcl => {
                return None;
            }
        };
        let next_page = format!("{page}?done={}", done.word());
        let tasks = tasks.filter(|it| !it.is_empty()).ok_or_else(no_such_form);
        Some(tasks.map(|tasks| Self { tasks, next_page, acl: None }))
    }

    /// The response to the browser. After a failure, it has one line for each object.
    pub fn response(mut self) -> Response {
        sort::by_key(&mut self.tasks, |it| (it.failure.is_none(), it.object.clone()));
        let Some((status, _)) = self.tasks.first().and_then(|it| it.failure.as_ref()) else {
            return match self.acl.zip(self.tasks.first()) {
                Some((outcome, task)) => outcome.response(&task.answer.0),
                None => see_other(self.next_page),
            };
        };
        let line = |it: &Task| {
            format!("{}: {}\n", it.object, it.failure.as_ref().map_or("done", |it| &it.1))
        };
        Response::text(*status, self.tasks.iter().map(line).collect::<String>())
    }
}

impl Task {
    fn new(object: impl Into<String>, requests: impl Into<VecDeque<OwnedRequest>>) -> Self {
        Self {
            object: object.into(),
            requests: requests.into(),
            failure: None,
            expects_absence: false,
            answer: Secret(Bytes::new()),
        }
    }

    /// The next request. `None`: the task has ended.
    pub fn poll_request(&mut self) -> Option<OwnedRequest> {
        self.requests.pop_front().filter(|_| self.failure.is_none())
    }

    /// Takes the response to the last request.
    pub fn handle_response(&mut self, response: &Response) {
        let expects_absence = std::mem::take(&mut self.expects_absence);
        self.answer = Secret(response.body.clone());
        self.failure = match response.status {
            200 if expects_absence => Some((409, "This name is in use".to_owned())),
            200 if matches!(serde_json::from_slice(&response.body), Ok(false)) => {
                Some((409, "Another user has changed this in the meantime".to_owned()))
            }
            200 => None,
            // A node without an agent is only in the catalog, which the last request changes.
            404 if !self.requests.is_empty() => None,
            500 if response.body.starts_with(UNKNOWN_MEMBER.as_bytes()) => None,
            status => Some((status.max(400), String::from_utf8_lossy(&response.body).into_owned())),
        };
    }
}

impl Source<'_> {
    /// Checks the fields that are parsed as JSON, and those that the requests for each object repeat.
    fn check(&self, path: &Path<'_>, limits: &Limits) -> Result<(), Exceeded> {
        if path.section != "kv" {
            self.fields.pairs().try_for_each(|it| limits::check_json(it.1.as_bytes(), limits))?;
        }
        // In the editor of access control, each word of a list becomes an object.
        let is_list = |name| path.section == "acls" && !["value", "Description"].contains(&name);
        let lists = self.fields.pairs().filter(|it| is_list(it.0));
        let words = lists.flat_map(|it| it.1.split(',')).flat_map(str::split_whitespace);
        let count = self.fields.all("object").count().max(words.count());
        let OwnedRequest { path, query, token, .. } = &self.request;
        let fields = ["reason", "server"].map(|it| self.fields.get(it).unwrap_or_default());
        let texts = [path.as_str(), query, token.as_ref().map_or("", |it| &it.0), self.datacenter];
        let len = REQUEST_LEN + texts.iter().chain(&fields).map(|it| it.len()).sum::<usize>();
        limits.copies.check("The objects of the form", count * len)
    }
}

/// The memory of a request whose texts are empty, in bytes.
const REQUEST_LEN: usize = 256;

/// These functions return `None` if a field is missing or invalid.
impl Source<'_> {
    fn each(&self, task: impl Fn(&str) -> Option<Task>) -> Option<Vec<Task>> {
        self.fields.all("object").map(task).collect()
    }

    fn maintenance(&self, section: &str, object: &str, enable: &str) -> Option<Task> {
        let (name, node, path) = if section == "nodes" {
            (object.to_owned(), object.to_owned(), "agent/maintenance".to_owned())
        } else {
            let (node, id) = service::parse_object(object)?;
            (format!("{id} on {node}"), node, format!("agent/service/maintenance/{}", segment(&id)))
        };
        let reason = self.fields.get("reason").unwrap_or_default();
        let parameters = [("agent", &*node), ("enable", enable), ("reason", reason)];
        (!node.is_empty()).then(|| Task::new(name, [self.put(&path, &parameters, "")]))
    }

    fn deregister(&self, object: &str) -> Option<Task> {
        let (node, id) = service::parse_object(object)?;
        let at_agent = self.put(
            &format!("agent/service/deregister/{}", segment(&id)),
            &[("agent", &node)],
            "",
        );
        let row = json!({ "Node": node, "ServiceID": id }).to_string();
        Some(Task::new(
            format!("{id} on {node}"),
            [at_agent, self.put("catalog/deregister", &[], row)],
        ))
    }

    fn remove_node(&self, node: &str) -> Option<Task> {
        let parameters = [("agent", self.fields.get("server")?), ("prune", "1")];
        let in_pool = self.put(&format!("agent/force-leave/{}", segment(node)), &parameters, "");
        let row = json!({ "Node": node }).to_string();
        Some(Task::new(node, [in_pool, self.put("catalog/deregister", &[], row)]))
    }

    fn end_session(&self, id: &str) -> Task {
        Task::new(id, [self.put(&format!("session/destroy/{}", segment(id)), &[], "")])
    }

    /// Deletes the records that the user has seen. A later failure stays.
    fn resume_rollout(&self, path: &Path<'_>) -> Option<Submission> {
        let mut requests = Vec::new();
        for object in self.fields.all("object") {
            let (index, key) = object.split_once('/').filter(|it| delivery::is_reserved(it.1))?;
            let request =
                self.put(&format!("kv/{}", key_path(key.as_bytes(), false)), &[("cas", index)], "");
            requests.push(OwnedRequest { method: Method::Delete, ..request });
        }
        let folder =
            Links::new(path.depth, self.datacenter).key(self.fields.get("folder")?.as_bytes());
        let next_page = format!("{folder}?done={}", Done::Resumed.word());
        Some(Submission { tasks: vec![Task::new("Rollout", requests)], next_page, acl: None })
    }

    fn raft(&self, method: Method, endpoint: &str) -> Option<Vec<Task>> {
        let id = self.fields.get("server")?;
        let request = self.put(&format!("operator/raft/{endpoint}"), &[("id", id)], "");
        Some(vec![Task::new("Server", [OwnedRequest { method, ..request }])])
    }

    fn autopilot(&self) -> Option<Vec<Task>> {
        let mut settings = Map::new();
        for name in [
            "LastContactThreshold",
            "ServerStabilizationTime",
            "RedundancyZoneTag",
            "UpgradeVersionTag",
        ] {
            settings.insert(name.to_owned(), self.fields.get(name)?.into());
        }
        for name in
            ["CleanupDeadServers", "MaxTrailingLogs", "MinQuorum", "DisableUpgradeMigration"]
        {
            let text = self.fields.get(name)?;
            // The API explains what is wrong with any other text.
            settings.insert(name.to_owned(), text.parse().unwrap_or_else(|_| Value::from(text)));
        }
        let (cas, body) = ([("cas", self.fields.get("cas")?)], Value::from(settings).to_string());
        Some(vec![Task::new(
            "Autopilot",
            [self.put("operator/autopilot/configuration", &cas, body)],
        )])
    }

    fn copy(&self, key: &[u8]) -> Option<Vec<Task>> {
        let (value, flags) = (self.fields.bytes("bytes")?, self.fields.get("flags")?);
        let request = self.put(&format!("kv/{}", key_path(key, false)), &[("flags", flags)], value);
        Some(vec![Task::new(self.datacenter, [request])])
    }

    fn create(&self, key: &[u8], value: String) -> Task {
        let path = format!("kv/{}", key_path(key, false));
        let read = OwnedRequest { method: Method::Get, ..self.put(&path, &[], "") };
        let task = Task::new(
            String::from_utf8_lossy(key),
            [read, self.put(&path, &[("cas", "0")], value)],
        );
        Task { expects_absence: true, ..task }
    }

    /// A request for the endpoint at `path` below `/v1/`, in the datacenter of the form.
    fn put(&self, path: &str, parameters: &[(&str, &str)], body: impl Into<Bytes>) -> OwnedRequest {
        OwnedRequest {
            method: Method::Put,
            path: format!("/v1/{path}"),
            query: form_encoded(&[&[("dc", self.datacenter)], parameters].concat()),
            body: body.into(),
            ..self.request.clone()
        }
    }
}
