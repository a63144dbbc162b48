//! Tests of the services that labels give, and of the engine's JSON.

use serde_json::{Value, json};

use super::engine::{Action, EngineTime, Event, Health, State};
use super::*;

/// A running container that publishes port 80 as 32000, with `changes` at their JSON pointers.
pub(crate) fn inspection(changes: &[(&str, Value)]) -> Inspection {
    let mut all = json!({
        "Name": "/shop",
        "State": { "Status": "running", "ExitCode": 0, "StartedAt": "1970-01-01T00:00:01.5Z", "Health": null },
        "Config": { "Image": "hub:5000/team/web:1.2", "Labels": null, "Env": null, "ExposedPorts": null,
            "Healthcheck": null, "StopSignal": null, "StopTimeout": null },
        "HostConfig": { "NetworkMode": "default" },
        "NetworkSettings": {
            "Ports": { "80/tcp": [{ "HostIp": "::", "HostPort": "32001" }, { "HostIp": "0.0.0.0", "HostPort": "32000" }] },
            "Networks": { "bridge": { "IPAddress": "172.17.0.2" } },
        },
    });
    for (pointer, value) in changes {
        *all.pointer_mut(pointer).unwrap() = value.clone();
    }
    Inspection::from_json(all.to_string().as_bytes()).unwrap()
}

pub(crate) fn labels(pairs: &str) -> (&'static str, Value) {
    let pairs = pairs.split(' ').filter_map(|it| it.split_once('='));
    (LABELS, pairs.map(|(key, value)| (format!("SERVICE_{key}"), Value::from(value))).collect())
}

/// The services as `name@address:port`, and then the problems.
fn offered(host: &Host, changes: &[(&str, Value)]) -> String {
    let container = inspection(changes);
    let offer = label::offer(&container, Some(&container), host);
    let services =
        offer.services.iter().map(|it| format!("{}@{}:{}", it.name, it.address, it.port));
    services.chain(offer.problems).collect::<Vec<_>>().join(" | ")
}

fn host(config: Config) -> Host {
    Host::new(config, "n1", "10.0.0.1")
}

fn service(changes: &[(&str, Value)]) -> crate::ServiceDefinition {
    let container = inspection(changes);
    label::offer(&container, Some(&container), &host(Config::default())).services.remove(0)
}

const LABELS: &str = "/Config/Labels";
const ENV: &str = "/Config/Env";
const PORTS: &str = "/NetworkSettings/Ports";
const NETWORKS: &str = "/NetworkSettings/Networks";

#[test]
fn settings_choose_the_ports_and_their_names() {
    let bound = |port: &str| json!([{ "HostIp": "", "HostPort": port }]);
    let ports = (
        PORTS,
        json!({ "80/tcp": bound("1"), "81/tcp": bound("2"), "82/tcp": null, "83/sctp": bound("3") }),
    );
    let cases = [
        ("", ""),
        ("COLOUR=blue", ""),
        ("NAME=", ""),
        ("NAME=a", "a-80@10.0.0.1:1 | a-81@10.0.0.1:2"),
        ("NAME=a IGNORE=1", ""),
        ("NAME=a 81_IGNORE=false", "a-80@10.0.0.1:1"),
        ("NAME=a 81_NAME=b", "a-80@10.0.0.1:1 | b@10.0.0.1:2"),
        ("81_name=b", "b@10.0.0.1:2"),
        ("TAGS=x", "web-80@10.0.0.1:1 | web-81@10.0.0.1:2"),
        (
            "82_NAME=c",
            "port 82: it is not published: use -p, or SERVICE_NETWORK for the internal address",
        ),
        ("90_NAME=d NETWORK=bridge", "d@172.17.0.2:90"),
        (
            "NAME=a ID=x",
            "a-80@10.0.0.1:1 | port 81: another port has the id \"x\": use SERVICE_81_ID",
        ),
    ];
    for (pairs, want) in cases {
        assert_eq!(
            offered(&host(Config::default()), &[labels(pairs), ports.clone()]),
            want,
            "{pairs}"
        );
    }
    let all = host(Config { registers_all: true, ..Config::default() });
    assert_eq!(offered(&all, &[]), "web@10.0.0.1:32000");
    assert_eq!(offered(&all, &[("/Config/Image", json!("sha256:ab"))]), "shop@10.0.0.1:32000");
    assert_eq!(offered(&all, &[(PORTS, json!({ "80/tcp": null }))]), "");
}

