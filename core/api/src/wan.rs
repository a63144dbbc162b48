//! Addresses for clients in other datacenters: `translate_wan_addrs`.
//!
//! With this setting, an agent marks the requests that it forwards to another datacenter with the
//! parameter [`PARAMETER`]. The answer then shows the addresses tagged `wan` instead of those for
//! the own datacenter.

use tribune_state::{HealthInstance, Instance, Node, NodeServices, Service};

use crate::plan::Context;
use crate::wire::http::{OwnedRequest, Request};
use crate::wire::json::{Json, Render};

/// Marks a request for the addresses of other datacenters. Its value is the client's own one, or empty in earlier releases.
pub(crate) const PARAMETER: &str = "translate-wan-addrs";

/// The request of a client for another agent, with the mark if this agent translates addresses.
pub(crate) fn marked(request: &Request<'_>, context: &Context) -> OwnedRequest {
    let mut request = request.to_owned(&context.node);
    if context.translate_wan_addrs {
        let separator = if request.query.is_empty() { "" } else { "&" };
        request.query = format!("{}{separator}{PARAMETER}={}", request.query, context.datacenter);
    }
    request
}

/// A row, or several, that can be shown to clients in other datacenters.
pub(crate) trait Translate: Render {
    /// Appends the row with the addresses for other datacenters. This copies the row, which only
    /// requests from there pay for.
    fn render_wan(&self, json: &mut Json);
}

/// The document that consists of `value`, with the addresses for other datacenters if `wan`.
pub(crate) fn render(value: &impl Translate, wan: bool) -> Json {
    Json::of(&Translated { row: value, wan })
}

/// A row for clients of this datacenter or, if `wan`, of another one.
pub(crate) struct Translated<T> {
    pub(crate) row: T,
    pub(crate) wan: bool,
}

impl<T: Translate> Render for Translated<T> {
    fn render(&self, json: &mut Json) {
        if self.wan { self.row.render_wan(json) } else { self.row.render(json) }
    }
}

impl<T: Translate> Translate for Vec<T> {
    fn render_wan(&self, json: &mut Json) {
        self.iter().map(|row| Translated { row, wan: true }).collect::<Vec<_>>().render(json);
    }
}

impl<T: Translate> Translate for &T {
    fn render_wan(&self, json: &mut Json) {
        (**self).render_wan(json);
    }
}

impl Translate for Node {
    fn render_wan(&self, json: &mut Json) {
        node(self).render(json);
    }
}

impl Translate for Service {
    fn render_wan(&self, json: &mut Json) {
        service(self).render(json);
    }
}

impl Translate for Instance<'_> {
    fn render_wan(&self, json: &mut Json) {
        let (node, service) = (&node(self.node), &service(self.service));
        Instance { node, service }.render(json);
    }
}

impl Translate for HealthInstance<'_> {
    fn render_wan(&self, json: &mut Json) {
        let (node, service) = (&node(self.node), &service(self.service));
        HealthInstance { node, service, checks: self.checks.clone() }.render(json);
    }
}

impl Translate for NodeServices<'_> {
    fn render_wan(&self, json: &mut Json) {
        with_node_services(self, |it| it.render(json));
    }
}

/// Calls `render` with the rows for other datacenters.
pub(crate) fn with_node_services(it: &NodeServices<'_>, render: impl FnOnce(NodeServices<'_>)) {
    let services: Vec<_> = it.services.iter().map(|it| service(it)).collect();
    render(NodeServices { node: &node(it.node), services: services.iter().collect() });
}

/// The node with its `wan` address, if it has one.
fn node(node: &Node) -> Node {
    let mut node = node.clone();
    let wan = node.tagged_addresses.as_ref().and_then(|it| it.get("wan"));
    if let Some(address) = wan.filter(|it| !it.is_empty()) {
        node.address = address.clone();
    }
    node
}

/// The service with its `wan` address and port, as far as it has them.
fn service(service: &Service) -> Service {
    let mut service = service.clone();
    if let Some(wan) = service.tagged_addresses.as_ref().and_then(|it| it.get("wan")) {
        if !wan.address.is_empty() {
            service.address = wan.address.clone();
        }
        if wan.port != 0 {
            service.port = wan.port;
        }
    }
    service
}

#[test]
fn rows_for_other_datacenters_show_the_addresses_tagged_wan() {
    use tribune_state::ServiceAddress;

    let at = |address: &str, port| ServiceAddress { address: address.into(), port };
    let wan_service = |tagged| {
        let tagged_addresses = Some([("wan".to_owned(), tagged)].into());
        let here = Service { address: "10.0.0.1".into(), port: 80, ..Service::default() };
        let it = service(&Service { tagged_addresses, ..here });
        (it.address, it.port)
    };
    assert_eq!(wan_service(at("198.51.100.1", 8080)), ("198.51.100.1".to_owned(), 8080));
    assert_eq!(wan_service(at("", 8080)), ("10.0.0.1".to_owned(), 8080));
    assert_eq!(wan_service(at("198.51.100.1", 0)), ("198.51.100.1".to_owned(), 80));

    let tagged_addresses = Some([("wan".to_owned(), "198.51.100.2".to_owned())].into());
    let row = Node { address: "10.0.0.2".into(), tagged_addresses, ..Node::default() };
    let shown = |wan| String::from_utf8(render(&vec![&row], wan).into_bytes()).unwrap();
    assert!(shown(true).contains(r#""Address":"198.51.100.2""#));
    assert!(shown(false).contains(r#""Address":"10.0.0.2""#));
}
