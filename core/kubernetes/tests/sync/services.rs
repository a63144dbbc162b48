//! Which instances each kind of Service gets, without faults.

use serde_json::{Value, json};
use tribune_base::time::{Duration, Instant};
use tribune_kubernetes::Kind::{self, EndpointSlices, Nodes, Services};
use tribune_kubernetes::{Mapping, Mirror, NodePortAddress, Selection, Step};

use crate::api::{Api, service, slice};
use crate::catalog::{CLUSTER, Catalog};

struct Setup {
    api: Api,
    catalog: Catalog,
    mirror: Mirror,
    now: Instant,
}

impl Setup {
    /// The Service `web` has a pod that is ready, and one that is not.
    fn new(selection: Selection) -> Self {
        Self::with(selection, Mapping::default())
    }

    fn with(selection: Selection, mapping: Mapping) -> Self {
        let (mut api, mut catalog) = (Api::default(), Catalog::default());
        api.put(EndpointSlices, slice("web", "web-a", [(1, true), (2, false)]));
        Self { api, mirror: catalog.new_mirror(selection, mapping), catalog, now: Instant::START }
    }

    /// Returns the lines of the catalog once the mirror has followed a change.
    fn put(&mut self, kind: Kind, object: Value) -> Vec<String> {
        self.api.put(kind, object);
        self.receive();
        self.settle()
    }

    fn receive(&mut self) {
        for kind in Kind::ALL {
            let source = &mut self.mirror.source;
            let mut stream = self.api.open(kind, &source.begin(kind), 10_000).unwrap();
            self.api.advance(&mut stream);
            source.on_bytes(kind, stream.unread.make_contiguous()).unwrap();
            source.on_end(kind).unwrap();
        }
    }

    fn settle(&mut self) -> Vec<String> {
        for _ in 0..100 {
            match self.mirror.poll(self.now) {
                Step::Read => self.catalog.read_into(&mut self.mirror),
                Step::Write(body) => {
                    let (status, body) = self.catalog.transact(&body);
                    self.mirror.on_response(self.now, status, &body).unwrap();
                }
                Step::Wait(_) => return self.catalog.lines(),
            }
        }
        panic!("the mirror does not come to rest");
    }

    fn problems(&self) -> Vec<String> {
        self.mirror.problems().map(|(service, text)| format!("{service}: {text}")).collect()
    }
}

const PODS: [&str; 2] = ["web-shop 10.0.0.1:8080 passing", "web-shop 10.0.0.2:8080 critical"];

#[test]
fn annotations_describe_the_instances() {
    let mut setup = Setup::new(Selection::default());
    assert_eq!(setup.put(Services, service("web", &[])), PODS);
    let all = [
        ("name", "www"),
        ("port", "admin"),
        ("tags", r"a\,b, c,"),
        ("weight", "7"),
        ("meta-v", "2"),
    ];
    assert_eq!(setup.put(Services, service("web", &all))[0], "www 10.0.0.1:8081 passing");
    let row = &setup.catalog.rows["shop.web.10.0.0.1"].0;
    assert_eq!(
        (&row["Tags"], &row["Weights"]["Passing"]),
        (&json!(["k8s", "a,b", "c"]), &json!(7))
    );
    let meta = json!({
        "external-source": "kubernetes", "external-k8s-ns": "shop", "external-k8s-node-name": "n1",
        "external-k8s-ref-kind": "Pod", "external-k8s-ref-name": "web-1", "port-admin": "81", "port-http": "80",
        "tribune-sync": "kubernetes", "v": "2",
    });
    assert_eq!(row["Meta"], meta);
    assert_eq!(
        setup.put(Services, service("web", &[("port", "99")]))[0],
        "web-shop 10.0.0.1:99 passing"
    );
    assert_eq!(setup.put(Services, service("web", &[("sync", "False")])), [""; 0]);
    assert_eq!(setup.problems(), [""; 0]);
}

#[test]
fn an_instance_is_in_the_zone_of_its_endpoint() {
    let mut setup = Setup::new(Selection::default());
    setup.put(Services, service("web", &[]));
    let mut pods = slice("web", "web-a", [(1, true), (2, false)]);
    pods["endpoints"][0]["zone"] = json!("eu-1a");
    assert_eq!(setup.put(EndpointSlices, pods), PODS);
    let locality = |id: &str| &setup.catalog.rows[id].0["Locality"];
    assert_eq!(locality("shop.web.10.0.0.1"), &json!({ "Zone": "eu-1a" }));
    assert_eq!(locality("shop.web.10.0.0.2"), &Value::Null);
}

