//! What a sync says about itself in the value of its lock.
//!
//! A sync is *waiting* if it cannot read its cluster, may not correct some instances, or is more than five seconds behind
//! with its writes. Otherwise it is *following*.

use std::collections::BTreeSet;

use hyper::Method;
use serde::{Deserialize, Serialize};
use tribune_api::v1::diagnosis::SYNC_MARK;
use tribune_base::json::items;
use tribune_base::time::Instant;
use tribune_client::ApiClient;
use tribune_kubernetes::Mirror;

use super::lock;
use crate::api::call;

/// The state of a running sync. It has no counts, so it changes rarely.
#[derive(Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Status {
    /// Why the sync does not follow Kubernetes. Empty: it does.
    pub obstacle: String,
    /// At most 200.
    pub problems: Vec<Problem>,
}

/// Why the catalog lacks something that a Service asks for.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// `NAMESPACE/NAME`
    pub service: String,
    /// The cause and the effect.
    pub text: String,
}

/// The node of a Kubernetes cluster.
#[derive(Debug)]
pub struct Report {
    /// Its name.
    pub node: String,
    /// The number of its instances, and of those that pass.
    pub counts: (usize, usize),
    /// `None`: no sync is running.
    pub status: Option<Status>,
}

impl Status {
    pub(super) fn starting() -> Self {
        Self { obstacle: "the first lists are not complete".to_owned(), problems: Vec::new() }
    }

    pub(super) fn of(mirror: &Mirror, has_hidden_rows: bool, now: Instant) -> Self {
        let obstacle = match mirror.source.error() {
            Some(error) => error,
            None if !mirror.source.is_complete() => return Self::starting(),
            None if has_hidden_rows => {
                "its token may not read some instances of the node, so they stay as they are"
            }
            None if mirror.is_blocked() => "the servers refuse to change some outdated instances",
            None if mirror.is_behind(now) => "Tribune takes the changes more slowly than they come",
            None => "",
        };
        let problems =
            mirror.problems().map(|(service, text)| Problem { service, text: text.to_owned() });
        Self { obstacle: obstacle.to_owned(), problems: problems.take(200).collect() }
    }

    pub(super) fn parse(value: &[u8]) -> Self {
        serde_json::from_slice(value).unwrap_or_else(|_| Self::starting())
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let state = match self.obstacle.as_str() {
            "" => "The Kubernetes sync is up to date.".to_owned(),
            obstacle => format!("The Kubernetes sync waits: {obstacle}"),
        };
        [state]
            .into_iter()
            .chain(self.problems.iter().map(|it| format!("{}: {}", it.service, it.text)))
    }
}

/// Describes all nodes that syncs have created.
pub async fn reports(api: &ApiClient) -> Result<Vec<Report>, String> {
    let nodes = call(
        api,
        &Method::GET,
        "/v1/catalog/nodes",
        &[("node-meta", "external-source:kubernetes")],
        "",
    )
    .await?;
    let marked = items(&nodes).iter().filter(|it| it["Meta"][SYNC_MARK].is_string());
    let mut reports = Vec::new();
    for node in marked.filter_map(|it| it["Node"].as_str()) {
        let checks = call(api, &Method::GET, &format!("/v1/health/node/{node}"), &[], "").await?;
        let checks = items(&checks).iter();
        let all: BTreeSet<_> = checks.clone().map(|it| it["ServiceID"].as_str()).collect();
        let failing: BTreeSet<_> = checks
            .filter(|it| it["Status"] != "passing")
            .map(|it| it["ServiceID"].as_str())
            .collect();
        let counts = (all.len(), all.len() - failing.len());
        let held = lock::read(api, node).await?.filter(|it| it.session.is_some());
        let status = held.map(|it| Status::parse(&it.value()));
        reports.push(Report { node: node.to_owned(), counts, status });
    }
    Ok(reports)
}
