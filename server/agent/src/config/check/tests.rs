//! Tests of the configuration: messages for problems, defaults, and values that affect each other.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use tribune_api::agent::LogLevel;
use tribune_local::ScriptChecks;

use crate::config::{BuildError, Config, Host, Listen, Sources};

/// Builds a configuration from HCL texts, for a machine called `vm` with one private address.
fn build(texts: &[&str]) -> Result<Config, BuildError> {
    let mut sources = Sources::new(None);
    texts.iter().for_each(|it| sources.fragment(it));
    sources.build(&host())
}

fn host() -> Host {
    let v4 = [Ipv4Addr::new(10, 0, 0, 7), Ipv4Addr::LOCALHOST].into();
    Host { name: "vm".into(), v4, ..Host::default() }
}

/// Asserts that each text has exactly one problem, with this message.
#[track_caller]
fn check(cases: &[(&str, &str)]) {
    for &(text, want) in cases {
        let error = build(&["data_dir = \"/nowhere\"", text]).unwrap_err();
        let BuildError::Invalid(problems) = &error else { panic!("{text}: {error}") };
        let messages: Vec<_> = problems.iter().map(|it| it.message.as_str()).collect();
        assert_eq!(messages, [want], "{text}");
    }
}

#[test]
fn problems_are_described_like_in_the_original() {
    check(&[
        (
            "server = true\nbootstrap_expect = -1",
            "bootstrap_expect cannot be -1. Must be greater than or equal to zero",
        ),
        ("bootstrap_expect = 3", "'bootstrap_expect > 0' requires 'server = true'"),
        ("bootstrap = true", "'bootstrap = true' requires 'server = true'"),
        (
            "server = true\nbootstrap = true\nbootstrap_expect = 3",
            "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive",
        ),
        (
            "performance { raft_multiplier = 11 }",
            "performance.raft_multiplier cannot be 11. Must be between 1 and 10",
        ),
        ("datacenter = \"a b\"", "datacenter cannot be \"a b\". Please use only [a-z0-9-_]"),
        ("datacenter = \"\"", "datacenter cannot be empty"),
        (
            "primary_datacenter = \"B c\"",
            "primary_datacenter cannot be \"b c\". Please use only [a-z0-9-_]",
        ),
        ("encrypt = \"x\"", "encrypt has invalid key: illegal base64 data at input byte 0"),
        ("encrypt = \"eHh4\"", "encrypt has invalid key: key size must be 16, 24 or 32 bytes"),
        ("advertise_addr = \"0.0.0.0\"", "Advertise address cannot be 0.0.0.0, :: or [::]"),
        ("advertise_addr_wan = \"::\"", "Advertise WAN address cannot be 0.0.0.0, :: or [::]"),
        (
            "dns_config { udp_answer_limit = -1 }",
            "dns_config.udp_answer_limit cannot be -1. Must be greater than or equal to zero",
        ),
        ("max_format = 0", "max_format cannot be 0. Must be 1 or more"),
        (
            "autopilot { max_trailing_logs = -1 }",
            "autopilot.max_trailing_logs cannot be -1. Must be greater than or equal to zero",
        ),
    ]);
}

#[test]
fn a_machine_without_a_public_address_needs_a_setting() {
    check(&[(
        "bind_addr = \"::\"",
        "No public IPv6 address found. Set bind_addr or advertise_addr to the address at which other \
         agents reach this one",
    )]);
}