#[test]
fn the_type_of_a_service_decides_the_addresses() {
    let (mut setup, mut web) = (Setup::new(Selection::default()), service("web", &[]));
    web["spec"]["type"] = json!("NodePort");
    assert_eq!(setup.put(Services, web.clone()), [""; 0]);
    let addresses = [("InternalIP", "10.1.0.1"), ("ExternalIP", "192.0.2.1")]
        .map(|(kind, address)| json!({ "type": kind, "address": address }));
    let node = json!({ "metadata": { "name": "n1" }, "status": { "addresses": addresses } });
    assert_eq!(setup.put(Nodes, node), ["web-shop 192.0.2.1:30080 passing"]);

    web["spec"]["type"] = json!("LoadBalancer");
    assert_eq!(setup.put(Services, web.clone()), [""; 0]);
    assert_eq!(setup.problems(), ["shop/web: its load balancer has no address yet"]);
    web["status"]["loadBalancer"]["ingress"] = json!([{ "hostname": "lb.example" }]);
    assert_eq!(setup.put(Services, web.clone()), ["web-shop lb.example:80 passing"]);
    let lines = setup.put(EndpointSlices, slice("web", "web-a", []));
    assert_eq!(lines, ["web-shop lb.example:80 critical"]);
    web["spec"]["externalIPs"] = json!(["192.0.2.9"]);
    assert_eq!(setup.put(Services, web.clone()), ["web-shop 192.0.2.9:80 critical"]);
    web["spec"]["type"] = json!("ExternalName");
    assert_eq!(setup.put(Services, web), [""; 0]);
}

#[test]
fn the_selection_limits_namespaces_and_can_require_the_annotation() {
    let list = |it: &str| Vec::from_iter(it.split_whitespace().map(str::to_owned));
    let cases = [
        ("shop", "", "", false, 2),
        ("kube-system", "", "", false, 0),
        ("kube-system", "kube-system", "", false, 2),
        ("shop", "a b", "", false, 0),
        ("shop", "*", "", false, 2),
        ("kube-system", "*", "", false, 0),
        ("shop", "", "*", false, 0),
        ("shop", "shop", "shop", false, 0),
        ("shop", "", "", true, 0),
    ];
    for (namespace, allowed, denied, needs_annotation, count) in cases {
        let mut setup = Setup::new(Selection {
            allowed: list(allowed),
            denied: list(denied),
            needs_annotation,
        });
        let mut objects = [slice("db", "db-a", [(1, true), (2, true)]), service("db", &[])];
        objects.iter_mut().for_each(|it| it["metadata"]["namespace"] = json!(namespace));
        let [endpoints, db] = objects;
        setup.put(EndpointSlices, endpoints);
        assert_eq!(setup.put(Services, db).len(), count, "{namespace} {allowed:?} {denied:?}");
    }
    let mut setup = Setup::new(Selection { needs_annotation: true, ..Selection::default() });
    assert_eq!(setup.put(Services, service("web", &[("sync", "true")])), PODS);
}

#[test]
fn instances_follow_their_pods_while_their_name_or_port_is_in_doubt() {
    for (key, value) in
        [("name", "a b"), ("name", "Consul"), ("name", "secret"), ("port", "htp"), ("sync", "no")]
    {
        let mut setup = Setup::new(Selection::default());
        setup.put(Services, service("web", &[]));
        setup.api.put(Services, service("db", &[]));
        setup.api.put(EndpointSlices, slice("db", "db-a", [(9, true)]));
        let lines = setup.put(Services, service("web", &[(key, value)]));
        assert_eq!(lines, ["db-shop 10.0.0.9:8080 passing", PODS[0], PODS[1]], "{value}");
        let lines = setup.put(EndpointSlices, slice("web", "web-a", [(2, true), (3, true)]));
        assert_eq!(lines[1..], ["web-shop 10.0.0.2:8080 passing"], "{value}");
        let [problem] = &setup.problems()[..] else { panic!("{:?}", setup.problems()) };
        let cause = if value == "secret" { "Permission denied" } else { value };
        assert!(problem.starts_with("shop/web: ") && problem.contains(cause), "{problem}");

        setup.now = setup.now + Duration::from_secs(2);
        assert_eq!(setup.put(Services, service("web", &[])).len(), 3);
        assert_eq!(setup.problems(), [""; 0]);
    }
}

