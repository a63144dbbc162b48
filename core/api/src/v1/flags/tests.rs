//! The expected results of `fractional` are those of `openfeature-flagd-core` 2.0.0.

use serde_json::json;

use super::edit::{Change, percentage};
use super::*;

/// The result of a rule for the flag `dark`, at second 1,000.
fn apply(rule: &Value, context: &Value) -> Value {
    check::rule(rule).unwrap();
    let input = Input { name: "dark", context, now: WallTime(1_000_999) };
    rule::evaluate(rule, split::Hash::Cbor, input, &mut 0).unwrap().0.into_owned()
}

/// The value of a stored flag as JSON with its reason, or the details of its failure.
fn resolve(stored: impl AsRef<[u8]>, context: &Value) -> Result<String, String> {
    let document = text::document(stored.as_ref()).map_err(|it| it.details)?;
    let input = Input { name: "dark", context, now: WallTime(0) };
    let it =
        Flag::of(&document).and_then(|it| it.resolve(input, &mut 0)).map_err(|it| it.details)?;
    Ok(format!("{} {}", it.value.unwrap_or(&Value::Null), it.reason.name()))
}

fn with_rule(rule: &Value) -> String {
    let variants = json!({ "on": true, "off": false });
    json!({ "state": "ENABLED", "variants": variants, "defaultVariant": "off", "targeting": rule })
        .to_string()
}

fn user(n: usize) -> Value {
    json!({ "targetingKey": format!("user-{n}") })
}

#[test]
fn users_stay_in_their_shares() {
    let rule = json!({ "fractional": Value::from_iter((0..10).map(|n| json!([n]))) });
    let shares: String = (0..40).map(|n| apply(&rule, &user(n)).to_string()).collect();
    assert_eq!(shares, "9673813893734311673620165334309488488948");
}

#[test]
fn subjects_of_each_type_stay_in_their_shares() {
    let shares = (0..1_000).map(|n| json!([n, 1]));
    let arguments = [json!({ "var": "subject" })].into_iter().chain(shares);
    let rule = json!({ "fractional": Value::from_iter(arguments) });
    let texts = [("", 154), ("a", 215), ("ab", 978), ("abc", 394)].map(|it| (json!(it.0), it.1));
    let others = [
        (json!("x".repeat(24)), 90),
        (json!("ü".repeat(200)), 29),
        (json!(23), 835),
        (json!(24), 430),
        (json!(-25), 636),
        (json!(256), 480),
        (json!(65_536), 429),
        (json!(u64::MAX), 444),
        (json!(i64::MIN), 80),
        (json!(2.0), 422),
        (json!(true), 194),
        (json!(false), 27),
        (json!(-0.25), 41),
        (json!(1.0 / 16_777_216.0), 895),
        (json!(1_023.5), 682),
        (json!(2_048.5), 595),
        (json!(0.1), 25),
        (json!(1e300), 692),
        (json!({ "bb": [null], "c": 1, "a": 2 }), 365),
    ];
    for (subject, want) in texts.into_iter().chain(others) {
        assert_eq!(apply(&rule, &json!({ "subject": subject })), want, "{subject}");
    }
}

