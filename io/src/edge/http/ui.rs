//! Requests of the web interface. One of them can take several requests to the agent.

use std::mem;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

use tokio::task::JoinSet;
use tribune_api::endpoint::Kind;
use tribune_api::error::Error;
use tribune_api::http::{Content, Method, Request, Response};
use tribune_api::ui::{self, Session, SignOn, Submission, Task};
use tribune_base::secret::Secret;
use tribune_core::Answer;
use tribune_core::admission::Origin;

use super::head::{Field, Head};
use crate::edge::api::Api;
use crate::edge::exchange;
use crate::edge::protection::guard::guard;

/// Returns the token with which the user has signed in. It is valid only in the web interface.
pub(super) fn token(path: &str, head: &Head, body: &[u8], api: &Api) -> Option<Secret> {
    session(&api.agent.view().context.datacenter, head).token(path, body)
}

fn session<'a>(datacenter: &'a str, head: &'a Head) -> Session<'a> {
    Session::new(datacenter, head.get(Field::Cookies).map(str::as_bytes).into_iter())
}

/// Answers a request below `/ui/`. Every error becomes a page.
pub(super) async fn answer(
    request: &Request<'_>,
    kind: Kind,
    head: &Head,
    api: &Arc<Api>,
) -> Answer {
    let (context, sender) = (Arc::clone(&api.agent.view().context), head.sender());
    let session = session(&context.datacenter, head);
    let mut response =
        if let Err(error) = api.agent.protection().admission.admit_form(request, &sender) {
            error.into()
        } else if kind != Kind::Page {
            let mut response = sign_in(&session, request, head, api).await;
            if let Some(list) = Session::list_providers(&response) {
                session.offer_providers(request, &call(&list, api).await, &mut response);
            }
            response
        } else if request.method == Method::Post {
            form(request, api).await.unwrap_or_else(Response::from)
        } else {
            page(request, api).await
        };
    response = ui::explain(request, &context, response);
    session.personalise(request, &mut response);
    // This may be a copy of the page that was counted.
    api.agent.budget().hold(&mut response.body, None);
    response.into()
}

async fn sign_in(session: &Session<'_>, request: &Request<'_>, head: &Head, api: &Api) -> Response {
    let origin = head.get(Field::Origin);
    match SignOn::parse(session, request, head.text(Field::Referrer), api.agent.new_id()) {
        Some(Ok(step)) => step.response(&call(&step.request(), api).await, origin),
        Some(Err(response)) => response,
        None => match Session::check(request) {
            Some(check) => session.response(request, Some(call(&check, api).await), origin),
            None => session.response(request, None, origin),
        },
    }
}

async fn page(request: &Request<'_>, api: &Api) -> Response {
    let response = newest_page(request, api).await;
    let substitute = ui::without_datacenter(request, &api.agent.view().context, &response);
    let Some((path, query)) = substitute else { return response };
    newest_page(&Request { path: &path, query: &query, ..request.clone() }, api).await
}

/// A page that the leader has confirmed, or else one from any server.
async fn newest_page(request: &Request<'_>, api: &Api) -> Response {
    // During an outage, the operator must not wait for an election with each click.
    let is_leaderless = {
        let view = api.agent.view();
        view.is_server && view.leader_addr.is_none() && ui::is_local(request, &view.context)
    };
    let at_once =
        ui::without_leader(request, &Error::NoClusterLeader.into()).filter(|_| is_leaderless);
    let query = at_once.as_deref().unwrap_or(request.query);
    let request = Request { query, ..request.clone() };
    let response = call(&request, api).await;
    let Some(query) = ui::without_leader(&request, &response) else { return response };
    call(&Request { query: &query, ..request.clone() }, api).await
}

async fn form(request: &Request<'_>, api: &Arc<Api>) -> Result<Response, Error> {
    let submission = Submission::parse(request, &api.agent.view().context).transpose()?;
    let Some(mut submission) = submission else { return Ok(call(request, api).await) };
    let mut waiting = mem::take(&mut submission.tasks).into_iter().peekable();
    while waiting.peek().is_some() {
        let batch = waiting.by_ref().take(RUNNING_MAX);
        let running: JoinSet<_> =
            batch.map(|it| run(it, request.remote, Arc::clone(api))).collect();
        submission.tasks.extend(running.join_all().await);
    }
    if let Some(review) = submission.review() {
        let editor = call(&review.as_request(), api).await;
        if editor.content == Content::Html {
            return Ok(editor);
        }
    }
    Ok(submission.response())
}

/// Executes the requests of a task as if the client at `remote` had sent them to the API.
async fn run(mut task: Task, remote: Option<IpAddr>, api: Arc<Api>) -> Task {
    while let Some(request) = task.poll_request() {
        let request = Request { remote, ..request.as_request() };
        let execute = pin!(async {
            api.agent.protection().admission.admit(&request)?;
            exchange::answer(&api.agent, &request, Some(&api)).await
        });
        let answer = guard(&api.agent, &request, Origin::Counted, execute).await;
        task.handle_response(&answer.map_or_else(Response::from, Response::from));
    }
    task
}

async fn call(request: &Request<'_>, api: &Api) -> Response {
    exchange::answer(&api.agent, request, Some(api))
        .await
        .map_or_else(Response::from, Response::from)
}

/// The maximum number of objects of one form that are changed at the same time.
const RUNNING_MAX: usize = 32;