#[test]
fn other_invalid_annotations_are_ignored() {
    let long = "x".repeat(10_000);
    for pair in [
        ("weight", "0"),
        ("tags", &long),
        ("meta-a.b", "c"),
        ("meta-a", &long),
        ("meta-consul-x", ""),
    ] {
        let mut setup = Setup::new(Selection::default());
        assert_eq!(setup.put(Services, service("web", &[pair])), PODS);
        let problems = setup.problems();
        assert!(problems.len() == 1 && problems[0].ends_with("so it is ignored"), "{problems:?}");
        assert!(problems[0].len() < 200);
    }
}

#[test]
fn pods_stay_while_the_slices_have_the_old_name_of_a_port() {
    let (mut setup, mut web) = (Setup::new(Selection::default()), service("web", &[]));
    setup.put(Services, web.clone());
    web["spec"]["ports"][0]["name"] = json!("new");
    assert_eq!(setup.put(Services, web), PODS);
    assert!(setup.problems()[0].contains("lacks the port"));
}

#[test]
fn a_new_list_removes_what_was_deleted_since_the_last_event() {
    let mut setup = Setup::new(Selection::default());
    setup.put(Services, service("web", &[]));
    setup.api.delete(EndpointSlices, "shop", "web-a");
    setup.mirror.source.on_refusal(EndpointSlices, 410);
    assert_eq!(setup.settle(), PODS);
    assert_eq!(setup.put(Services, service("db", &[])), [""; 0]);
}

#[test]
fn instances_of_other_programs_stay_as_they_are() {
    let mut setup = Setup::new(Selection::default());
    for id in ["shop.web.10.0.0.1", "shop.web.other", "other"] {
        let row =
            json!({ "ID": id, "Service": "own", "Address": "a", "Port": 1, "ModifyIndex": 1 });
        setup.catalog.rows.insert(id.to_owned(), (row, None));
    }
    let own = "own a:1 null";
    assert_eq!(setup.put(Services, service("web", &[])), [own, own, PODS[1], own]);
    assert!(setup.problems()[0].ends_with("registered by another program"));
}

#[test]
fn many_pods_fill_several_transactions_and_then_cause_none() {
    let mut setup = Setup::new(Selection::default());
    setup.put(EndpointSlices, slice("web", "web-a", (0..200).map(|it| (it, true))));
    assert_eq!((setup.put(Services, service("web", &[])).len(), setup.catalog.index), (200, 4));
    setup.now = setup.now + Duration::from_hours(1);
    setup.settle();
    assert_eq!(setup.catalog.index, 4);
}

#[test]
fn a_document_that_is_no_list_does_not_count_as_an_empty_one() {
    let mut mirror = Catalog::default().new_mirror(Selection::default(), Mapping::default());
    for text in [
        "",
        "{}",
        "<html>",
        r#"{"metadata":{"resourceVersion":"1"}}"#,
        r#"{"metadata":{},"items":[]}"#,
    ] {
        mirror.source.begin(Services);
        mirror.source.on_bytes(Services, text.as_bytes()).unwrap();
        assert!(mirror.source.on_end(Services).is_err(), "{text}");
    }
}

#[test]
fn a_restore_during_a_read_causes_another_one() {
    let mut setup = Setup::new(Selection::default());
    assert_eq!(setup.put(Services, service("web", &[])), PODS);
    setup.mirror.read_again();
    assert_eq!(setup.mirror.poll(setup.now), Step::Read);
    setup.mirror.read_again();
    setup.catalog.read_into(&mut setup.mirror);
    setup.catalog.rows.clear();
    assert_eq!(setup.settle(), PODS);
}

