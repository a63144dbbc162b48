//! `provider=k8s`: the pods that match selectors.

use hyper::Method;
use serde_json::Value;
use tribune_base::json::items;
use tribune_base::text::parse_bool;
use tribune_io::address::with_port;

use super::{PAGES_MAX, Provider};
use crate::kubernetes::Kubernetes;

pub(super) const KEYS: [&str; 5] =
    ["namespace", "label_selector", "field_selector", "host_network", "kubeconfig"];

pub(super) fn check(provider: &Provider) -> Result<(), String> {
    let is_name = |it: &str| it.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    if provider.get("host_network").is_some_and(|it| parse_bool(it).is_none()) {
        return Err("host_network must be true or false".to_owned());
    }
    provider
        .get("namespace")
        .is_none_or(is_name)
        .then_some(())
        .ok_or_else(|| "namespace is no valid name".into())
}

pub(super) async fn addresses(provider: &Provider) -> Result<Vec<String>, String> {
    let kubernetes = Kubernetes::new(provider.get("kubeconfig").map(crate::expand_home));
    let server = kubernetes.server().await?;
    let namespace = provider.get("namespace").unwrap_or("default");
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let is_of_host = provider.get("host_network").and_then(parse_bool) == Some(true);
    let (mut found, mut next) = (Vec::new(), String::new());
    let mut problem = format!("no running pod in the namespace {namespace} matches");
    for _ in 0..PAGES_MAX {
        let [labels, fields] =
            ["label_selector", "field_selector"].map(|it| provider.get(it).unwrap_or_default());
        let mut query = vec![
            ("labelSelector", labels),
            ("fieldSelector", fields),
            ("limit", "100"),
            ("continue", &next),
        ];
        query.retain(|it| !it.1.is_empty());
        let page = server.call(&Method::GET, &path, &query, None).await?;
        for pod in items(&page["items"]) {
            match address(pod, is_of_host) {
                Ok(address) => found.extend(address),
                Err(error) => problem = error,
            }
        }
        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
        if next.is_empty() {
            break;
        }
    }
    if found.is_empty() { Err(problem) } else { Ok(found) }
}

/// A pod need not be ready: a server becomes ready only after it has joined.
fn address(pod: &Value, is_of_host: bool) -> Result<Option<String>, String> {
    let ip = pod["status"][if is_of_host { "hostIP" } else { "podIP" }].as_str();
    let Some(ip) = ip.filter(|_| pod["status"]["phase"] == "Running") else { return Ok(None) };
    let Some(name) = pod["metadata"]["annotations"][PORT].as_str() else {
        return Ok(Some(ip.to_owned()));
    };
    let mut ports = items(&pod["spec"]["containers"]).iter().flat_map(|it| items(&it["ports"]));
    let named = ports.find(|it| it["name"] == name).and_then(|it| {
        let of_host = it["hostPort"].as_u64().filter(|_| is_of_host);
        u16::try_from(of_host.or_else(|| it["containerPort"].as_u64())?).ok()
    });
    let invalid = || {
        format!("{PORT} of the pod {} is no number, and none of its ports", pod["metadata"]["name"])
    };
    Ok(Some(with_port(ip, named.or_else(|| name.parse().ok()).ok_or_else(invalid)?)))
}

const PORT: &str = "consul.hashicorp.com/auto-join-port";

#[test]
fn the_annotation_names_a_port_of_the_pod_or_of_its_host() {
    let of = |phase, port: Option<&str>, is_of_host| {
        let pod = serde_json::json!({
            "metadata": { "annotations": { PORT: port } },
            "spec": { "containers": [{}, { "ports": [{ "name": "lan", "containerPort": 1, "hostPort": 2 }] }] },
            "status": { "phase": phase, "podIP": "fd00::1", "hostIP": "10.0.0.1" },
        });
        address(&pod, is_of_host).map(Option::unwrap_or_default).ok()
    };
    assert_eq!(of("Running", None, false).unwrap(), "fd00::1");
    assert_eq!(of("Running", Some("lan"), false).unwrap(), "[fd00::1]:1");
    assert_eq!(of("Running", Some("lan"), true).unwrap(), "10.0.0.1:2");
    assert_eq!(of("Running", Some("3"), true).unwrap(), "10.0.0.1:3");
    assert_eq!(of("Running", Some("wan"), true), None);
    assert_eq!(of("Failed", None, false).unwrap(), "");
}
