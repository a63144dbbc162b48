//! A single server with access control, low limits and a row of each kind.

use std::sync::Arc;

use serde_json::{Value, json};
use tribune_acl::Access;
use tribune_api::acl::{Mode, Settings};
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::ui::Submission;
use tribune_base::id::{Index, NodeId, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant};
use tribune_core::request::{Exchange, IncomingRequest, Requester};
use tribune_core::start::{LogState, Start};
use tribune_core::{
    Agent, Answer, Call, Input, Output, Rendered, Reply, RequestId, Restored, Step, Uncached,
    WriteOrder,
};
use tribune_shell::exchange::{Progress, advance, environment};
use tribune_state::kv_history::Rule;
use tribune_state::{Format, Registration, Service, mass_failure};

use crate::sample::Sample;
use crate::world::{secs, server_config, write_call};

/// The secret of the management token.
pub const ROOT: &str = "root";

pub struct Server {
    pub agent: Agent,
    pub now: Instant,
    /// How long a blocking query may wait.
    pub wait_max: Option<Duration>,
    /// The number of requests and ids so far.
    count: u64,
    /// The placeholders in requests, and the ids that replace them.
    ids: Vec<(&'static str, String)>,
    /// The length of the state at an index.
    rows: (Index, u64),
}

impl Server {
    /// The node `n2` has `count` instances of `shop`, and as many other services.
    pub fn with_instances(count: usize) -> Self {
        let mut config = server_config("n1", NodeId(Uuid(1)), "127.0.0.1", "dc1");
        let context = Arc::make_mut(&mut config.context);
        (context.limits.copies.max, context.limits.answer.max) = (256 << 10, 256 << 10);
        context.kv_history =
            Some(vec![Rule { prefix: "app".into(), versions_max: 9, age_max: secs(99) }]);
        context.mass_failure = Some(mass_failure::Settings {
            keeps: false,
            percent: 50,
            instances_min: 3,
            window: secs(30),
            duration: secs(300),
        });
        context.acl = Settings {
            mode: Mode::Enforcing,
            is_explicit: true,
            default: Access::Deny,
            initial_management: Some(ROOT.into()),
            ..Settings::default()
        };
        config.agent.limits = context.limits;
        let start = Start {
            seed: 1,
            now: Instant::START,
            max_format: Format::NEWEST,
            entropy: None,
            log: LogState::Complete,
            has_join_addresses: false,
            is_read_replica: false,
            security: None,
            cache: None,
        };
        let agent = Agent::start(config, Restored::default(), start).agent;
        let ids = vec![("HASH", "a".repeat(64)), ("/ID", format!("/{}", Uuid(2)))];
        let mut server = Self {
            agent,
            now: Instant::START,
            wait_max: Some(Duration::ZERO),
            count: 0,
            ids,
            rows: (Index(0), 0),
        };
        server.drain(RequestId(0));
        server.add_rows(count);
        server
    }

    fn add_rows(&mut self, count: usize) {
        let service =
            |id: String, name: &str| Service { id, name: name.into(), ..Service::default() };
        let pair =
            |n| [service(format!("i{n}"), "shop"), service(format!("s{n}"), &format!("s{n}"))];
        let (node, address) = ("n2".into(), "10.0.0.2".into());
        let services = (0..count).flat_map(pair).collect();
        self.submit(write_call(
            Registration { node, address, services, ..Default::default() }.into(),
        ));

        let mut add = |request, body: Value| {
            let request = self.request(&Sample::parse(request, &body.to_string()), ROOT);
            let response = self.step(&request).unwrap().response;
            assert_eq!(response.status, 200, "{}: {response:?}", request.path);
            let row: Value = serde_json::from_slice(&response.body).unwrap_or_default();
            row["ID"].as_str().unwrap_or_default().to_owned()
        };
        add("PUT /v1/kv/app/size", json!(1));
        add("PUT /v1/agent/service/register", json!({ "Name": "shop", "Check": { "TTL": "1m" } }));
        let intention = json!({ "SourceName": "*", "DestinationName": "mail", "Action": "allow" });
        let ids = [
            ("SESSION", add("PUT /v1/session/create", json!({ "NodeChecks": [] }))),
            (
                "QUERY",
                add(
                    "POST /v1/query",
                    json!({ "Name": "nearest", "Service": { "Service": "shop" } }),
                ),
            ),
            ("INTENTION", add("POST /v1/connect/intentions", intention)),
        ];
        self.ids.extend(ids);
    }

