//! The services behind a gateway, as its configuration entry lists them.

use serde_json::{Value, json};
use tribune_state::Reader;
use tribune_state::mesh::{INGRESS_GATEWAY, TERMINATING_GATEWAY, WILDCARD};

use crate::config::{document, links};

/// The answer to `/v1/catalog/gateway-services/<gateway>`.
pub(super) fn services(gateway: &str, rows: Reader<'_>) -> Vec<Value> {
    let mut found = Vec::new();
    for entry in [INGRESS_GATEWAY, TERMINATING_GATEWAY]
        .iter()
        .filter_map(|it| rows.config_entry(it, gateway))
    {
        let is_unlisted =
            |name: &&str| !entry.services.iter().any(|it| it.eq_ignore_ascii_case(name));
        for (listener, link) in links(&document(entry)) {
            let name = link["Name"].as_str().unwrap_or_default();
            let names = if name == WILDCARD {
                rows.services()
                    .1
                    .into_keys()
                    .filter(is_unlisted)
                    .filter(|it| rows.matches_wildcard(it))
                    .collect()
            } else {
                vec![name]
            };
            for service in names {
                let fields = [
                    ("Gateway", &json!({ "Name": entry.name })),
                    ("Service", &json!({ "Name": service })),
                    ("GatewayKind", &json!(entry.kind)),
                    ("Port", &listener["Port"]),
                    ("Protocol", &listener["Protocol"]),
                    ("FromWildcard", &json!((name == WILDCARD).then_some(true))),
                ];
                let own =
                    ["Hosts", "CAFile", "CertFile", "KeyFile", "SNI"].map(|it| (it, &link[it]));
                let fields = fields.into_iter().chain(own).filter(|it| !it.1.is_null());
                found.push(fields.map(|(name, it)| (name, it.clone())).collect::<Value>());
            }
        }
    }
    found.sort_by(|a, b| a["Service"]["Name"].as_str().cmp(&b["Service"]["Name"].as_str()));
    found
}
