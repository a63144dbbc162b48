//! The services behind a gateway, as its configuration entry lists them.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use serde_json::{Value, json};
use tribune_state::Reader;
use tribune_state::mesh::{ConfigEntry, INGRESS_GATEWAY, TERMINATING_GATEWAY, WILDCARD};

use crate::limits::{Exceeded, Limit};
use crate::sort;
use crate::v1::config::{document, links};
use crate::wire::json::{Json, List};

/// The answer to `/v1/catalog/gateway-services/<gateway>`. Each wildcard repeats all services.
pub(super) fn services(gateway: &str, rows: Reader<'_>, limit: Limit) -> Result<Json, Exceeded> {
    let entries = [INGRESS_GATEWAY, TERMINATING_GATEWAY].map(|it| rows.config_entry(it, gateway));
    let entries: Vec<_> = entries.into_iter().flatten().map(|it| (it, document(it))).collect();
    let mut found = Vec::new();
    for (entry, document) in &entries {
        let unlisted = LazyCell::new(|| unlisted(entry, rows));
        for (listener, link) in links(document) {
            let name = link["Name"].as_str().unwrap_or_default();
            let names = if name == WILDCARD { &unlisted[..] } else { &[name][..] };
            limit.check("The answer", (found.len() + names.len()) * ROW_LEN_MIN)?;
            found.extend(names.iter().map(|service| (*service, *entry, listener, link)));
        }
    }
    sort::by_key(&mut found, |it| it.0);
    let found =
        found.iter().map(|(service, entry, listener, link)| row(service, entry, listener, link));
    Json::limited(&List(found), limit)
}

/// The services that a wildcard in the entry stands for.
fn unlisted<'a>(entry: &ConfigEntry, rows: Reader<'a>) -> Vec<&'a str> {
    let listed: BTreeSet<_> = entry.services.iter().map(|it| it.to_ascii_lowercase()).collect();
    let names =
        rows.services().1.into_keys().filter(|it| !listed.contains(&it.to_ascii_lowercase()));
    names.filter(|it| rows.matches_wildcard(it)).collect()
}

fn row(service: &str, entry: &ConfigEntry, listener: &Value, link: &Value) -> Value {
    let fields = [
        ("Gateway", &json!({ "Name": entry.name })),
        ("Service", &json!({ "Name": service })),
        ("GatewayKind", &json!(entry.kind)),
        ("Port", &listener["Port"]),
        ("Protocol", &listener["Protocol"]),
        ("FromWildcard", &json!((link["Name"] == WILDCARD).then_some(true))),
    ];
    let own = ["Hosts", "CAFile", "CertFile", "KeyFile", "SNI"].map(|it| (it, &link[it]));
    let fields = fields.into_iter().chain(own).filter(|it| !it.1.is_null());
    fields.map(|(name, it)| (name, it.clone())).collect()
}

/// No row has shorter JSON.
const ROW_LEN_MIN: usize = 75;
