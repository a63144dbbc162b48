//! The templates in `tests/templates.txt`, and the keys and services that they read.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::agent::root;

/// The file with the templates and their outputs.
pub fn path() -> PathBuf {
    root().join("tests/templates.txt")
}

/// Returns the introduction of the file, and the name and the text of each template.
pub fn read() -> (String, Vec<(String, String)>) {
    let text = fs::read_to_string(path()).expect("the file is in the repository");
    let mut sections = text.split("=== ");
    let introduction = sections.next().unwrap_or_default().to_owned();
    let template = |section: &str| {
        let (name, rest) = section.split_once('\n').expect("a template follows its name");
        (name.to_owned(), rest.split(OUTPUT).next().unwrap_or_default().to_owned())
    };
    (introduction, sections.map(template).collect())
}

/// Returns the text of the file, with the outputs that `output` gives for the names.
pub fn with_outputs(output: impl Fn(&str) -> String) -> String {
    let (introduction, templates) = read();
    let section =
        |(name, text): &(String, String)| format!("=== {name}\n{text}{OUTPUT}{}", output(name));
    introduction + &templates.iter().map(section).collect::<String>()
}

const OUTPUT: &str = "--- output\n";

/// The content of the file in the variable `SHOP_FILE`. `SHOP_COLOUR` is `blue`.
pub const FILE: &str = "a file\nof two lines";

/// Writes the data. `put` gets a path and a body.
pub fn prepare(put: impl Fn(&str, &str)) {
    let settings = r#"{"name":"<a&b>","port":8080,"ratio":0.25,"big":12345678,"huge":1e21,"tiny":1e-7,
        "on":true,"none":null,"hosts":["a",2],"nested":{"deep":"é<","empty":{}},"odd key":1}"#;
    let keys = [
        ("shop/", ""),
        ("shop/name", "Corner shop"),
        ("shop/empty", ""),
        ("shop/pointer", "shop/db/port"),
        ("shop/text", "one\n\n two\n"),
        ("shop/settings?flags=7", settings),
        ("shop/db/host", "db.example"),
        ("shop/db/port", "5432"),
        ("shopping", "beside"),
        ("tenants/top", "1"),
        ("tenants/a/", ""),
        ("tenants/a/plan", "free"),
        ("tenants/b/plan", "paid"),
        ("tenants/b/limits/users", "50"),
    ];
    keys.iter().for_each(|(key, value)| put(&format!("/v1/kv/{key}"), value));
    put("/v1/txn", r#"[{"KV":{"Verb":"set","Key":"binary","Value":"/wD0j76Aw6k="}}]"#);

    let wan = json!({ "wan": { "Address": "192.0.2.9", "Port": 443 } });
    let services = json!([
        ["beta", "web-1", "", { "Tags": ["v1.2", "blue"], "Meta": { "zone": "eu west", "shard": "7" } }],
        ["alpha", "web-3", "passing", { "Tags": ["green"], "Address": "10.1.0.3", "TaggedAddresses": wan }],
        ["alpha", "web-2", "passing", { "Tags": ["blue"], "Weights": { "Passing": 5, "Warning": 2 } }],
        ["alpha", "web-4", "warning", { "Meta": { "zone": "us" } }],
        ["beta", "web-5", "critical", { "Tags": ["v1.2"] }],
        ["beta", "web-6", "critical", {}],
        ["alpha", "db-1", "", { "Tags": ["main"] }],
    ]);
    for (row, port) in services.as_array().into_iter().flatten().zip(8001..) {
        put("/v1/catalog/register", &registration(row, port).to_string());
    }
}

/// A row has the node, the id, the status of a check, and further fields of the service.
fn registration(row: &Value, port: u16) -> Value {
    let mut all = if row[0] == "alpha" {
        json!({ "ID": "00000000-0000-4000-8000-00000000000a", "Address": "10.0.0.1",
            "NodeMeta": { "rack": "r1" }, "TaggedAddresses": { "wan": "192.0.2.1" } })
    } else {
        json!({ "Address": "10.0.0.2", "NodeMeta": { "rack": "r2" } })
    };
    let id = row[1].as_str().unwrap_or_default();
    (all["Node"], all["Service"]) = (row[0].clone(), row[3].clone());
    let service = &mut all["Service"];
    (service["ID"], service["Port"]) = (id.into(), port.into());
    service["Service"] = id.split('-').next().into();
    if row[2] != "" {
        let kind = if id == "web-6" { "_service_maintenance" } else { "check" };
        all["Check"] = json!({ "CheckID": format!("{kind}:{id}"), "Name": "probe", "Status": row[2],
            "Output": "seen", "ServiceID": id });
    }
    all
}
