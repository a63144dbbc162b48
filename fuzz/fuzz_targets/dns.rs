//! DNS: packets in, answers out. Each request gets a response that another decoder accepts, that has its id and
//! question, and that is no longer than the client allows. The first byte selects the transport and the settings.
#![cfg_attr(fuzzing, no_main)]

use std::sync::{Arc, LazyLock};

use hickory_proto::op::Message;
use serde_json::json;
use tribune_acl::Caller;
use tribune_api::dns::Config;
use tribune_api::http::Method::{Post, Put};
use tribune_api::query::QuerySource;
use tribune_core::View;
use tribune_fuzz::{Api, fuzz_target};
use tribune_io::edge::dns::{DnsView, Responder, Source, Transport};

fuzz_target!(|bytes: &[u8]| {
    let Some((flags, packet)) = bytes.split_first() else { return };
    let transport = if flags & 1 == 0 { Transport::Udp } else { Transport::Tcp };
    let mut config = Config { alt_domain: Some("example.test".to_owned()), ..Config::new("dc1") };
    config.disable_compression = flags & 2 != 0;
    config.enable_truncate = flags & 4 != 0;
    config.enable_additional_node_meta_txt = flags & 8 != 0;
    let mut responder = Responder::new(Arc::new(Zone(config.into())), 1);
    let mut answer = Vec::new();
    let is_answered =
        responder.respond(packet, transport, &QuerySource::default(), None, &mut answer);
    assert_eq!(is_answered, 12 <= packet.len() && packet[2] & 0x80 == 0);
    if !is_answered {
        return;
    }
    let response = Message::from_vec(&answer).expect("the response is well-formed");
    assert_eq!((&answer[..2], answer[2] & 0x80), (&packet[..2], 0x80));
    let request = Message::from_vec(packet).ok();
    let len_max = match (transport, request.as_ref().and_then(|it| it.edns.as_ref())) {
        (Transport::Tcp, _) => u16::MAX,
        (Transport::Udp, edns) => edns.map_or(512, |it| it.max_payload().max(512)),
    };
    assert!(answer.len() <= len_max.into(), "{} bytes", answer.len());
    if !response.queries.is_empty() {
        assert_eq!(Some(response.queries), request.map(|it| it.queries));
    }
});

struct Zone(Arc<Config>);

impl Source for Zone {
    fn view(&self, _: bool) -> Option<DnsView> {
        Some(DnsView { view: VIEW.clone(), caller: Caller::UNRESTRICTED, now_unix: 1 << 30 })
    }

    fn config(&self) -> Arc<Config> {
        self.0.clone()
    }
}

/// More instances than fit into a packet, with each kind of address, and a template that matches all names.
static VIEW: LazyLock<Arc<View>> = LazyLock::new(|| {
    let mut api = Api::with_catalog();
    for n in 0..24 {
        let kinds = [&format!("10.1.0.{n}"), "2001:db8::1", "a.example", "db.service.consul"];
        let node = json!({
            "Node": format!("{}{n}", "h".repeat(2 * n)), "Address": kinds[n % 4],
            "NodeMeta": { "rack": "r".repeat(13 * n) },
            "Service": { "Service": "web", "Tags": ["a"], "Port": n, "Address": kinds[n / 6] },
        });
        assert_eq!(api.call(Put, "/v1/catalog/register", node.to_string()).0, 200);
    }
    let query = r#"{"Template":{"Type":"name_prefix_match"},"Service":{"Service":"${name.full}"}}"#;
    assert_eq!(api.call(Post, "/v1/query", query).0, 200);
    View { snapshot: api.store.snapshot(), ..View::new(api.context.into()) }.into()
});
