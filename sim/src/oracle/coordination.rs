//! Compares the responses about sessions, locks, transactions and history with the model.

use tribune_api::http::Response;
use tribune_base::id::{Index, SessionId};

use super::kv::{answer_with, write_row};
use super::{ClientRequest, Observation, Oracle, Outcome};
use crate::workload::{Action, Coordination, Mode, SHARED_PREFIX};

impl Oracle {
    pub(super) fn on_coordination(
        &mut self,
        what: Coordination,
        request: &ClientRequest,
        response: &Response,
    ) -> Observation {
        use Coordination as C;
        let (body, is_ok) = (&*String::from_utf8_lossy(&response.body), response.status == 200);
        let model = &self.kv.model;
        let ended = model.end_of(request.session);
        let mut observation = Observation {
            outcome: Outcome::Done(is_ok && body != "false"),
            ..Observation::default()
        };
        let (id, is_right) = match (what, response.status) {
            (C::Create(_), 200) => {
                observation = self.kv.on_written(&mut self.report, request, b"true");
                observation.session =
                    body.split('"').nth(3).and_then(|it| it.parse().ok()).map(SessionId);
                let state = observation
                    .modify
                    .and_then(|it| self.truth.find(Index(it)))
                    .map(|it| it.state.all());
                let created = observation.session.and_then(|it| state?.session(it).1);
                ("LK-3", created.is_some_and(|it| it.name == request.value))
            }
            (C::Renew, 200) => {
                self.expiry.on_acknowledged(&mut self.report, request.session, request.sent);
                ("LK-3", ended.is_none_or(|it| request.floor < it) || self.kv.drift_exceeded)
            }
            (C::Renew, 404) => ("LK-3", ended.is_some() || self.kv.drift_exceeded),
            (C::Destroy, 200) => ("LK-3", ended.is_some()),
            (C::Lock(_, wait), 200) => {
                if wait.is_none() {
                    self.kv.on_written(&mut self.report, request, &response.body);
                } else if body == "false" {
                    self.locks.on_timed_out(&mut self.report, request, &model.state);
                }
                ("LK-4", body == "false" || self.has_valid_token(request, response))
            }
            (C::Unlock(_) | C::SetTtl(..), 200) => {
                return self.kv.on_written(&mut self.report, request, &response.body);
            }
            (C::Txn(_), 200 | 409) => {
                observation =
                    self.kv.on_written(&mut self.report, request, is_ok.to_string().as_bytes());
                ("TX-1", self.has_results(request, body))
            }
            (C::AsOf(_), 200 | 404) => {
                let (_, expected) = answer_with(
                    model,
                    Action::List(SHARED_PREFIX, Mode::Consistent),
                    Index(request.known),
                    |key, row| self.history.shown(model, key, row),
                );
                ("KH-1", expected == body)
            }
            // Only the store says whether its history went back far enough. The model follows it.
            (C::Rollback(_), 200) => return observation,
            (
                C::Create(_) | C::Lock(_, None) | C::Unlock(_) | C::SetTtl(..) | C::Txn(_),
                429 | 503 | 507,
            ) => {
                return self.kv.on_refused(&mut self.report, request);
            }
            _ => return Observation::default(),
        };
        self.report
            .require(is_right, id, || format!("{request:?} got the wrong response {response:?}"));
        observation
    }

    /// Whether the session held the lock with the token of the response, at some time during the request.
    fn has_valid_token(&mut self, request: &ClientRequest, response: &Response) -> bool {
        let header = response.headers.iter().find(|it| it.0 == "X-Fencing-Token");
        let Some(token) = header.and_then(|it| it.1.parse().ok()).map(Index) else { return false };
        self.locks.on_token(&mut self.report, request, token);
        let row = self.kv.model.row(request.action.subject().as_bytes(), token.max(request.floor));
        row.and_then(|it| it.lock)
            .is_some_and(|it| (it.session, it.acquired) == (request.session, token))
    }

    /// Whether the response to a transaction has all its rows, or else all its failed operations.
    fn has_results(&self, request: &ClientRequest, body: &str) -> bool {
        let results = self.kv.model.results(&request.value);
        if results.contains(&None) {
            let is_reported = |n| body.contains(&format!(r#""OpIndex":{n},"#));
            return results.iter().enumerate().all(|(n, it)| it.is_none() == is_reported(n));
        }
        let rows = results.iter().flatten().flatten().map(|(key, row)| {
            let mut text = r#"{"KV":"#.to_owned();
            write_row(&mut text, key, row);
            text + "}"
        });
        body == format!(r#"{{"Results":[{}],"Errors":null}}"#, rows.collect::<Vec<_>>().join(","))
    }
}
