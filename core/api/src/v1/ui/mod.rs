//! `/ui/DATACENTER/*`: the web interface. The crate `tribune-ui` has the HTML of the pages, and this
//! module selects what they show.
//!
//! A page is a query like any other. Blocking queries therefore keep it up to date, and requests for
//! other datacenters are forwarded to them. Forms send a `POST` to the URL of their page, which becomes a
//! command (`form.rs`) or requests of the API (`submission.rs`).
//!
//! Callers with equal permissions share a page. `visible.rs` hides what the `Reader` does not know, and
//! `session.rs` adds what depends on the user.

mod acl;
mod cluster;
mod condition;
mod consumers;
mod datacenters;
mod failure;
mod flags;
mod folder;
mod form;
mod frame;
mod history;
mod instance;
mod instances;
mod keys;
mod leader;
mod locks;
mod node;
mod nodes;
mod question;
mod rollouts;
mod search;
mod service;
mod services;
mod session;
mod sign_on;
mod status;
mod submission;
mod versions;
mod visible;

use std::borrow::Cow;

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use tribune_acl::Needs;
use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_state::{Topic, catalog};
use tribune_ui::asset::Asset;
use tribune_ui::{Action, Done, Health, Links, List, Order, Section, key_path};

use self::acl::AclPage;
pub(crate) use self::consumers::{ConsumersPage, same_consumers};
pub(crate) use self::failure::instead_of_status;
pub use self::failure::{explain, is_local, without_datacenter, without_leader};
use self::flags::FlagsPage;
pub use self::form::Form;
pub(crate) use self::frame::{instance_health, reason};
pub(crate) use self::history::last_change;
use self::instance::InstancePage;
use self::keys::KeysPage;
pub use self::leader::{LeaderPage, LeaderView};
use self::question::Subject;
pub(crate) use self::service::host;
pub use self::session::Session;
use self::sign_on::SIGN_ON;
pub use self::sign_on::SignOn;
pub use self::submission::{Submission, Task};
use crate::ask::Ask;
use crate::endpoint::{Endpoint, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan};
use crate::v1::login::oidc;
use crate::wire::error::Error;
use crate::wire::http::Method::{Get, Post};
use crate::wire::http::{Content, Response};
pub use tribune_ui::page::RaftLog;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/ui/", get).with_properties_from(session::properties),
    Post.at("/ui/", form::post).with_properties_from(session::properties),
];

pub(crate) const SIGN_ON_METHODS: Endpoint =
    Get.at(sign_on::METHODS, |ask| read(ask, 0, Page::SignOnMethods));

pub(crate) const STATUS: Endpoint = Get
    .at("/v1/operator/status", |ask| {
        Ok(ask
            .other_datacenter("")
            .unwrap_or_else(|| leader::plan(ask, 0, leader::Page::StatusAsJson)))
    })
    // Its work grows with the failing instances, and any token may ask.
    .with(Properties::DEFAULT);

/// A query for a page.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query {
    place: Place,
    page: Page,
}

impl Query {
    /// The index of the change whose old value the page has in a form.
    pub(crate) const fn change_to_undo(&mut self) -> Option<&mut Option<Index>> {
        if let Page::Keys(page) = &mut self.page { Some(&mut page.changed) } else { None }
    }
}

/// The parameters of a page's frame.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
struct Place {
    /// The number of slashes in the path below `/ui/`, which relative links depend on.
    depth: usize,
    /// Whether any server may answer, because there is no leader.
    is_unconfirmed: bool,
    /// The result of the form that the user has just sent.
    done: Option<Done>,
}