/// Each line has a rule and its result.
const RULES: &str = r#"
{"var":"user.groups.1"} "beta"
{"var":["user.none",7]} 7
{"var":"$flagd.flagKey"} "dark"
{"var":"$flagd.timestamp"} 1000
{"missing":["age","empty","none"]} ["empty","none"]
{"missing_some":[1,["age","none"]]} []
{"missing_some":[2,["age","none"]]} ["none"]
{"if":[false,1,[],2,3]} 3
{"if":[0,1]} null
{"and":[1,"",2]} ""
{"or":[0,null,"a",2]} "a"
{"!":[[]]} true
{"==":[{"var":"age"},"30"]} true
{"==":[null,0]} false
{"===":[{"var":"age"},"30"]} false
{"===":[1,1.0]} true
{"==":[9007199254740993,9007199254740992]} false
{"==":["9007199254740993",9007199254740992]} false
{"<":[18,{"var":"age"},30]} false
{"<=":[18,{"var":"age"},30]} true
{"<":["10","9"]} true
{">":["ten",9]} false
{"-":[{"*":[2,{"+":[1,"2"]}]},0.5]} 5.5
{"%":[-7,3]} -1
{"/":[1,0]} null
{"max":[1,3,2]} 3
{"in":["beta",{"var":"user.groups"}]} true
{"in":["et","beta"]} true
{"in":[30,[1,{"var":"age"}]]} true
{"merge":[[1],2,[[3]]]} [1,2,[3]]
{"cat":["a",1.0,true]} "a1true"
{"substr":["äbcd",-3,-1]} "bc"
{"starts_with":["beta","be"]} true
{"ends_with":[{"var":"age"},"0"]} null
{"sem_ver":["v1.10",">","1.9.9"]} true
{"sem_ver":["1.0.0-rc.10",">","1.0.0-rc.9"]} true
{"sem_ver":["1.0.0-rc.1","<","1.0.0"]} true
{"sem_ver":["1.0.0+a","=",1]} true
{"sem_ver":["1.2.3","^","1.9.0"]} true
{"sem_ver":["1.2.3","~","1.9.0"]} false
{"sem_ver":[{"cat":["1.02.3"]},"=","1.2.3"]} null
{"fractional":[{"var":"age"},["x",{"-":5}],["y",1]]} "y"
{"fractional":[{"var":"age"},["x",0]]} null
{"fractional":[{"var":"age"},["x",{"/":[1,2]}]]} null
{"fractional":[{"var":"age"},["x",2147483647],["y",{"+":1}]]} null
{"fractional":[["x",1]]} null"#;

#[test]
fn operators_give_their_results() {
    let context = json!({ "age": 30, "empty": "", "user": { "groups": ["staff", "beta"] } });
    for (rule, want) in RULES.trim().lines().map(|it| it.split_once(' ').unwrap()) {
        assert_eq!(apply(&rule.parse().unwrap(), &context).to_string(), want, "{rule}");
    }
}

