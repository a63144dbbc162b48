//! The requests of clients and of the operator.

use bytes::Bytes;
use tribune_api::diagnosis::Finding;
use tribune_api::error::Error;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::query::QuerySource;
use tribune_base::time::Duration;
use tribune_core::background::join;
use tribune_core::{Answer, Call, Reply, request};

use super::machine::Requester;
use super::network::Network;

impl Network {
    /// Lets a client of this machine write a key.
    pub(super) fn write(&mut self, n: usize, key: u64) {
        let request = request(Method::Put, &format!("/v1/kv/{}", key_name(key)), value(key).into());
        self.step_with(n, |it| {
            it.serve(Requester::Writer(key), request, request::Requester::Client);
        });
    }

    /// No client waits for its write any longer. The agents do not notice that.
    pub(super) fn give_up_writes(&mut self) {
        for process in self.machines.iter_mut().flat_map(|it| &mut it.process) {
            process.shell.forget(|it| matches!(it, Requester::Writer(_)));
        }
    }

    /// Sends a request of the user, who gives up after ten seconds.
    pub(super) fn ask(&mut self, n: usize, request: OwnedRequest) -> Option<Response> {
        self.note(n, || {
            format!("gets {} {}?{}", request.method.name(), request.path, request.query)
        });
        self.step_with(n, |it| it.serve(Requester::User, request, request::Requester::Client));
        let end = self.now + Duration::from_secs(10);
        while self.response.is_none() && self.now < end {
            self.run_until(self.now + Duration::from_millis(5));
        }
        self.step_with(n, |shell| {
            shell.cancel(|it| matches!(it, Requester::User));
            shell.forget(|it| matches!(it, Requester::User));
        });
        let response = self.response.take();
        self.note(n, || format!("answers {:?}", response.as_ref().map(|it| (it.status, &it.body))));
        response
    }

    /// Submits a call of the operator.
    pub(super) fn operate(&mut self, n: usize, call: Call) {
        self.operator_result = None;
        self.step_with(n, |it| it.submit(Requester::Operator, call));
    }

    /// Sends the request of `tribune operator raft abandon`.
    pub(super) fn abandon(&mut self, n: usize) {
        self.operator_result = None;
        let request = request(Method::Put, "/v1/operator/raft/abandon", Bytes::new());
        self.step_with(n, |it| it.serve(Requester::Operator, request, request::Requester::Client));
    }

    /// The findings that an agent has without asking others.
    pub(super) fn diagnose(&mut self, n: usize) -> Vec<Finding> {
        self.diagnosis.clear();
        self.step_with(n, |it| it.submit(Requester::Diagnosis, Call::Stats));
        std::mem::take(&mut self.diagnosis)
    }

    pub(super) fn finish(&mut self, n: usize, requester: Requester, result: Result<Reply, Error>) {
        let Some(process) = &mut self.machines[n].process else { return };
        let now = process.shell.clock(self.now);
        let response = |reply| Response::from(Answer::from(reply));
        match requester {
            Requester::Joiner(pool, join::Action::Check) => {
                let needs_rejoin = matches!(result, Ok(Reply::NeedsRejoin(true)));
                process.joiner(pool).on_checked(now, needs_rejoin);
            }
            Requester::Joiner(pool, join::Action::Join(source)) => {
                _ = process.joiner(pool).on_joined(now, source, result.is_ok());
            }
            Requester::Numbered(number) => {
                self.responses.push((number, result.map_or_else(Response::from, response)));
            }
            Requester::Operator => {
                self.operator_result = Some(result.map_or_else(Response::from, response));
            }
            Requester::User => self.response = Some(result.map_or_else(Response::from, response)),
            Requester::Diagnosis => {
                if let Ok(Reply::Stats(stats)) = result {
                    self.diagnosis = stats.findings;
                }
            }
            Requester::Writer(key) => {
                if result.is_ok_and(|it| response(it).status == 200) {
                    self.acknowledged.insert(key, n);
                    self.acknowledged_count += 1;
                }
            }
        }
    }
}

/// A request without a token. `target` is its path and its query.
pub(crate) fn request(method: Method, target: &str, body: Bytes) -> OwnedRequest {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    OwnedRequest {
        method,
        path: path.to_owned(),
        query: query.to_owned(),
        token: None,
        body,
        query_source: QuerySource::default(),
        remote: None,
    }
}

pub(super) fn key_name(key: u64) -> String {
    format!("k/{key}")
}

/// The value of a key. No other one contains it.
pub(super) fn value(key: u64) -> String {
    format!("<value {key}>")
}