impl Place {
    fn new(ask: &Ask<'_>, depth: usize) -> Self {
        Self {
            depth,
            is_unconfirmed: ask.has("stale"),
            done: ask.filled("done").and_then(Done::parse),
        }
    }
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Page {
    Services(List),
    Service(String, List),
    Instance(InstancePage),
    Nodes(List),
    Node(String),
    Keys(KeysPage),
    Flags(FlagsPage),
    Acl(AclPage),
    /// The datacenters, and the one whose page could not be shown.
    Datacenters(Option<String>),
    Question(Subject, Action),
    Search(String),
    /// An asset whose URL has the hash of another release.
    Asset(String),
    /// The auth methods for the page of the sign-in, in JSON.
    SignOnMethods,
}

impl Query {
    /// Sets the time for the flags of a page that tries a context.
    pub(crate) const fn set_time(&mut self, now: WallTime) {
        if let Page::Flags(FlagsPage { trial: Some((_, time)), .. }) = &mut self.page {
            *time = now;
        }
    }
}

impl Evaluate for Query {
    /// The numbers in the navigation depend on the whole catalog, but pages about one object do not wait for
    /// it: otherwise each change would cost one rendering for every open page. The script limits its wait
    /// instead.
    fn topic(&self) -> Topic {
        match &self.page {
            Page::Services(_)
            | Page::Nodes(_)
            | Page::Search(_)
            | Page::Datacenters(_)
            | Page::Question(..)
            | Page::Asset(_) => catalog::Topic::All.into(),
            Page::Service(name, _) => catalog::Topic::health(name).into(),
            Page::Instance(page) => catalog::Topic::health(&page.service).into(),
            Page::Node(name) => catalog::Topic::node_checks(name).into(),
            Page::Keys(page) => page.topic(),
            Page::Flags(page) => page.topic(),
            Page::Acl(_) | Page::SignOnMethods => tribune_state::acl::Topic.into(),
        }
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        if let Page::Keys(page) = &self.page {
            page.needs(context, needs);
        } else if let Page::Flags(page) = &self.page {
            page.needs(context, needs);
        } else if let Page::Acl(page) = &self.page {
            page.needs(needs);
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let (status, html) = match &self.page {
            Page::Services(list) => (200, services::render(self.place, list, cx)),
            Page::Service(name, list) => service::render(self.place, name, list, cx),
            Page::Instance(page) => page.render(self.place, cx),
            Page::Nodes(list) => (200, nodes::render(self.place, list, cx)),
            Page::Node(name) => node::render(self.place, name, cx),
            Page::Keys(page) => return page.answer(self.place, cx),
            Page::Flags(page) => (200, page.render(self.place, cx)),
            Page::Acl(page) => page.render(self.place, cx),
            Page::Datacenters(name) => datacenters::render(self.place, name.as_deref(), cx),
            Page::Question(subject, action) => (200, subject.render(self.place, *action, cx)),
            Page::Search(text) => (200, search::render(self.place, text, cx)),
            Page::SignOnMethods => return Ok(sign_on::methods(cx)),
            Page::Asset(name) => {
                let (asset, _) = Asset::find(name).ok_or(Error::UnknownPath)?;
                return Ok(Answer::new(content(asset), asset.content.into()));
            }
        };
        Ok(Answer::new(Content::Html, html.into()).with_status(status))
    }

    fn is_cacheable(&self) -> bool {
        !matches!(&self.page, Page::Keys(page) if page.is_personal())
            && !matches!(&self.page, Page::Flags(page) if page.trial.is_some())
            && !matches!(&self.page, Page::Acl(page) if page.is_personal())
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

/// The path of a page.
struct Path<'a> {
    datacenter: Cow<'a, str>,
    /// The first segment below the datacenter.
    section: &'a str,
    /// The rest, still encoded.
    rest: &'a str,
    depth: usize,
}

impl<'a> Path<'a> {
    /// `None`: the path has no section.
    fn parse(path: &'a str) -> Option<Self> {
        let below = path.strip_prefix("/ui/")?;
        let (datacenter, rest) = below.split_once('/')?;
        let (section, rest) = rest.split_once('/').unwrap_or((rest, ""));
        let datacenter = percent_decode_str(datacenter).decode_utf8_lossy();
        let path = Self { datacenter, section, rest, depth: below.matches('/').count() };
        (!section.is_empty()).then_some(path)
    }

    /// The rest as a key.
    fn key(&self) -> Bytes {
        tribune_ui::key_in_path(self.rest).into()
    }

    /// The first segment of the rest, decoded. Links of the original have further segments for the tabs of a
    /// page.
    fn name(&self) -> String {
        let name = self.rest.split('/').next().unwrap_or_default();
        percent_decode_str(name).decode_utf8_lossy().into_owned()
    }
}

/// The path of the same page in another datacenter. A path that is no page stays as it is.
pub(crate) fn in_datacenter(path: &str, datacenter: &str) -> String {
    match Path::parse(path) {
        Some(Path { section, rest, .. }) => format!("/ui/{datacenter}/{section}/{rest}"),
        None => path.to_owned(),
    }
}

fn get(ask: &Ask<'_>) -> Result<Plan, Error> {
    let Some(path) = Path::parse(ask.request.path) else { return Ok(first_page(ask)) };
    if path.section == "assets"
        && let Some((asset, true)) = Asset::find(path.rest)
    {
        return Ok(Plan::Answer(unchanging(asset)));
    }
    if let Some(plan) = consumers::plan(ask, &path) {
        return Ok(plan);
    }
    if let Some(plan) = ask.other_datacenter(&path.datacenter) {
        return Ok(plan);
    }
    if let Some(link) = moved_page(&path) {
        return Ok(moved(&link));
    }
    let of_leader = |page| Ok(leader::plan(ask, path.depth, page));
    let page = match (path.section, path.rest) {
        ("services" | "nodes" | "locks", _) if ask.has("ask") => {
            let (subject, action) = Subject::parse(ask, path.section, path.name())?;
            Page::Question(subject, action)
        }
        ("services", "") => Page::Services(list(ask)?),
        ("services", _) if let Some(page) = InstancePage::parse(&path) => Page::Instance(page),
        ("services", _) => Page::Service(path.name(), list(ask)?),
        ("nodes", "") => Page::Nodes(list(ask)?),
        ("nodes", _) => Page::Node(path.name()),
        ("kv", rest) => match keys::get(ask, rest)? {
            Ok(page) => Page::Keys(page),
            Err(plan) => return Ok(plan),
        },
        ("flags", _) => Page::Flags(FlagsPage::get(ask, &path)?),
        ("acls", rest) => Page::Acl(AclPage::get(ask, rest)?),
        ("snapshot", "") => return crate::v1::snapshot::save(ask),
        ("cluster", "") if ask.has("ask") => {
            let actions = [Action::Transfer, Action::RemoveServer, Action::Autopilot];
            return of_leader(leader::Page::Question(question::action(ask, &actions)?));
        }
        ("status", "") => return of_leader(leader::Page::Status),
        ("cluster", "") => return of_leader(leader::Page::Cluster),
        ("locks", "") => return of_leader(leader::Page::Locks(list(ask)?)),
        ("datacenters", _) => Page::Datacenters(ask.filled("unreachable").map(ToOwned::to_owned)),
        ("search", "") => Page::Search(ask.param("q").unwrap_or_default().trim().to_lowercase()),
        ("assets", name) if Asset::find(name).is_some() => Page::Asset(name.to_owned()),
        _ => return Err(no_such_page()),
    };
    read(ask, path.depth, page)
}

fn no_such_page() -> Error {
    Error::not_found("The web interface has no page with this address")
}

fn html(status: u16, page: String) -> Response {
    Response { content: Content::Html, body: page.into(), ..Response::empty(status) }
}

/// Sends the browser to the result of a form.
fn see_other(link: String) -> Response {
    Response::empty(303).with_header("Location", link)
}

fn read(ask: &Ask<'_>, depth: usize, page: Page) -> Result<Plan, Error> {
    ask.read(Query { place: Place::new(ask, depth), page })
}

/// The link to the page with the content that the original has at `path`, if that is another page.
fn moved_page(path: &Path<'_>) -> Option<String> {
    let links = Links::new(path.depth, &path.datacenter);
    match (path.section, path.rest) {
        ("acls", "") => Some(links.section(Section::Access)),
        ("overview", _) => Some(links.section(Section::Cluster)),
        ("kv", _) if path.depth == 1 => Some(links.section(Section::Keys)),
        ("flags", _) if path.depth == 1 => Some(links.section(Section::Flags)),
        _ => None,
    }
}

/// Sends the browser to the status, if the path names no page.
fn first_page(ask: &Ask<'_>) -> Plan {
    let status = Section::Status.path();
    match ask.request.path.strip_prefix("/ui/").unwrap_or_default() {
        "" | "setting" | "settings" => {
            moved(&format!("{}/{status}", key_path(ask.context.datacenter.as_bytes(), true)))
        }
        path if path.ends_with('/') => moved(status),
        // A colon or a backslash would lead to another site.
        _ => moved(&format!("{}/{status}", key_path(&ask.rest, true))),
    }
}

/// Sends the browser to a path relative to that of the request, which a proxy may have changed.
fn moved(path: &str) -> Plan {
    Plan::Answer(Response::empty(302).with_header("Location", path.to_owned()))
}

const STATUS_DATA: &[&str] = &[
    "/v1/operator/status",
    "/v1/operator/diagnose",
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/health/service",
    "/v1/kv/",
];

/// The paths of the endpoints with the same data as the page or summary at `path`.
pub(crate) fn same_data(path: &str) -> Vec<String> {
    if path == SIGN_ON {
        return vec![oidc::AUTH_URL.to_owned(), oidc::CALLBACK.to_owned()];
    }
    let page = match path {
        "/v1/operator/status" => Some("status"),
        "/v1/session/locks" => Some("kv/"),
        _ => path.strip_prefix("/ui/").and_then(|it| it.split_once('/')).map(|it| it.1),
    };
    let Some(page) = page else { return Vec::new() };
    let (section, name) = page.split_once('/').unwrap_or((page, ""));
    let paths: &[&str] = match section {
        "services" => &["/v1/catalog/service", "/v1/health/service"],
        "nodes" => &["/v1/catalog/node", "/v1/health/node"],
        "kv" => &["/v1/kv", "/v1/history/versions"],
        "flags" => return vec![format!("/v1/kv/flags/{name}")],
        "acls" => return acl::same_data(name),
        "snapshot" => return vec![crate::v1::snapshot::PATH.to_owned()],
        "status" => STATUS_DATA,
        "locks" => &["/v1/session/list"],
        "cluster" => &["/v1/operator/autopilot/state"],
        "datacenters" => &["/v1/catalog/datacenters"],
        "search" => &["/v1/catalog/services", "/v1/catalog/nodes", "/v1/kv/"],
        _ => &[],
    };
    let is_list = name.is_empty() && ["services", "nodes"].contains(&section);
    let path = |it: &&str| match name {
        _ if is_list => format!("{it}s"),
        "" if section != "kv" => (*it).to_owned(),
        name => format!("{it}/{name}"),
    };
    paths.iter().map(path).collect()
}

/// The parameters of a list.
fn list(ask: &Ask<'_>) -> Result<List, Error> {
    let page = ask.filled("page").map_or(Ok(1), str::parse::<u32>);
    let page = page.map_err(|_| Error::bad("Invalid page"))?;
    Ok(List {
        filter: ask.param("filter").unwrap_or_default().trim().to_owned(),
        health: ask.filled("state").and_then(Health::parse),
        order: Order::parse(ask.param("sort").unwrap_or_default()),
        page: page.saturating_sub(1) as usize,
    })
}

/// The response with an asset of this release, whose URL changes with its content.
fn unchanging(asset: &'static Asset) -> Response {
    let body = asset.content.into();
    let response = Response { content: content(asset), body, ..Response::empty(200) };
    response.with_header("Cache-Control", "public, max-age=31536000, immutable".to_owned())
}

const fn content(asset: &Asset) -> Content {
    if asset.is_script { Content::Script } else { Content::Style }
}