#[test]
fn problems_with_addresses_limits_and_definitions_are_reported() {
    check(&[
        ("acl { default_policy = \"zz\" }", "Unsupported default ACL policy: zz"),
        (
            "log_level = \"zz\"",
            "Invalid log level: zz. Valid log levels are: [TRACE DEBUG INFO WARN ERR ERROR]",
        ),
        ("ports { http = 99999 }", "ports.http: invalid port: 99999"),
        ("ports { http = 8600 }", "HTTP address 127.0.0.1:8600 already configured for DNS"),
        ("ports { server = -1 }", "ports.server must be a port between 1 and 65535"),
        ("client_addr = \"a\"", "client_addr: invalid ip address: a"),
        (
            "bind_addr = \"1.1.1.1 2.2.2.2\"",
            "bind_addr cannot contain multiple addresses. Use 'addresses.{dns,http,https}' instead.",
        ),
        ("addresses { dns = \"unix:///x\" }", "DNS address cannot be a unix socket"),
        ("node_id = \"x\"", "specified NodeID is invalid: uuid string is wrong length"),
        (
            "node_meta { consul-a = \"1\" }",
            "node_meta invalid: Couldn't load metadata pair ('consul-a', '1'): Key prefix 'consul-' is reserved for internal use",
        ),
        (
            "check_output_max_size = 0",
            "check_output_max_size must be positive, to discard check output use the discard_check_output flag",
        ),
        (
            "ui_content_path = \"a b\"",
            "ui-content-path can only contain alphanumeric, -, _, or /. received: /a b/",
        ),
        (
            "http_config { allow_write_http_from = [\"x\"] }",
            "allow_write_http_from: invalid cidr: x",
        ),
        ("unix_sockets { mode = \"zz\" }", "invalid mode specified: zz"),
        ("recursors = [\"x\"]", "Invalid recursor address: x"),
        ("service { bogus = 1 }", "invalid config key service.bogus"),
        (
            "service {\n name = \"a\"\n port = \"x\"\n}",
            "'service.port' expected type 'int', got unconvertible type 'string'",
        ),
        (
            "watches = [{ type = \"zz\", args = [\"x\"] }]",
            "Failed to parse watch: Unsupported watch type: zz",
        ),
        ("watches {\n type = \"services\"\n}", "Must define a watch handler"),
        (
            "ports { http = -1 }\nwatches {\n type = \"services\"\n args = [\"x\"]\n}",
            "watch plans require an HTTP or HTTPS endpoint",
        ),
        (
            "retry_join = [\"a\", \"provider=aws tag_key=b\"]",
            "retry_join: provider=aws: the key tag_value needs a value",
        ),
        (
            "retry_join_wan = [\"exec=\"]",
            "retry_join_wan: exec= needs a command that prints addresses",
        ),
        ("services = [{ id = \"w1\" }]", "services \"w1\": Missing service name"),
        (
            "service {\n name = \"a\"\n check {\n args = [\"b\"]\n interval = \"5s\"\n }\n}",
            "service \"a\": Scripts are disabled on this agent; to enable, configure \
             'enable_script_checks' or 'enable_local_script_checks' to true",
        ),
        (
            "enable_agent_tls_for_checks = true\nca_file = \"/none\"",
            "/none: I/O error: No such file or directory (os error 2)",
        ),
    ]);
}

#[test]
fn an_unsupported_protection_is_an_error_unless_allow_unguarded_is_set() {
    let guards = [("auto_config { enabled = true }", "auto_config")];
    for (text, key) in guards {
        let want = format!(
            "{key} is not supported yet, and the agent would run without this protection. Remove \
             the key, or accept that with allow_unguarded = true"
        );
        check(&[(text, &want)]);
        let config = build(&["data_dir = \"/nowhere\"\nallow_unguarded = true", text]).unwrap();
        let unsupported: Vec<_> = config.unsupported.iter().map(|it| it.key.as_str()).collect();
        assert_eq!(unsupported, [key], "{text}");
        assert!(config.unsupported[0].to_string().contains("WITHOUT THIS PROTECTION"));
    }
    // Certificates alone request no protection.
    assert!(build(&["data_dir = \"/nowhere\"\ntls { defaults { ca_file = \"a\" } }"]).is_ok());
}

#[test]
fn a_definition_that_is_only_partly_supported_causes_a_warning() {
    let warnings = |text: &str| build(&["data_dir = \"/nowhere\"", text]).unwrap().warnings;
    let checks = "service {\n name = \"a\"\n checks = [{ grpc = \"a:1\", interval = \"5s\" },\
                  { http = \"https://a\", interval = \"5s\" }]\n}";
    assert_eq!(warnings(checks), [""; 0]);
    let connected = warnings("service {\n name = \"a\"\n connect { native = true }\n}");
    assert_eq!(connected, [""; 0]);
    let orphan = warnings("check {\n name = \"a\"\n service_id = \"b\"\n ttl = \"5s\"\n}");
    assert!(orphan[0].starts_with("check \"a\" is of service \"b\", which no"), "{orphan:?}");
}

#[test]
fn every_problem_is_reported_at_once_with_its_origin() {
    let error = build(&["datacenter = \"Dublin 1\"\nbootstrap_expect = 3"]).unwrap_err();
    let want = "datacenter cannot be \"dublin 1\". Please use only [a-z0-9-_] (-hcl)\n\
                data_dir cannot be empty (the defaults)\n\
                'bootstrap_expect > 0' requires 'server = true' (-hcl)";
    assert_eq!(error.to_string(), want);

    let error = build(&["bogus_key = 1\nserver = \"x\"", "data_dir = 1"]).unwrap_err();
    let want = "failed to parse -hcl: 3 errors occurred:\n\
                \t* invalid config key bogus_key\n\
                \t* 'server' expected type 'bool', got unconvertible type 'string'\n\
                \t* 'data_dir' expected type 'string', got unconvertible type 'int'";
    assert_eq!(error.to_string(), want);
}

