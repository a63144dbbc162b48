//! The targets as modules. Each has a test that replays its corpus.

#[path = "../fuzz_targets"]
mod corpus {
    mod acl_decide;
    mod acl_rule;
    mod acl_visibility;
    mod backup;
    mod cluster;
    mod command;
    mod command_line;
    mod config;
    mod container;
    mod definition;
    mod delivery;
    mod dns;
    mod envelope;
    mod filter;
    mod flag;
    mod gossip;
    mod hcl;
    mod http_framing;
    mod http_request;
    mod import;
    mod join_token;
    mod json;
    mod jwt;
    mod kubernetes;
    mod message;
    mod query_template;
    mod raft;
    mod raft_message;
    mod rpc_frame;
    mod sign_on;
    mod snapshot_restore;
    mod tls_first_bytes;
    mod txn;
    mod wal_recover;
    mod web_form;
    mod words;
    mod xds;
}

#[test]
fn each_target_is_replayed_and_described() {
    for file in std::fs::read_dir("fuzz_targets").unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap().replace(".rs", "");
        assert!(include_str!("targets.rs").contains(&format!("mod {name};")), "{name}");
        assert!(include_str!("../README.md").contains(&format!("| `{name}` |")), "{name}");
    }
}
