//! Definitions of services, checks, watches and configuration entries. An agent stores services and checks as
//! JSON, so a valid one reads back from it.
#![cfg_attr(fuzzing, no_main)]

use tribune_agent::config::services_in;
use tribune_agent::watch::Configured;
use tribune_base::hcl::Format;
use tribune_fuzz::fuzz_target;
use tribune_local::definition::{self, UnknownFields};
use tribune_local::{CheckDefinition, ServiceDefinition};

fuzz_target!(|bytes: &[u8]| {
    _ = services_in("file", &String::from_utf8_lossy(bytes), Format::Hcl);
    if let Ok(service) = ServiceDefinition::from_json(bytes)
        && service.validate().is_ok()
    {
        service.named_checks();
        let stored = serde_json::to_value(&service).unwrap();
        let read = ServiceDefinition::from_value(&stored, UnknownFields::Skipped).unwrap();
        let [read, stored] = [serde_json::to_value(read).unwrap(), stored].map(|mut it| {
            // A sidecar is stored as a service of its own, and may leave an empty `Connect`.
            it["Connect"] = (it["Connect"]["Native"] == true).into();
            it
        });
        assert_eq!(read, stored);
    }
    if let Ok(check) = CheckDefinition::from_json(bytes) {
        let stored = serde_json::to_value(&check).unwrap();
        let read = CheckDefinition::from_value(&stored, UnknownFields::Skipped).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), stored);
    }
    if let Ok(value) = definition::parse(bytes) {
        _ = tribune_api::config::parse(&value);
        _ = Configured::parse(&value);
    }
});