#[test]
fn a_value_means_the_same_however_it_was_saved() {
    let flag = format!("{:#}", with_rule(&json!({ "if": [true, "on"] })).parse::<Value>().unwrap());
    for (text, want) in [
        ("true", "true STATIC"),
        ("2.0", "2.0 STATIC"),
        ("blue", r#""blue" STATIC"#),
        ("[a]\nb", r#""[a]\nb" STATIC"#),
        ("", r#""" STATIC"#),
        (r#"{"state":"Ohio"}"#, r#"{"state":"Ohio"} STATIC"#),
        (&flag, "true TARGETING_MATCH"),
    ] {
        let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
        for saved in [text, &format!("{text}\n"), &windows] {
            assert_eq!(resolve(saved, &user(0)).as_deref(), Ok(want), "{saved:?}");
        }
    }
}

#[test]
fn a_broken_flag_says_what_is_wrong() {
    let valid = with_rule(&Value::Null);
    for (stored, want) in [
        (format!("// a comment\n{valid}"), "not JSON: expected value at line 1"),
        (valid.replace("\"off\",", "\"off\""), "not JSON: expected `,` or `}` at line 1"),
        (valid.replace("\"state\":\"ENABLED\",", ""), "state must be"),
        (valid.replace("targeting", "targetting"), "no field \"targetting\""),
        (valid.replace("\"off\",", "\"of\","), "defaultVariant must name"),
        (valid.replace("\"targeting\":null", "\"metadata\":{\"a\":[]}"), "metadata must be"),
        (valid.replace("\"targeting\":null", "\"hash\":\"md5\""), "hash must be"),
        (format!(r#"{{"flags":{{"a":{valid}}}}}"#), "a whole file"),
        ("state: DISABLED\nvariants:\n  a: 1".into(), "load YAML with"),
        (with_rule(&json!("on")), "targeting must be"),
        (with_rule(&json!({ "if": [false, [{ "$ref": "a" }]] })), "\"$ref\" does not exist"),
        (with_rule(&json!({ "some": [[], true] })), "no loops"),
        (with_rule(&json!({ "cat": ["o", "ut"] })), "gives \"out\", which is no variant"),
        (with_rule(&json!({ "merge": ["on"] })), "no variant"),
        ("a".repeat(65_537), "more than 65536 bytes"),
        ("[".repeat(65) + &"]".repeat(65), "more than 64 levels"),
    ] {
        let details = resolve(&stored, &user(0)).unwrap_err();
        assert!(details.contains(want), "{stored:.200}: {details}");
    }
    assert_eq!(resolve(b"\xff\xfea\0", &user(0)).unwrap_err(), "The flag is not UTF-8");
}

#[test]
fn a_rule_with_the_wrong_shape_is_an_error_although_no_context_reaches_it() {
    let rules = r#"{"==":[1,2],"in":[1,[2]]} {} {"==":[1]} {">":[3,2,1]} {"and":[]} {"<":[1,2,3,4]}
        {"in":["a","b","c"]} {"starts_with":["a",1]} {"var":"$flagd.time"} {"missing":[1]} {"missing_some":["a"]}
        {"sem_ver":["1","==","1"]} {"sem_ver":["1.x","=","1"]} {"sem_ver":["1","=",1.10]} {"fractional":[]}
        {"fractional":[["on",99.5]]} {"fractional":[["on","9"]]} {"fractional":[["on",-1]]} {"fractional":["a",["on"]]}
        {"fractional":[["on",2147483647],["off"]]} {"fractional":[[{"!":1,"!!":1}]]}"#;
    for rule in rules.split_whitespace() {
        let flag = with_rule(&json!({ "if": [true, "on", rule.parse::<Value>().unwrap()] }));
        assert_eq!(Flag::of(&flag.parse().unwrap()).unwrap_err().code, Code::Parse, "{rule}");
    }
}

#[test]
fn a_rule_cannot_multiply_its_context() {
    let copies = |count| {
        let text = json!({ "cat": vec![json!({ "var": "a" }); count] });
        resolve(with_rule(&json!({ "if": [text, "on"] })), &json!({ "a": "a".repeat(16_000) }))
    };
    assert_eq!(copies(30).unwrap(), "true TARGETING_MATCH");
    assert!(copies(3_000).unwrap_err().contains("more than 1000000 steps"));
}

#[test]
fn the_work_for_a_set_has_a_limit() {
    let (mut store, context) = (tribune_state::Store::default(), Context::new("dc1", "n1"));
    let query = Query { key: FOLDER.into(), body: Bytes::new(), now: WallTime(0) };
    let (query, value) = (endpoint::Query::from(query), Bytes::from(" ".repeat(62_000) + "1"));
    for (names, want) in [(0..400, r#"{"flags":["#), (400..410, "more than 25000000 steps")] {
        for name in names {
            let (key, value) = (format!("flags/{name}").into(), value.clone());
            let set = tribune_state::kv::Command::Set { key, value, flags: 0 };
            store.apply(store.index().next(), &tribune_state::Command::from(set).into());
        }
        let answer = query.evaluate(store.view().all(), &Default::default(), &context, false);
        assert!(String::from_utf8_lossy(&answer.body).contains(want), "{want}");
    }
}

#[test]
fn a_context_has_limits() {
    let nested = |depth| format!("{{\"a\":{}{}}}", "[".repeat(depth), "]".repeat(depth));
    assert!(text::context(&nested(63)).is_ok());
    for (context, want) in
        [(nested(64), "64 levels"), (nested(8_000), "recursion"), (nested(9_000), "16384 bytes")]
    {
        let failure = text::context(&context).unwrap_err();
        assert!(failure.code == Code::InvalidContext && failure.details.contains(want), "{want}");
    }
}

#[test]
fn a_greater_percentage_keeps_the_users_of_a_smaller_one() {
    let (mut stored, mut before) = ("false".to_owned(), Vec::new());
    for (percent, count) in [(0.0, 0..1), (2.5, 10..40), (30.0, 250..350), (100.0, 1_000..1_001)] {
        stored = Change::Percentage(percent).apply(stored.as_bytes()).unwrap();
        assert_eq!(percentage(stored.parse().unwrap()), Some(("on".to_owned(), percent)));
        let is_on = |n: &usize| resolve(&stored, &user(*n)).unwrap() == "true SPLIT";
        let users: Vec<_> = (0..1_000).filter(is_on).collect();
        assert!(count.contains(&users.len()) && before.iter().all(|it| users.contains(it)));
        before = users;
    }
}

#[test]
fn zero_and_a_hundred_percent_hold_for_callers_without_a_targeting_key() {
    for (stored, percent, want) in
        [("true", 0.0, "false DEFAULT"), ("false", 100.0, "true DEFAULT")]
    {
        let stored = Change::Percentage(percent).apply(stored.as_bytes()).unwrap();
        assert_eq!(resolve(&stored, &json!({})).unwrap(), want);
    }
}

#[test]
fn the_kill_switch_gives_false_to_each_caller_and_keeps_the_rule() {
    let press = |it: &str| Change::KillSwitch.apply(it.as_bytes()).unwrap();
    let split = Change::Percentage(99.0).apply(b"true").unwrap();
    let single = r#"{"state":"ENABLED","variants":{"off":true},"defaultVariant":"off"}"#;
    let exported = file::export(b"true").unwrap().to_string();
    for stored in [&split, single, &exported, &press(&split).replace("ENABLED", "DISABLED")] {
        for context in [json!({}), user(1)] {
            assert!(resolve(press(stored), &context).unwrap().starts_with("false"), "{stored}");
            assert!(
                resolve(press(&press(stored)), &context).unwrap().starts_with("true"),
                "{stored}"
            );
        }
    }
    assert_eq!(press(&press(&split)), split);
}

#[test]
fn a_change_keeps_the_rest_of_a_flag() {
    let split = |on, off| json!({ "fractional": [{ "var": "team" }, ["on", on], ["off", off]] });
    let flag = |on, off| with_rule(&json!({ "if": [{ "var": "staff" }, "on", split(on, off)] }));
    assert_eq!(Change::Percentage(40.0).apply(flag(1, 3).as_bytes()), Some(flag(40, 60)));
    let disabled = flag(1, 3).replace("ENABLED", "DISABLED");
    assert_eq!(Change::Switch.apply(flag(1, 3).as_bytes()), Some(disabled));
    assert_eq!(Change::Switch.apply(b"true\r\n").as_deref(), Some("false"));

    let three = json!({ "fractional": [["on", 1], ["off", 1], ["on", 1]] });
    let twice = json!({ "if": [true, split(1, 1), split(1, 1)] });
    for stored in
        [with_rule(&three), with_rule(&twice), with_rule(&json!({ "var": "a" })), "7".into()]
    {
        assert_eq!(Change::Percentage(40.0).apply(stored.as_bytes()), None, "{stored}");
    }
}

#[test]
fn only_the_answer_for_a_whole_set_has_a_tag() {
    let answer = |path, known: &str, body: &'static str| {
        let mut response = Response::json(200, body);
        revalidate(&Request::new(Post, path, "", Bytes::new()), known, &mut response);
        (response.status, response.body.len(), response.headers.pop().map(|it| it.1))
    };
    let tag = answer(ALL, "", "{}").2.unwrap();
    for path in [ALL, "/v1/flags/a/ofrep/v1/evaluate/flags"] {
        assert_eq!(answer(path, &format!("\"a\", W/{tag}"), "{}"), (304, 0, Some(tag.clone())));
        assert_eq!(answer(path, &tag, "[]").0, 200);
    }
    assert_eq!(answer("/ofrep/v1/evaluate/flags/a", &tag, "{}"), (200, 2, None));
}

#[test]
fn only_an_imported_flag_makes_texts_like_flagd() {
    for (rule, want) in [
        (json!({ "cat": [" a", { "var": "absent" }] }), "a"),
        (json!({ "cat": ["a", 1e-7] }), "a0.0000001"),
        (json!({ "substr": [{ "var": "absent" }, 0] }), ""),
        (json!({ "substr": ["abc", 4] }), "abc"),
    ] {
        let flag = with_rule(&json!({ "if": [{ "===": [rule, want] }, "on"] }));
        let imported = file::import(&format!(r#"{{"flags":{{"a":{flag}}}}}"#), "text").unwrap();
        let results = [&flag, &imported["a"]].map(|it| resolve(it, &user(0)).unwrap());
        assert_eq!(results, ["false DEFAULT", "true TARGETING_MATCH"], "{rule}");
    }
}

#[test]
fn an_operator_without_a_body_is_an_error() {
    for name in ["and", "or", "if", "+", "-", "min", "max", "merge", "cat"] {
        assert!(check::rule(&json!({ name: null })).is_err(), "{name}");
    }
}
