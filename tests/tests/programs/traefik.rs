//! Traefik takes its routes from the catalog.

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::web::Web;

use crate::sandbox;
use crate::site::Site;

#[test]
#[ignore = "needs Traefik: use tests/run-programs"]
fn requests_reach_an_instance_until_it_is_removed() {
    sandbox::run("traefik::requests_reach_an_instance_until_it_is_removed", |site| {
        site.write("traefik.toml", &configuration(site, &site.client));
        let _traefik = site.spawn("traefik --configFile=traefik.toml");
        let answers = |status, text: &str| {
            let response = Agent::call_at(ADDRESS.parse().unwrap(), "GET", "/shop", b"");
            response.is_ok_and(|it| it.status == status && it.text().trim() == text)
        };
        eventually("Traefik has no route", || answers(404, "404 page not found"));

        let web = Web::start();
        let service = json!({
            "Name": "shop",
            "Address": web.addr.ip(),
            "Port": web.addr.port(),
            "Tags": ["traefik.enable=true", "traefik.http.routers.shop.rule=Path(`/shop`)"],
            "Check": { "HTTP": format!("http://{}/", web.addr), "Interval": "1s" },
        });
        site.call("PUT", "/v1/agent/service/register", &service.to_string());
        eventually("the instance answers", || answers(200, "ok"));

        site.call("PUT", "/v1/agent/service/deregister/shop", "");
        eventually("the route is gone", || answers(404, "404 page not found"));
    });
}

#[test]
#[ignore = "needs Traefik: use tests/run-programs"]
fn the_routes_follow_500_services_over_https() {
    sandbox::run("traefik::the_routes_follow_500_services_over_https", |site| {
        let agent = site.join_with_https("c2");
        site.write("traefik.toml", &configuration(site, &agent));
        let (_traefik, web) = (site.spawn("traefik --configFile=traefik.toml"), Web::start());
        for version in ["v1", "v2"] {
            for n in 0..500 {
                let rule = format!("traefik.http.routers.s{n}.rule=Path(`/{version}/{n}`)");
                let service = json!({
                    "Name": format!("s{n}"),
                    "Address": web.addr.ip(),
                    "Port": web.addr.port(),
                    "Tags": ["traefik.enable=true", rule],
                });
                site.call("PUT", "/v1/agent/service/register", &service.to_string());
            }
            for path in (0..500).map(|n| format!("/{version}/{n}")) {
                let get = || Agent::call_at(ADDRESS.parse().unwrap(), "GET", &path, b"");
                eventually(&path, || get().is_ok_and(|it| it.status == 200));
            }
        }
    });
}

/// With `watch`, Traefik does not poll, so only blocking queries tell it of a change.
fn configuration(site: &Site, agent: &Agent) -> String {
    let (token, ca) = (site.founder.new_token(RULES), agent.data().join("tls/ca.pem"));
    let endpoint = match agent.https_url().map(|it| it.replace("https://", "")) {
        Some(it) => format!(r#"address = "{it}", scheme = "https", tls.ca = {ca:?}"#),
        None => format!(r#"address = "{}""#, agent.http),
    };
    format!(
        r#"
global = {{ checkNewVersion = false, sendAnonymousUsage = false }}
entryPoints.web.address = "{ADDRESS}"

[providers.consulCatalog]
endpoint = {{ {endpoint}, token = "{token}" }}
exposedByDefault = false
watch = true
refreshInterval = "1h"
"#
    )
}

const ADDRESS: &str = "127.0.0.1:8000";

const RULES: &str = r#"
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
"#;
