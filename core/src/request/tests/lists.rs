//! Tests of pages and of long lists.

use tribune_api::http::Response;
use tribune_state::{Check, Registration, Service};

use super::*;

const LISTS: [&str; 11] = [
    "kv/?recurse",
    "kv/k/?keys",
    "kv/k/?keys&separator=/",
    "catalog/nodes?",
    "catalog/service/web?",
    "health/service/web?",
    "health/service/web?filter=Service.ID!=a",
    "health/checks/web?",
    "health/node/n?",
    "health/state/any?",
    "health/state/critical?",
];

/// A state with names that are hard to order and to escape. Values and checks have `len` more bytes.
fn filled(len: usize) -> View {
    let mut store = Store::default();
    let mut apply = |it: Command| store.apply(store.index().next(), &it.into());
    let keys: [&[u8]; 10] = [
        b"j",
        b"k/",
        b"k/a",
        b"k/a b+&",
        b"k/a/",
        b"k/a/1",
        b"k/a/2",
        b"k/a0",
        b"k/\xfe/\xff",
        b"k/\xff",
    ];
    for key in keys {
        apply(
            kv::Command::Set { key: key.into(), value: vec![0; 3 * len].into(), flags: 0 }.into(),
        );
    }
    for node in ["n", "N-1", "n/a", "O", "é"] {
        let services = ["B", "a", "a-1"].map(|id| Service {
            id: id.into(),
            name: "web".into(),
            ..Service::default()
        });
        let checks =
            [("1", "a-1"), ("2", "a"), ("3", "a"), ("4", "B"), ("5", "")].map(|(id, service)| {
                Check {
                    id: id.into(),
                    service_id: service.into(),
                    status: tribune_state::Status::Critical,
                    notes: "x".repeat(len),
                    ..Check::default()
                }
            });
        apply(
            Registration {
                node: node.into(),
                services: services.into(),
                checks: checks.into(),
                ..Registration::default()
            }
            .into(),
        );
    }
    View { snapshot: store.snapshot(), ..view(true) }
}

fn get(view: &View, target: &str) -> Answer {
    let target = format!("/v1/{target}");
    let (path, query) = target.split_once('?').unwrap();
    let Step::Done(answer) =
        step(&Request::new(Method::Get, path, query, Bytes::new()), None, view, Uuid(7))
    else {
        panic!("{target} waits")
    };
    answer
}

/// The rows of each page, without the brackets.
fn pages(view: &View, list: &str) -> Vec<String> {
    let (mut pages, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let Response { body, mut headers, .. } =
            get(view, &format!("{list}&after={after}")).response;
        let text = str::from_utf8(&body).unwrap().trim_end();
        pages.push(text[1..text.len() - 1].trim_end().to_owned());
        next = headers.pop().map(|it| it.1);
    }
    pages
}

#[test]
fn the_pages_of_a_list_have_each_row_once() {
    let view = filled(0);
    for (list, rows) in LISTS.into_iter().zip([10_usize, 9, 7, 5, 15, 15, 10, 20, 5, 25, 25]) {
        for limit in [1, 2, 5, 100] {
            let pages = pages(&view, &format!("{list}&limit={limit}"));
            assert_eq!(pages.len(), rows.div_ceil(limit), "{list}");
            assert_eq!(get(&view, list).response.body, format!("[{}]", pages.join(",")), "{list}");
        }
    }
}

#[test]
fn the_pieces_of_a_long_list_form_one_array_and_are_rendered_once() {
    let view = filled(100_000);
    for (list, end) in [("kv/?recurse", "]"), ("health/state/any?pretty", "\n]\n")] {
        let pieces = get(&view, list).pieces.unwrap();
        let [fast, slow] = [pieces.clone(), pieces].map(Vec::from_iter);
        assert!(2 < fast.len(), "{list}");
        assert!(fast.iter().map(|it| it.as_ptr()).eq(slow.iter().map(|it| it.as_ptr())));
        let want = format!("[{}{end}", pages(&view, &format!("{list}&limit=1")).join(","));
        assert!(fast.concat() == want.as_bytes(), "{list}");
    }
}

#[test]
fn a_cursor_need_not_be_that_of_a_row() {
    let view = filled(0);
    let cases = [
        ("kv/k/a/?keys&after=a&limit=1", r#"["k/a/"]"#),
        ("kv/k/a/?keys&after=k/a/11", r#"["k/a/2"]"#),
        ("kv/k/?keys&separator=/&after=k/a/1&limit=1", r#"["k/a0"]"#),
        ("kv/k/?recurse&after=z", "[]"),
    ];
    for (target, want) in cases {
        assert_eq!(get(&view, target).response.body, want, "{target}");
    }
}

#[test]
fn invalid_pages_are_refused() {
    for target in [
        "kv/?keys&limit=0",
        "kv/?keys&limit=x",
        "catalog/nodes?near=n&after=n",
        "health/connect/web?after=n",
    ] {
        assert_eq!(get(&view(true), target).response.status, 400, "{target}");
    }
}
