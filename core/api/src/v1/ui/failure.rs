//! Pages about errors, and pages without a leader or a datacenter.

use tribune_acl::Permissions;
use tribune_ui::page::Failure;
use tribune_ui::{Datacenter, Frame, Links, Section, segment};

use super::form::Fields;
use super::session::{return_url, reword};
use super::{Path, see_other};
use crate::plan::Context;
use crate::wire::error::{Error, Outcome};
use crate::wire::http::{Content, Method, Request, Response};

/// The parameters with which to repeat a request for a page that failed. Then any server answers, so that
/// pages also work without a leader. `None`: do not repeat the request.
pub fn without_leader(request: &Request<'_>, response: &Response) -> Option<String> {
    let is_page = request.method == Method::Get && request.route().is_web_interface();
    if !is_page || response.outcome() != Outcome::Failed {
        return None;
    }
    let mut params: Vec<_> = request.query.split('&').filter(|it| !it.is_empty()).collect();
    if params.contains(&"stale") {
        return None;
    }
    // The page has to show at once that there is no leader.
    params.retain(|it| !it.starts_with("index=") && !it.starts_with("wait="));
    params.push("stale");
    Some(params.join("&"))
}

/// Whether a request is for a page of this agent's datacenter.
pub fn is_local(request: &Request<'_>, context: &Context) -> bool {
    Path::parse(request.path).is_some_and(|it| it.datacenter == context.datacenter)
}

/// The path and the parameters of a page of this datacenter that replaces the page of another one, which does
/// not answer. `None`: the response stays.
pub fn without_datacenter(
    request: &Request<'_>,
    context: &Context,
    response: &Response,
) -> Option<(String, String)> {
    let path = Path::parse(request.path).filter(|it| {
        response.outcome() == Outcome::Failed && it.datacenter != context.datacenter
    })?;
    // Links are relative, so both paths need the same depth.
    let rest = "/-".repeat(path.depth - 1);
    let own = format!("/ui/{}/datacenters{rest}", segment(&context.datacenter));
    Some((own, format!("unreachable={}", segment(&path.datacenter))))
}

/// The redirect to the services, if this is the path of the first page.
pub(crate) fn instead_of_status(path: &str) -> Option<Response> {
    let path = Path::parse(path).filter(|it| it.section == "status")?;
    Some(see_other(Links::new(path.depth, &path.datacenter).section(Section::Services)))
}

/// Replaces the text of an error by a page, if a browser has requested one.
pub fn explain(request: &Request<'_>, context: &Context, response: Response) -> Response {
    let is_error = 400 <= response.status && response.content == Content::Text;
    let Some(path) = Path::parse(request.path).filter(|_| is_error) else { return response };
    let own = &context.datacenter;
    let text = String::from_utf8_lossy(&response.body);
    let is_about_token = response.status == 403
        && [Error::PermissionDenied, Error::UnknownToken]
            .iter()
            .any(|it| text.contains(&it.to_string()));
    // Any other refused form may come from another site, which must not get a button that sends it again.
    let is_trusted = response.status != 403 || is_about_token;
    let body = String::from_utf8_lossy(if is_trusted { &request.body } else { &[] });
    let fields = Fields::parse(if request.method == Method::Post { &body } else { "" });
    let has_acl = is_about_token || context.acl.is_on();
    let html = tribune_ui::render(&Failure {
        frame: Frame {
            links: Links::new(path.depth, own),
            section: Section::Services,
            datacenter: own,
            datacenters: vec![Datacenter { name: own, distance: None, servers: Vec::new() }],
            server: if has_acl { "" } else { &context.node },
            critical_services: 0,
            critical_nodes: 0,
            mass_failures: Vec::new(),
            failing_open: Vec::new(),
            is_unconfirmed: false,
            last_change: None,
            failed_servers: Vec::new(),
            done: None,
            // They are not known here, so the navigation has all sections.
            permissions: &Permissions::ALL,
            has_acl,
        },
        status: response.status,
        fields: fields.pairs().collect(),
        text: reword(&text),
        sign_in: is_about_token.then(|| return_url(request)),
    });
    Response { content: Content::Html, body: html.into(), ..response }
}

#[test]
fn a_page_is_requested_again_without_a_leader() {
    let repeat = |method, path, query, status| {
        let request = Request::new(method, path, query, bytes::Bytes::new());
        without_leader(&request, &Response::text(status, "No cluster leader"))
    };
    let page = "/ui/dc1/services";
    assert_eq!(
        repeat(Method::Get, page, "filter=a&index=7", 500).as_deref(),
        Some("filter=a&stale")
    );
    assert_eq!(repeat(Method::Get, page, "stale", 500), None);
    assert_eq!(repeat(Method::Get, page, "", 404), None);
    assert_eq!(repeat(Method::Post, page, "", 500), None);
    assert_eq!(repeat(Method::Get, "/v1/kv/a", "", 500), None);
}