    /// The request for a sample. An empty token is none.
    pub fn request(&mut self, sample: &Sample, token: &str) -> OwnedRequest {
        self.count += 1;
        let [path, query, body] = sample.texts().map(|it| it.replace('@', &self.count.to_string()));
        let [path, query] =
            [path, query].map(|it| self.ids.iter().fold(it, |it, (name, id)| it.replace(name, id)));
        OwnedRequest {
            method: sample.method,
            path,
            query,
            token: (!token.is_empty()).then(|| Secret(token.to_owned())),
            body: body.into(),
            query_source: Default::default(),
            remote: None,
        }
    }

    /// The length of all rows in a snapshot.
    pub fn rows_len(&mut self) -> u64 {
        let state = self.agent.view().snapshot;
        if self.rows.0 != state.index() {
            self.rows = (state.index(), state.to_chunks().iter().map(|it| it.len() as u64).sum());
        }
        self.rows.1
    }

    /// Executes a request. Returns its status, and whether the rest of its body would follow in pieces.
    pub fn answer(&mut self, request: &OwnedRequest) -> (u16, bool) {
        // The requests of a form are those of the API, which are measured on their own.
        match Submission::parse(&request.as_request(), &self.agent.view().context) {
            Some(submission) => (submission.map_or_else(|it| it.status(), |_| 200), false),
            None => self
                .step(request)
                .map_or((0, false), |it| (it.response.status, it.pieces.is_some())),
        }
    }

    /// `None`: the request waits, or the shell executes it.
    pub fn step(&mut self, request: &OwnedRequest) -> Option<Answer> {
        let (incoming, route) = (IncomingRequest::Http(request.as_request()), request.route());
        let mut exchange = Exchange::new(
            incoming,
            route,
            Requester::Internal,
            &environment(&self.agent.view(), self.now),
        );
        loop {
            let mut new_id = || {
                self.count += 1;
                Uuid::from_entropy(u128::from(self.count) << 96)
            };
            match advance(&mut exchange, &environment(&self.agent.view(), self.now), &mut new_id) {
                Progress::Execute(task) => {
                    let Step::Submit(call) = task.step else { return None };
                    let reply = self.submit(call)?;
                    exchange.on_reply(Ok(reply), &environment(&self.agent.view(), self.now));
                }
                Progress::Tolerate(_) => {}
                Progress::Respond(result) => return Some(result.unwrap_or_else(Answer::from)),
            }
        }
    }

    pub fn submit(&mut self, call: Call) -> Option<Reply> {
        self.count += 1;
        let id = RequestId(self.count);
        self.agent.handle(
            self.now,
            Input::Request { id, call, wait_max: self.wait_max, order: WriteOrder::New(None) },
        );
        self.drain(id)
    }

    /// Executes all outputs, and returns the reply to a request.
    pub fn drain(&mut self, wanted: RequestId) -> Option<Reply> {
        let mut reply = None;
        self.agent.handle_timeout(self.now);
        while let Some(output) = self.agent.poll_output() {
            if let Output::Persist(batch) = output {
                self.agent.handle(self.now, Input::Persisted(batch.seq));
            } else if let Output::Save { seq, .. } = output {
                self.agent.handle(self.now, Input::Saved(seq));
            } else if let Output::Render(job) = output {
                if let Rendered::Answer(answer) = job.run(&self.agent.view(), self.now, &Uncached)
                    && job.ids.contains(&wanted)
                {
                    reply = Some(answer.into());
                }
                self.agent.handle(self.now, Input::Rendered(job.ids));
            } else if let Output::Reply { id, result } = output
                && id == wanted
            {
                reply = Some(result.unwrap_or_else(|it| Response::from(it).into()));
            }
            self.agent.handle_timeout(self.now);
        }
        reply
    }
}