#[test]
fn a_port_wins_over_a_label_which_wins_over_a_variable_and_only_labels_are_metadata() {
    let env = json!([
        "SERVICE_NAME=no",
        "SERVICE_80_TAGS= a\\,b, ,c\r",
        "SERVICE_PASSWORD=secret",
        "KEY=secret"
    ]);
    let changes = [labels("NAME=web TAGS=no Zone=eu 80_ZONE=us"), (ENV, env)];
    let found = service(&changes);
    assert_eq!(
        (&*found.id, &*found.name, found.tags),
        ("n1:shop:80", "web", vec!["a,b".into(), "c".into()])
    );
    assert_eq!(found.meta, [("zone".into(), "us".into())].into());
    assert!(!format!("{:?}", inspection(&changes)).contains("secret"));
    let udp = service(&[labels("NAME=dns"), (PORTS, json!({ "53/udp": [{ "HostPort": "53" }] }))]);
    assert_eq!((&*udp.id, udp.tags), ("n1:shop:53:udp", vec!["udp".into()]));
}

#[test]
fn a_udp_port_has_its_own_id_and_settings_and_is_never_the_target_of_a_check() {
    // Published ports have a number after the colon. The services are written as `id name check`.
    let cases = [
        ("53/tcp:1 53/udp:2", "NAME=d", "n1:shop:53 d-53 | n1:shop:53:udp d-53"),
        ("53/tcp:1 53/udp:2", "53_NAME=d 53_ID=x", "x d | x:udp d"),
        ("53/tcp:1 53/udp:2", "NAME=d ID=x 53_UDP_ID=y", "x d-53 | y d-53"),
        ("53/tcp 53/udp:2", "NAME=d ID=x", "x d"),
        ("53/tcp:1 53/udp:2", "53_NAME=d ID=x 53_udp_IGNORE=1", "x d"),
        ("53/tcp:1 53/udp:2", "53_TCP_NAME=d", "n1:shop:53 d"),
        ("53/tcp:1 53/udp:2", "53_NAME=d 53_UDP_NAME=u ID=x", "x d | x:udp u"),
        ("53/tcp", "53_UDP_NAME=u NETWORK=bridge", "n1:shop:53:udp u"),
        (
            "53/tcp:1 53/udp:2",
            "53_NAME=d ID=x 53_CHECK_TCP=1",
            "x d 10.0.0.1:1 | x:udp d 10.0.0.1:1",
        ),
        ("53/tcp:5 53/udp:5", "53_NAME=d ID=x CHECK_GRPC=1", "x d 10.0.0.1:5 | x:udp d 10.0.0.1:5"),
        ("53/tcp:1 53/udp:2", "53_NAME=d ID=x 53_TCP_CHECK_TCP=1", "x d 10.0.0.1:1 | x:udp d"),
        (
            "53/udp:2",
            "NAME=d ID=x CHECK_HTTP=/",
            "x d | port 53: a UDP port gets no check over TCP",
        ),
        (
            "53/udp 80/tcp",
            "53_NAME=d ID=x CHECK_TCP=1 NETWORK=bridge",
            "x d | port 53: a UDP port gets no check over TCP",
        ),
        ("53/udp 80/tcp", "53_NAME=d ID=x 53_CHECK_TCP=1 NETWORK=bridge", "x d 172.17.0.2:53"),
    ];
    for (ports, pairs, want) in cases {
        let port = |it: &'static str| match it.split_once(':') {
            Some((name, outer)) => (name, json!([{ "HostPort": outer }])),
            None => (it, Value::Null),
        };
        let container = inspection(&[labels(pairs), (PORTS, ports.split(' ').map(port).collect())]);
        let offer = label::offer(&container, Some(&container), &host(Config::default()));
        let mut found = Vec::new();
        for it in offer.services {
            let checks = it.checks.into_iter().map(|it| it.http + &it.tcp + &it.grpc);
            found.push([it.id, it.name].into_iter().chain(checks).collect::<Vec<_>>().join(" "));
        }
        found.extend(offer.problems.iter().map(|it| it.split(',').next().unwrap().to_owned()));
        assert_eq!(found.join(" | "), want, "{ports} {pairs}");
    }
    let meta = service(&[labels("NAME=a 80_TCP_MODE=fast")]).meta;
    assert_eq!(meta, [("tcp_mode".into(), "fast".into())].into());
}

