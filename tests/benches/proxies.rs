//! Measures how soon a change passes a reverse proxy in front of the client agent of a secure datacenter.
//! `docs/benchmarks.md` has the command.
//!
//! It needs nginx and HAProxy.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::thread::sleep;
use std::time::{Duration, Instant};

use tribune_tests::agent::WAIT_MAX;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;
use tribune_tests::proxy::ReverseProxy;

fn main() {
    let all = Datacenter::start(Mode::Secure);
    all.put_client_at_follower();
    let http = all.client.http;
    let proxies = [
        ("no proxy", None),
        ("nginx", Some(ReverseProxy::nginx(http, ""))),
        ("HAProxy", Some(ReverseProxy::haproxy(http))),
        (
            "nginx, buffering",
            Some(ReverseProxy::nginx(http, "proxy_ignore_headers X-Accel-Buffering;")),
        ),
    ];
    for (title, proxy) in &proxies {
        let place = Workplace::new(proxy.as_ref().map_or(http, |it| it.addr));
        place.write("in", "{{ key `app/n` }}");
        all.client.put("/v1/kv/app/n", "first");
        let start = |line: &str, more: &[&str]| {
            let mut command = place.command(line, more);
            place.start(command.env("CONSUL_HTTP_TOKEN", all.client.token.as_ref().unwrap()))
        };
        let _template = start("template -template=in:template", &[]);
        let program = ["sh", "-c", "printf $n > env; exec sleep 600"];
        let _env = start("env -prefix=app/ -exec-kill-signal=SIGTERM", &program);
        let watch = start("watch -stream -type=keyprefix -prefix=app/", &[]);
        // A client takes 2.5 s to notice a proxy that buffers.
        sleep(Duration::from_secs(4));

        let mut times = [const { Vec::new() }; 3];
        for n in 1..=100 {
            let start = Instant::now();
            all.client.put("/v1/kv/app/n", n.to_string());
            while times.iter().any(|it| it.len() < n) {
                let has_file = |name| place.read(name) == n.to_string();
                let arrived = [
                    has_file("template"),
                    has_file("env"),
                    n <= watch.log().matches("\"Op\"").count(),
                ];
                for (times, has_arrived) in times.iter_mut().zip(arrived) {
                    if has_arrived && times.len() < n {
                        times.push(start.elapsed());
                    }
                }
                assert!(start.elapsed() < WAIT_MAX, "{title}: {arrived:?}");
                sleep(Duration::from_micros(500));
            }
            sleep(Duration::from_millis(50));
        }
        for (name, mut times) in ["template", "env", "watch -stream"].into_iter().zip(times) {
            times.sort();
            println!("{title}, {name}: p50 {:.1?}, max {:.1?}", times[49], times[99]);
        }
    }
}
