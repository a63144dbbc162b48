//! Requests with `?cached`.

use std::sync::Arc;

use tribune_api::cached::Key;
use tribune_api::error::Error;
use tribune_api::http::{OwnedRequest, Request, Response};
use tribune_api::memory::{CONNECTION_LEN, Rank};
use tribune_core::admission::Claim;
use tribune_core::fallback::{CachedRead, Verdict};

use super::Api;
use crate::edge::dispatch;
use crate::edge::fallback::Served;
use crate::edge::pieces::Streamed;

/// Answers a request that may have the parameter `cached`.
pub(super) async fn answer(
    request: &Request<'_>,
    cache_control: &str,
    api: &Arc<Api>,
) -> Result<Streamed, Error> {
    let (agent, fallback) = (&api.agent, &api.agent.shared().edge.http_fallback);
    let read = CachedRead::new(request, cache_control, &agent.view())?;
    let lookup = if read.has_view() && fallback.is_empty() { None } else { read.terms()? };
    let lookup = lookup
        .filter(|(key, terms)| terms.uses_store() && (!read.has_view() || fallback.contains(key)));
    let Some((key, terms)) = lookup else { return answer_anew(&read, api).await };
    let ask = || {
        let request = read.request().to_owned(&agent.view().context.node);
        ask_servers(request, key.clone(), Arc::clone(api))
    };
    let mut response = match Box::pin(fallback.answer(&key, || terms, ask)).await {
        Served::Earlier(earlier, _) => CachedRead::hit(earlier),
        Served::New(mut new) => {
            CachedRead::mark_miss(&mut new.response);
            if new.rest.is_some() {
                return Ok(new);
            }
            new.response
        }
    };
    if let Some(rows) = read.own_rows(&response) {
        let len = response.body.len();
        let _copy = match len {
            ..=CONNECTION_LEN => None,
            _ => Some(agent.budget().reserve(Claim::answer(Rank::of("", len), len)).await?),
        };
        response.body = rows.amended(&agent.own_health(rows.ids().collect()).await)?;
    }
    // A client may still read this body after the store has dropped it.
    agent.budget().hold(&mut response.body, None);
    Ok(response.into())
}

/// Answers a request that has no use for an earlier answer. Most of these get theirs from a view.
async fn answer_anew(read: &CachedRead<'_>, api: &Arc<Api>) -> Result<Streamed, Error> {
    let asked = api.agent.now();
    let mut new = dispatch::stream(&read.request(), api).await?;
    if !CachedRead::is_from_view(&new.response)
        && let Some((key, terms)) = read.terms()?
    {
        if terms.uses_store() {
            let verdict = Verdict::of_http(&key, &new.response, new.rest.is_none());
            api.agent.shared().edge.http_fallback.record(&key, asked, verdict, &new.response);
        }
        CachedRead::mark_miss(&mut new.response);
    }
    Ok(new)
}

async fn ask_servers(request: OwnedRequest, key: Key, api: Arc<Api>) -> (Verdict, Streamed) {
    let new = dispatch::collect(&request.as_request(), &api).await;
    let new = new.unwrap_or_else(|it| Response::from(it).into());
    (Verdict::of_http(&key, &new.response, new.rest.is_none()), new)
}