#[test]
fn the_mapping_decides_names_tags_and_addresses() {
    let node = |name: &str, kinds: &[&str]| {
        let addresses = Vec::from_iter(kinds.iter().map(|it| json!({ "type": it, "address": it })));
        json!({ "metadata": { "name": name }, "status": { "addresses": addresses } })
    };
    for (kind, node_port_address, lines) in [
        ("NodePort", NodePortAddress::ExternalOnly, "web ExternalIP:30080 passing"),
        (
            "NodePort",
            NodePortAddress::InternalOnly,
            "web InternalIP:30080 critical, web InternalIP:30080 passing",
        ),
        (
            "LoadBalancer",
            NodePortAddress::ExternalFirst,
            "web 10.0.0.1:8080 passing, web 10.0.0.2:8080 critical",
        ),
    ] {
        let mapping = Mapping {
            adds_namespace: false,
            tag: "pod".into(),
            node_port_address,
            bypasses_load_balancers: true,
        };
        let (mut setup, mut web) =
            (Setup::with(Selection::default(), mapping), service("web", &[("tags", "a")]));
        web["spec"]["type"] = json!(kind);
        setup.put(Nodes, node("n0", &["InternalIP"]));
        setup.put(Nodes, node("n1", &["InternalIP", "ExternalIP"]));
        setup.put(EndpointSlices, slice("consul", "consul-a", [(9, true)]));
        setup.put(Services, service("consul", &[]));
        assert_eq!(setup.put(Services, web).join(", "), lines);
        assert!(setup.catalog.rows.values().all(|it| it.0["Tags"] == json!(["pod", "a"])));
    }
}

#[test]
fn services_that_get_the_same_name_by_chance_are_named() {
    let (mut setup, mut other) = (Setup::new(Selection::default()), service("a", &[]));
    other["metadata"]["namespace"] = json!("b-shop");
    setup.put(Services, service("a-b", &[]));
    setup.put(Services, other);
    let [first, second] = &setup.problems()[..] else { panic!("{:?}", setup.problems()) };
    assert!(first.starts_with("b-shop/a: shop/a-b has the name a-b-shop too"), "{first}");
    assert!(second.starts_with("shop/a-b: b-shop/a has"), "{second}");
    setup.put(Services, service("a-b", &[("name", "a-b-shop")]));
    assert_eq!(setup.problems(), [""; 0]);
}

#[test]
fn a_busy_service_holds_up_neither_another_one_nor_its_own_last_pods() {
    let mut setup = Setup::new(Selection::default());
    setup.api.put(Services, service("busy", &[]));
    setup.api.put(EndpointSlices, slice("busy", "busy-b", [(999, true)]));
    setup.put(Services, service("web", &[]));
    setup.api.delete(EndpointSlices, "shop", "busy-b");
    setup.api.delete(EndpointSlices, "shop", "web-a");
    let mut counts = Vec::new();
    for round in 0..4 {
        // Each change concerns all instances, and they need three transactions.
        setup.api.put(EndpointSlices, slice("busy", "busy-a", (100..250).map(|it| (it, true))));
        setup.api.put(Services, service("busy", &[("tags", &round.to_string())]));
        setup.receive();
        let Step::Write(body) = setup.mirror.poll(setup.now) else { panic!("it rests") };
        let (status, body) = setup.catalog.transact(&body);
        setup.mirror.on_response(setup.now, status, &body).unwrap();
        let outdated = ["shop.web.10.0.0.1", "shop.busy.10.0.0.999"];
        counts.push(outdated.iter().filter(|it| setup.catalog.rows.contains_key(**it)).count());
    }
    assert_eq!(counts, [2, 1, 0, 0]);
    setup.now = setup.now + Duration::from_secs(6);
    assert!(setup.mirror.is_behind(setup.now));
    setup.settle();
    assert!(!setup.mirror.is_behind(setup.now));
    assert!(setup.catalog.rows.values().all(|it| it.0["Tags"][1] == "3"));
}

#[test]
fn pauses_grow_and_a_watch_that_ends_early_is_followed_by_a_list() {
    let mut setup = Setup::new(Selection::default());
    setup.receive();
    let source = &mut setup.mirror.source;
    let pauses = [(); 6].map(|()| source.on_failure(Nodes, Some(429), String::new()).as_secs());
    assert_eq!(pauses, [0, 1, 2, 4, 8, 8]);
    for seconds in [30, 10] {
        assert!(source.begin_at(setup.now, Nodes, CLUSTER).unwrap().is_watch);
        source.on_open(Nodes);
        assert_eq!(source.error(), None);
        source.on_success(setup.now + Duration::from_secs(seconds), Nodes);
    }
    assert!(source.error().is_some() && !source.begin(Nodes).is_watch);
}