#[test]
fn the_size_of_segments_is_a_number_from_1_to_1024() {
    let build = |block| build(&["data_dir = \"/a\"", &format!("raft_logstore {block}")]);
    for (block, mib) in [
        ("{ wal { segment_size_mb = 1 } }", 1),
        ("= { wal = { segment_size_mb = 1024 } }", 1024),
        (r#"{ backend = "wal" }"#, 8),
        ("= 7", 8),
    ] {
        assert_eq!(build(block.to_owned()).unwrap().segment_len >> 20, mib, "{block}");
    }
    for size in ["0", "1025", "\"big\""] {
        let error = build(format!("{{ wal {{ segment_size_mb = {size} }} }}")).unwrap_err();
        assert!(
            error.to_string().contains(&format!("segment_size_mb cannot be {size}")),
            "{error}"
        );
    }
}

#[test]
fn a_key_without_an_effect_says_why() {
    let text = "raft_protocol = 3\nraft_trailing_logs = 1\nlog_rotate_bytes = 1\ndata_dir = \"/b\"";
    let keys = build(&["data_dir = \"/a\"", text]).unwrap().keys;
    let want = [
        "data_dir is applied at the start (-hcl)",
        "log_rotate_bytes has no effect: it needs log_file (-hcl)",
        "raft_protocol has no effect: agents negotiate the versions of their protocols (-hcl)",
        "raft_trailing_logs has no effect: only servers use it (-hcl)",
    ];
    assert_eq!(keys.iter().map(ToString::to_string).collect::<Vec<_>>(), want);
    assert_eq!(keys[0].replaced, ["-hcl"]);
}

#[test]
fn flags_have_priority_over_files() {
    let mut sources = Sources::new(None);
    sources.fragment("log_level = \"zz\"\ndatacenter = \"A\"");
    sources.flags(&serde_json::json!({ "log_level": "warn", "data_dir": "/nowhere" }));
    let config = sources.build(&host()).unwrap();
    assert_eq!((config.log.level, config.datacenter.as_str()), (LogLevel::Warn, "a"));
}

#[test]
fn missing_settings_have_defaults() {
    let config = build(&["data_dir = \"/nowhere\""]).unwrap();
    let localhost = IpAddr::V4(Ipv4Addr::LOCALHOST);
    assert_eq!(
        (config.node_name.as_str(), config.server, config.bootstrap_expect),
        ("vm", false, 0)
    );
    assert!(config.bind_addr.is_unspecified());
    assert_eq!(config.advertise_addr, IpAddr::from([10, 0, 0, 7]));
    assert_eq!(config.http_listen, [Listen::Tcp((localhost, 8500).into())]);
    assert_eq!(config.dns_listen, [(localhost, 8600).into()]);
    assert_eq!((config.ports.server, config.ports.serf_wan), (8300, Some(8302)));
    assert_eq!((config.dns.domain.as_str(), config.dns.udp_answer_limit), ("consul", 3));
    assert!(config.dns.enable_truncate);
    assert_eq!((config.leave.on_terminate, config.leave.skip_on_interrupt), (true, false));
    assert_eq!((config.raft.multiplier, config.raft.trailing_logs), (5, 10_240));
    assert_eq!(config.max_query_time, Duration::from_secs(600));
    assert_eq!(config.check.scripts, ScriptChecks { remote: false, local: false });
    assert_eq!((config.unsupported.len(), config.warnings.len()), (0, 0));
}

#[test]
fn development_mode_has_the_lowest_priority() {
    let mut sources = Sources::new(None);
    sources.fragment("log_level = \"warn\"");
    sources.dev();
    let config = sources.build(&host()).unwrap();
    assert_eq!((config.dev, config.server, config.bootstrap_expect), (true, true, 1));
    assert_eq!((config.data_dir, config.log.level), (None, LogLevel::Warn));
    assert_eq!(config.advertise_addr, IpAddr::V4(Ipv4Addr::LOCALHOST));
    assert!(config.ui.enabled && config.http.pretty);
    assert_eq!(config.gossip_lan.probe_interval, Some(Duration::from_millis(100)));
}

#[test]
fn unix_sockets_stay_when_ports_are_switched_off() {
    let config =
        build(&["data_dir = \"/nowhere\"\nports {\n dns = -1\n http = -1\n serf_wan = -1\n}\n\
                          addresses { http = \"unix:///run/t.sock ::1\" }"])
        .unwrap();
    assert_eq!((config.ports.dns, config.ports.http, config.ports.serf_wan), (None, None, None));
    assert_eq!(config.dns_listen, []);
    assert_eq!(config.http_listen, [Listen::Unix("/run/t.sock".into())]);
}

#[test]
fn a_node_name_that_dns_cannot_resolve_causes_a_warning() {
    let config = build(&["data_dir = \"/nowhere\"\nnode_name = \"a.b\""]).unwrap();
    assert_eq!(config.node_name, "a.b");
    assert!(config.warnings[0].contains("will not be discoverable via DNS"), "{config:?}");
}

#[test]
fn a_server_stays_a_member_when_it_stops_unless_configured_to_leave() {
    let leave = |text: &str| {
        let config = build(&["data_dir = \"/nowhere\"\nserver = true", text]).unwrap();
        (config.leave.on_terminate, config.leave.skip_on_interrupt, config.leave.drain_time)
    };
    let seconds = Duration::from_secs;
    assert_eq!(leave(""), (false, true, seconds(5)));
    let text = "leave_on_terminate = true\nskip_leave_on_interrupt = false\n\
                performance { leave_drain_time = \"1s\" }";
    assert_eq!(leave(text), (true, false, seconds(1)));
}

#[test]
fn cluster_settings_are_read_and_a_zero_interval_means_the_default() {
    let config = build(&[
        "data_dir = \"/nowhere\"\nserver = true\nraft_protocol = 3",
        "retry_join = [\"a\", \"b\"]\nretry_interval = \"0s\"\nbootstrap_expect = 3",
        "performance { raft_multiplier = 1\n rpc_hold_timeout = \"3s\" }",
        "autopilot {\n cleanup_dead_servers = false\n min_quorum = 3\n }",
    ])
    .unwrap();
    // Zero means the default.
    assert_eq!(config.join.retry_interval, Duration::from_secs(30));
    assert_eq!((config.raft.multiplier, config.bootstrap_expect), (1, 3));
    assert_eq!(config.rpc_hold_timeout, Duration::from_secs(3));
    assert_eq!((config.autopilot.cleanup_dead_servers, config.autopilot.min_quorum), (false, 3));
    assert_eq!(config.autopilot.server_stabilization_time, Duration::from_secs(10));
    assert_eq!(config.warnings, ["bootstrap_expect > 0: expecting 3 servers"]);
    assert_eq!(config.unsupported.len(), 0);
}

#[test]
fn an_unusual_bootstrap_expect_causes_a_warning() {
    let warnings = |text: &str| {
        build(&["data_dir = \"/nowhere\"\nserver = true", text]).unwrap().warnings.join("\n")
    };
    assert_eq!(
        warnings("bootstrap_expect = 1"),
        "BootstrapExpect is set to 1; this is the same as Bootstrap mode.\n\
         bootstrap = true: do not enable unless necessary"
    );
    assert!(warnings("bootstrap_expect = 2").contains("no failure tolerance"));
    assert!(warnings("bootstrap_expect = 4").contains("an even number"));
    assert_eq!(warnings("bootstrap = true"), "bootstrap = true: do not enable unless necessary");
}

#[test]
fn gossip_encryption_is_verified_unless_switched_off() {
    let data_dir = "data_dir = \"/nowhere\"";
    let usual = build(&[data_dir]).unwrap().encrypt;
    assert_eq!((usual.key, usual.keyring_file), (None, true));
    assert!(usual.verify_incoming && usual.verify_outgoing);
    let text = "z+mtiNYLT3f0Hsp6H8wczTqstP8EP8IcrLos8UsNzWg=";
    let own = format!(
        "encrypt = \"{text}\"\nencrypt_verify_incoming = false\nencrypt_verify_outgoing = false\n\
         disable_keyring_file = true"
    );
    let own = build(&[data_dir, &own]).unwrap().encrypt;
    assert_eq!(own.key.map(|it| it.to_base64()).as_deref(), Some(text));
    assert!(!own.verify_incoming && !own.verify_outgoing && !own.keyring_file);
}

#[test]
fn the_rules_for_the_history_of_all_sources_apply() {
    let count =
        |a, b| build(&["data_dir = \"/nowhere\"", a, b]).unwrap().kv_history.map(|it| it.len());
    let two = "kv_history { prefix = \"a\" }\nkv_history { prefix = \"b\" }";
    assert_eq!(count(two, "kv_history = [{ prefix = \"\" }]"), Some(3));
    assert_eq!((count("", ""), count("kv_history = []", "")), (None, Some(0)));
    check(&[
        ("kv_history { max_age = \"1h\" }", "kv_history: missing field `prefix`"),
        (&two.replace('b', "a"), "kv_history: the prefix \"a\" has two rules"),
    ]);
}

#[test]
fn a_replica_of_the_reports_is_named() {
    for (prefix, server, is_named) in [
        ("", true, true),
        ("delivery/", true, true),
        ("delivery/shop/", true, true),
        ("delivery/", false, false),
        ("config/", true, false),
        ("delivery2/", true, false),
    ] {
        let role = format!(r#"data_dir = "/nowhere" server = {server}"#);
        let text =
            format!(r#"kv_replication {{ source_datacenter = "dc2" prefixes = ["{prefix}"] }}"#);
        let warnings = build(&[&role, &text]).unwrap().warnings;
        assert_eq!(
            warnings.iter().any(|it| it.contains("leave delivery/ out")),
            is_named,
            "{prefix}"
        );
    }
}
