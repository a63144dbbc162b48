//! What an engine says about a container: an event, a list and a description, one on each line.
#![cfg_attr(fuzzing, no_main)]

use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_fuzz::{fuzz_target, lines};
use tribune_local::container::engine::{Event, Inspection, Listed, Report, Request};
use tribune_local::{CheckSpec, Config, LocalServices, Output, ScriptChecks, container};

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let [event, list, inspection] = lines(&text).map(str::as_bytes);
    let config = Config {
        containers: Some(container::Config { registers_all: true, ..Default::default() }),
        script_checks: ScriptChecks { remote: true, local: true },
        ..Config::new("n1", NodeId(Uuid(1)), "10.0.0.1")
    };
    let mut local = LocalServices::new(config, 1, Instant::START);
    for now in [0, 1, 20].map(|it| Instant::START + Duration::from_secs(it)) {
        local.handle_timeout(now);
        if let Some(event) = Event::from_json(event) {
            local.on_engine(now, Report::Event(event));
        }
        // Containers that use each other's networks can cause further inspections, but not without an end.
        for count in 0.. {
            assert!(count < 100_000);
            let report = match local.poll_output() {
                Some(Output::Engine(Request::Connect { connection })) => {
                    Report::Connected { connection, is_podman: true }
                }
                Some(Output::Engine(Request::List)) => Report::Listed(Listed::from_json(list)),
                Some(Output::Engine(Request::ListStopping)) => {
                    Report::ListedStopping(Listed::from_json(list))
                }
                Some(Output::Engine(Request::Inspect { id })) => Report::Inspected {
                    id,
                    result: Inspection::from_json(inspection).map(|it| Some(Box::new(it))),
                },
                Some(Output::RunCheck { spec, .. }) => {
                    assert!(matches!(
                        spec,
                        CheckSpec::Http { .. } | CheckSpec::Tcp { .. } | CheckSpec::Grpc { .. }
                    ));
                    continue;
                }
                Some(_) => continue,
                None => break,
            };
            local.on_engine(now, report);
        }
    }
});