#[test]
fn a_port_has_the_first_kind_of_check() {
    let cases = [
        (
            "CHECK_HTTP=/up CHECK_TCP=1 CHECK_HTTP_METHOD=HEAD",
            json!({ "HTTP": "http://10.0.0.1:32000/up", "Method": "HEAD", "Interval": "10s" }),
        ),
        (
            "CHECK_HTTP=false CHECK_HTTPS=/ CHECK_TLS_SKIP_VERIFY=1",
            json!({ "HTTP": "https://10.0.0.1:32000/", "TLSSkipVerify": true, "Interval": "10s" }),
        ),
        (
            "CHECK_TTL=1m CHECK_TCP=1 CHECK_INITIAL_STATUS=passing",
            json!({ "TTL": "1m", "Status": "passing" }),
        ),
        (
            "CHECK_TCP=true CHECK_INTERVAL=2s CHECK_TIMEOUT=1s",
            json!({ "TCP": "10.0.0.1:32000", "Interval": "2s", "Timeout": "1s" }),
        ),
        (
            "CHECK_GRPC=true CHECK_GRPC_USE_TLS=true",
            json!({ "GRPC": "10.0.0.1:32000", "GRPCUseTLS": true, "Interval": "10s" }),
        ),
    ];
    for (pairs, want) in cases {
        let want = crate::CheckDefinition::from_json(want.to_string().as_bytes()).unwrap();
        assert_eq!(service(&[labels(pairs)]).checks, [want], "{pairs}");
    }
}

#[test]
fn a_bad_setting_is_named_and_none_runs_a_command() {
    let cases = [
        (
            "CHECK_SCRIPT=rm",
            "web@10.0.0.1:32000 | SERVICE_CHECK_SCRIPT is ignored: a container cannot run",
        ),
        (
            "CHECK_HTPP=/",
            "web@10.0.0.1:32000 | SERVICE_CHECK_HTPP is ignored: there is no such setting",
        ),
        (
            "CHECK_HTTP=@example.com/",
            "port 80: SERVICE_CHECK_HTTP must be a path that starts with /",
        ),
        ("CHECK_TCP=1 CHECK_INTERVAL=10", "port 80: SERVICE_CHECK_INTERVAL: "),
        ("CHECK_TCP=1 CHECK_INITIAL_STATUS=up", "port 80: Status for checks must"),
        ("NAME=\"web\"", "port 80: the name \"web\" contains quotes"),
        ("NAME=a\x1b[2J", "port 80: \"a\\u{1b}[2J\" contains a control character"),
        ("NAME=a ID=consul", "port 80: the id \"consul\" is that of the servers"),
        ("NAME=a b.c=d", "port 80: Invalid Service Meta"),
    ];
    for (pairs, want) in cases {
        let found = offered(&host(Config::default()), &[labels(pairs)]);
        assert!(found.starts_with(want), "{pairs}: {found}");
    }
    assert_eq!(service(&[labels("CHECK_SCRIPT=rm CHECK_CMD=rm")]).checks, []);
}

#[test]
fn an_address_is_never_guessed() {
    let at = |host: &Host, change: (&str, Value)| offered(host, &[labels("NAME=a"), change]);
    let bound = |ip: &str| (PORTS, json!({ "80/tcp": [{ "HostIp": ip, "HostPort": "1" }] }));
    let two = || {
        (
            NETWORKS,
            json!({ "p_back": { "IPAddress": "172.18.0.2" }, "front": { "IPAddress": "172.19.0.2" } }),
        )
    };
    let plain = host(Config::default());
    assert_eq!(at(&plain, bound("10.0.0.9")), "a@10.0.0.9:1");
    assert!(at(&plain, bound("127.0.0.1")).contains("only at 127.0.0.1"));
    assert_eq!(
        at(&Host::new(Config::default(), "n1", "127.0.0.1"), bound("127.0.0.1")),
        "a@127.0.0.1:1"
    );
    assert_eq!(at(&Host::new(Config::default(), "n1", "fd00::1"), two()), "a@fd00::1:32001");
    assert_eq!(at(&plain, ("/HostConfig/NetworkMode", json!("host"))), "a@10.0.0.1:80");
    assert!(at(&plain, (PORTS, Value::Null)).contains("exposes no port"));
    let replaced = host(Config { host_address: Some([10, 9, 9, 9].into()), ..Config::default() });
    assert_eq!(at(&replaced, bound("127.0.0.1")), "a@10.9.9.9:1");

    let internal = host(Config { address: AddressKind::Internal, ..Config::default() });
    assert_eq!(at(&internal, bound("")), "a@172.17.0.2:80");
    assert!(at(&internal, two()).contains("in the networks front, p_back: choose one"));
    assert_eq!(
        at(&host(Config { network: "back".into(), ..Config::default() }), two()),
        "a@172.18.0.2:80"
    );

    let own_addresses = BTreeSet::from([[172, 19, 0, 9].into()]);
    let mut inside = Host::new(Config { own_addresses, ..Config::default() }, "n1", "172.19.0.9");
    assert!(inside.adopt_if_own("own", &[("front".into(), [172, 19, 0, 9].into())].into()));
    assert_eq!(at(&inside, two()), "a@172.19.0.2:80");
    inside.config.address = AddressKind::Published;
    assert!(at(&inside, two()).contains("set containers.host_address"));
}

