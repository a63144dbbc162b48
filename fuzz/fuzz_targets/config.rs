//! The settings of an agent. Any text gives a configuration or its problems. The text is also tried as an address
//! template.
#![cfg_attr(fuzzing, no_main)]

use serde_json::json;
use tribune_agent::config::{Host, InterfaceAddress, Sources};
use tribune_base::hcl::{Nesting, Outline};
use tribune_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    Outline::new(text).replaced(|_| Nesting::Group);
    let mut sources = Sources::new(None);
    sources.dev();
    if text.starts_with("{{") {
        sources.flags(&json!({ "client_addr": text }));
    } else {
        sources.fragment(text);
    }
    if !sources.keys().iter().any(|it| OUTSIDE.contains(&it.path)) {
        _ = sources.build(&host()).map_err(|it| it.to_string());
    }
});

/// To check these settings, an agent resolves names or looks at files.
const OUTSIDE: [&str; 3] = ["recursors", "data_dir", "log_file"];

fn host() -> Host {
    let all = [("lo", "127.0.0.1", 8), ("eth0", "10.0.0.2", 24), ("eth1", "2001:db8::2", 64)];
    let addresses = all.map(|(name, ip, bits)| InterfaceAddress {
        name: name.into(),
        ip: ip.parse().unwrap(),
        bits,
        flags: vec!["up".into()],
        is_default: name == "eth0",
    });
    Host { name: "n1".into(), addresses: addresses.into(), ..Host::default() }
}
