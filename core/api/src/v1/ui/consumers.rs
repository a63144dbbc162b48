//! The consumers of a service or a folder. The pages of these include this one.

use tribune_ui::Section;
use tribune_ui::page::{Consumer, ConsumerList, Consumers as Page};

use super::frame::{document, frame};
use super::{Path, Place, html};
use crate::ask::Ask;
use crate::evaluate::QueryContext;
use crate::plan::Plan;
use crate::traffic::{self, ConsumerRow, Consumers, Question};
use crate::wire::http::{Request, Response};
use crate::wire::parameter::{decode, pairs};

/// A request for the page.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct ConsumersPage {
    place: Place,
    section: Section,
    /// The name of the service or the folder.
    name: String,
    /// Whether the user has only opened the page that includes this one.
    pub(crate) is_automatic: bool,
}

/// `None`: the request is for another page.
pub(super) fn plan(ask: &Ask<'_>, path: &Path<'_>) -> Option<Plan> {
    let is_automatic = ask.param(PARAMETER)? == "auto";
    let (section, name, question): (_, _, fn(_) -> _) = match path.section {
        "services" if !path.rest.is_empty() => (Section::Services, path.name(), Question::Service),
        "kv" => (Section::Keys, String::from_utf8_lossy(&path.key()).into_owned(), Question::Keys),
        _ => return None,
    };
    let question = question(name.clone());
    let page = ConsumersPage { place: Place::new(ask, path.depth), section, name, is_automatic };
    Some(traffic::plan_page(ask, &path.datacenter, question, page))
}

/// The path of the endpoint with the same data, if the request is for this page.
pub(crate) fn same_consumers(request: &Request<'_>) -> Option<String> {
    let path = Path::parse(request.path)?;
    pairs(request.query).find(|it| decode(it.0) == PARAMETER)?;
    let kind = if path.section == "kv" { "kv" } else { "service" };
    Some(format!("/v1/operator/consumers/{kind}/{}", String::from_utf8_lossy(&path.key())))
}

const PARAMETER: &str = "consumers";

impl ConsumersPage {
    /// `None`: the agents were not asked.
    pub(crate) fn response(&self, found: Option<&Consumers>, cx: &QueryContext<'_>) -> Response {
        let list = found.map(|it| ConsumerList {
            rows: it.consumers.iter().map(row).collect(),
            summary: it.summary(),
            is_incomplete: it.is_incomplete(),
        });
        let page = Page { frame: frame(self.place, self.section, cx), name: &self.name, list };
        html(200, document(&page, cx))
    }
}

fn row(it: &ConsumerRow) -> Consumer {
    Consumer {
        caller: it.caller(),
        program: it.identity.program.clone(),
        by: it.identity.by(),
        nodes: it.nodes_text(),
        reads: it.reads_text(),
        rate: it.rate_text(),
        last: it.last_text(),
    }
}