#[test]
fn an_inspection_has_the_state_and_the_stop_signal_in_each_spelling() {
    for (text, want) in [
        (json!("SIGQUIT"), 3),
        (json!("winch"), 28),
        (json!(2), 2),
        (json!("SIGRTMIN+3"), 37),
        (json!("RTMAX"), 64),
    ] {
        assert_eq!(inspection(&[("/Config/StopSignal", text)]).stop_signal, Some(want));
    }
    let health =
        json!({ "Status": "unhealthy", "Log": [{ "Output": "old" }, { "Output": "new\n" }] });
    let found = inspection(&[("/State/Health", health), ("/State/Status", json!("paused"))]);
    assert_eq!((found.state, found.health), (State::Paused, Some(Health::Unhealthy("new".into()))));
    assert_eq!((found.started, found.stop_signal), (EngineTime(1_500_000_000), None));
    assert!(Inspection::from_json(b"<html>").is_err());
}

#[test]
fn events_of_docker_and_podman_are_read() {
    // The comments name the senders, in the folder `daemon` of moby and in `libpod` of Podman.
    let cases = [
        ("container", "kill", Some(Action::Signalled(15))), // daemon/kill.go
        ("container", "die", Some(Action::Died)),           // daemon/monitor.go
        ("container", "died", Some(Action::Died)),          // libpod/events.go
        ("container", "stop", Some(Action::Stopped)), // daemon/stop.go, libpod/container_internal.go
        ("container", "destroy", Some(Action::Removed)), // daemon/delete.go
        ("container", "remove", Some(Action::Removed)), // libpod/runtime_ctr.go
        ("container", "health_status", Some(Action::Changed)), // libpod/healthcheck.go
        ("container", "health_status: healthy", Some(Action::Changed)), // daemon/health.go
        ("network", "disconnect", Some(Action::Changed)), // daemon/container_operations.go
        ("network", "destroy", None),                 // daemon/network.go
        ("container", "exec_die", None),              // daemon/monitor.go
    ];
    for (kind, action, want) in cases {
        let line = |id: &str| {
            let actor = json!({ "ID": id, "Attributes": { "signal": "15", "container": id } });
            json!({ "Type": kind, "Action": action, "Actor": actor, "timeNano": 7 }).to_string()
        };
        let want = want.map(|action| Event { id: "ab".into(), action, at: EngineTime(7) });
        assert_eq!(Event::from_json(line("ab").as_bytes()), want, "{action}");
        assert_eq!(Event::from_json(line("../info").as_bytes()), None);
    }
    // Podman names no signal (libpod/container_api.go).
    let kill = Event::from_json(br#"{"Type":"container","Action":"kill","Actor":{"ID":"ab"}}"#);
    assert_eq!(kill.unwrap().action, Action::Changed);
}

#[test]
fn a_container_that_drains_stays_critical_for_fifteen_minutes_or_its_stop_timeout() {
    use tribune_base::time::{Duration, Instant};

    for (timeout, minute, want) in
        [(None, 14, "stopping"), (None, 16, "running"), (Some(3_600), 59, "stopping")]
    {
        let (mut container, now) =
            (Container::default(), Instant::START + Duration::from_secs(60 * minute));
        container.mark(Instant::START, 15, EngineTime(2_000_000_000));
        container.update(
            now,
            inspection(&[("/Config/StopTimeout", json!(timeout))]),
            None,
            &host(Config::default()),
        );
        assert_eq!(container.condition().unwrap().0, want, "{timeout:?} {minute}");
    }
}
