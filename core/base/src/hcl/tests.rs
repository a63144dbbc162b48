use proptest::prelude::*;
use serde_json::json;

use super::*;

#[track_caller]
fn check(cases: &[(&str, Value)]) {
    for (text, want) in cases {
        assert_eq!(parse(text, Format::Hcl).as_ref(), Ok(want), "{text}");
    }
}

#[test]
fn hcl_and_json_give_the_same_values() {
    let hcl = r#"
        datacenter = "dub1"
        ports { http = 8501 }
        service { name = "web" }
        service { name = "db" }
    "#;
    let json = r#"{
        "datacenter": "dub1",
        "ports": { "http": 8501 },
        "service": [{ "name": "web" }, { "name": "db" }]
    }"#;
    assert_eq!(parse(hcl, Format::Hcl), parse(json, Format::Json));
    assert_eq!(parse(json, Format::Hcl), parse(json, Format::Json));
}

#[test]
fn separators_between_items_are_optional() {
    check(&[
        ("", json!({})),
        (r#"a = "/tmp/x" b = "y""#, json!({ "a": "/tmp/x", "b": "y" })),
        ("ports{grpc=-1 dns=8600}", json!({ "ports": { "grpc": -1, "dns": 8600 } })),
        ("t { a = \"x\" b = true }", json!({ "t": { "a": "x", "b": true } })),
        ("a = 1, b = 2,\nc = 3", json!({ "a": 1, "b": 2, "c": 3 })),
        ("a = 1\r\nb {\r\n}\r\n", json!({ "a": 1, "b": {} })),
        ("\u{feff}a = 1", json!({ "a": 1 })),
        (r#"ttl { "*" = "5s" "a b" = "1s" }"#, json!({ "ttl": { "*": "5s", "a b": "1s" } })),
        (r#"a.b-c_d = 1 ü = 2"#, json!({ "a.b-c_d": 1, "ü": 2 })),
        (
            r#"service { name="web" port=80 tags=["a","b",] meta { k = "v" } }"#,
            json!({ "service": { "name": "web", "port": 80, "tags": ["a", "b"], "meta": { "k": "v" } } }),
        ),
        ("# one\na = 1 // two\n/* three\n * lines */ b /**/ = 2 #", json!({ "a": 1, "b": 2 })),
    ]);
}

#[test]
fn blocks_with_the_same_name_become_a_list() {
    check(&[
        ("s { a = 1 } s { a = 2 }", json!({ "s": [{ "a": 1 }, { "a": 2 }] })),
        ("s { a = 1 } x = 1 s {} s {}", json!({ "s": [{ "a": 1 }, {}, {}], "x": 1 })),
        (
            r#"key_prefix "a/" { policy = "read" }"#,
            json!({ "key_prefix": { "a/": { "policy": "read" } } }),
        ),
        (
            r#"key "a" { p = 1 } key_prefix "" { p = 2 } key "b" { p = 3 }"#,
            json!({ "key": { "a": { "p": 1 }, "b": { "p": 3 } }, "key_prefix": { "": { "p": 2 } } }),
        ),
        (
            r#"key "a" { p = 1 } key "a" { p = 2 }"#,
            json!({ "key": { "a": [{ "p": 1 }, { "p": 2 }] } }),
        ),
        (
            r#"a b "c" { d = 1 } a b e { f = 2 }"#,
            json!({ "a": { "b": { "c": { "d": 1 }, "e": { "f": 2 } } } }),
        ),
    ]);
}

/// Each case has the text, its value, and the value that the first releases gave it.
#[test]
fn a_repeated_name_loses_no_object_and_no_element() {
    let cases = [
        ("a = 1 a = 3", json!(3), json!(3)),
        ("a = [1] a = [2, 3]", json!([1, 2, 3]), json!([2, 3])),
        ("a = [1] a = null", json!([1]), json!(null)),
        ("a = { x = 1 } a = { x = 2 }", json!([{ "x": 1 }, { "x": 2 }]), json!({ "x": 2 })),
        ("a = [{}] a {} a {}", json!([{}, {}, {}]), json!([{}, {}])),
        ("a = 1 a { x = 1 }", json!([1, { "x": 1 }]), json!({ "x": 1 })),
        ("a { x = 1 } a = 1", json!([{ "x": 1 }, 1]), json!(1)),
        ("a { x = 1 } a b {}", json!([{ "x": 1 }, { "b": {} }]), json!({ "b": {} })),
        ("a b {} a { x = 1 }", json!([{ "b": {} }, { "x": 1 }]), json!({ "x": 1 })),
        (r#"{"a": [1], "a": [2]}"#, json!([1, 2]), json!([2])),
        (r#"{"a": {"b": {}, "b": {}}}"#, json!({ "b": [{}, {}] }), json!({ "b": {} })),
    ];
    for (text, now, before) in cases {
        assert_eq!(parse(text, Format::Hcl), Ok(json!({ "a": now })), "{text}");
        assert_eq!(parse_replacing(text), Ok(json!({ "a": before })), "{text}");
    }
}

#[test]
fn json_in_place_of_hcl_may_have_a_last_comma() {
    let text = r#"{"a": ["\\", "\",]", ], }"#;
    assert_eq!(parse(text, Format::Hcl), Ok(json!({ "a": ["\\", "\",]"] })));
    assert!(parse(text, Format::Json).is_err());
}

#[test]
fn values_of_all_types_are_parsed() {
    check(&[
        ("a = true b = false c = null", json!({ "a": true, "b": false, "c": null })),
        ("a = [] b = [1, [2], {c = 3},]", json!({ "a": [], "b": [1, [2], { "c": 3 }] })),
        ("a = [ # one\n 1,\n /* two */ 2\n]", json!({ "a": [1, 2] })),
        ("a = { b = 1, \"c\" = 2 }", json!({ "a": { "b": 1, "c": 2 } })),
        (
            "a = { b : 1\n \"c\": { d { e = 2 } } }",
            json!({ "a": { "b": 1, "c": { "d": { "e": 2 } } } }),
        ),
        ("a = 0 b = -7 c = 18446744073709551615", json!({ "a": 0, "b": -7, "c": u64::MAX })),
        ("a = -9223372036854775808", json!({ "a": i64::MIN })),
        ("a = 0x1F b = -0Xff c = 0755 d = 00", json!({ "a": 31, "b": -255, "c": 493, "d": 0 })),
        ("a = 1.5 b = -0.25 c = 1e3", json!({ "a": 1.5, "b": -0.25, "c": 1000.0 })),
        ("a = 2.5E-1 b = 1e+2 c = 0.0", json!({ "a": 0.25, "b": 100.0, "c": 0.0 })),
    ]);
}

#[test]
fn strings_and_heredocs_are_parsed() {
    check(&[
        (r#"a = "" b = "ü # // /* {""#, json!({ "a": "", "b": "ü # // /* {" })),
        (r#"a = "\"\\\n\r\t" b = "\u00fc\U0001F600""#, json!({ "a": "\"\\\n\r\t", "b": "ü😀" })),
        (r#"a = "\x41\101\xc3\251\a\v""#, json!({ "a": "AAé\x07\x0b" })),
        (r#"a = "$ $x ${b} $${c}""#, json!({ "a": "$ $x ${b} $${c}" })),
        (r#"a = "x${f("y", {z = "\n"})}w""#, json!({ "a": r#"x${f("y", {z = "\n"})}w"# })),
        (
            "a = <<EOF\n one \"x\"\n\n  two ${y}\nEOF\nb = 1",
            json!({ "a": " one \"x\"\n\n  two ${y}\n", "b": 1 }),
        ),
        ("a = <<EOF\nEOF", json!({ "a": "" })),
        ("a = <<EOF\r\nx\r\n EOF\r\n", json!({ "a": "x\n" })),
        ("a = <<EOF\nEOF2\nEOF", json!({ "a": "EOF2\n" })),
        // The indentation of the closing mark is removed from all lines, unless one has less.
        ("a = <<-EOF\n    x\n      y\n    EOF", json!({ "a": "x\n  y\n" })),
        ("a = <<-EOF\n    x\n  EOF", json!({ "a": "  x\n" })),
        ("a = <<-EOF\n  x\n y\n  EOF", json!({ "a": "  x\n y\n" })),
        ("a = [<<E\nx\nE\n, <<E\ny\nE\n]", json!({ "a": ["x\n", "y\n"] })),
    ]);
}

#[test]
fn a_syntax_error_has_a_position() {
    let number = "line 1, column 5: expected a number of at most 64 bits, or a string in quotes";
    let cases = [
        ("a = 1\nb = {", "line 2, column 6: expected a name or `}`, found the end of the text"),
        ("a", "line 1, column 2: expected `=` or `{`, found the end of the text"),
        ("a b = 1", "line 1, column 5: expected `{`, found `=`"),
        ("a = yes", "line 1, column 5: expected a value, found a word without quotes"),
        ("ü = \"ü\" @", "line 1, column 9: expected a name or the end of the text, found `@`"),
        ("a = 1 }", "line 1, column 7: expected a name or the end of the text, found `}`"),
        ("a {\r\n  1 = 2\r\n}", "line 2, column 3: expected a name or `}`, found a number"),
        ("a = 1,, b = 2", "line 1, column 7: expected a name or the end of the text, found `,`"),
        ("a = [1 2]", "line 1, column 8: expected `,` or `]`, found a number"),
        ("a = [,]", "line 1, column 6: expected a value, found `,`"),
        ("a = [1", "line 1, column 7: expected `,` or `]`, found the end of the text"),
        ("\n a = \"x\n\"", "line 2, column 6: expected a closing `\"` on the line of the string"),
        ("a = \"x", "line 1, column 5: expected a closing `\"` on the line of the string"),
        ("a = \"x${y {}\"", "line 1, column 7: expected a closing `}` after `${`"),
        ("a = \"\\ud800\"", "line 1, column 6: expected a character's number in 4 hex digits"),
        ("a = \"\\U+0000041\"", "line 1, column 6: expected a character's number in 8 hex digits"),
        ("a = \"\\xff\"", "line 1, column 5: expected escapes that form UTF-8"),
        ("a /* b", "line 1, column 3: expected `*/` after `/*`"),
        ("a = <<", "line 1, column 7: expected a word and the end of the line after `<<`"),
        ("a = <<E x\nE", "line 1, column 8: expected a word and the end of the line after `<<`"),
        ("a = <<E\nx", "line 1, column 5: expected a line `E` after this one"),
        ("a = - 1", "line 1, column 5: expected a value, found `-`"),
        ("a = 08", number),
        ("a = 0x", number),
        ("a = 1.", number),
        ("a = 1e", number),
        ("a = 10s", number),
        ("a = 1e999", number),
        ("a = 18446744073709551616", number),
    ];
    for (text, want) in cases {
        assert_eq!(parse(text, Format::Hcl).unwrap_err().to_string(), want, "{text}");
    }
    let error = parse("a = \"\\q\"", Format::Hcl).unwrap_err().to_string();
    assert!(error.starts_with("line 1, column 6: expected one of `\\\"`"), "{error}");
    let error = parse("{\n\"a\" 1}", Format::Hcl).unwrap_err().to_string();
    assert!(error.contains("line 2 column 5"), "{error}");
}

#[test]
fn nesting_has_a_limit() {
    let forms: [fn(usize) -> String; 4] = [
        |n| format!("a = {}{}", "[".repeat(n), "]".repeat(n)),
        |n| format!("{}{}", "a {".repeat(n), "}".repeat(n)),
        |n| format!("{}{}", "a = {".repeat(n), "}".repeat(n)),
        |n| format!("a {}{{}}", "b ".repeat(n - 1)),
    ];
    for form in forms {
        assert!(parse(&form(64), Format::Hcl).is_ok(), "{}", form(64));
        for n in [65, 100_000] {
            let error = parse(&form(n), Format::Hcl).unwrap_err().to_string();
            assert!(error.ends_with("expected at most 64 levels"), "{error}");
        }
    }
}

/// Parts of valid and invalid texts.
const PIECES: &[&str] = &[
    "a", "b", "true", "null", "\"x\"", "\"", "\\", "\\u", "${", "$", "{", "}", "[", "]", "=", ":",
    ",", "\n", "\r\n", " ", "#", "//", "/*", "*/", "<<E\n", "<<-E\n", "\nE\n", " E", "-", "0",
    "0x", "17", "1.5", "e", "\u{feff}", "ü", "😀",
];

fn any_value() -> impl Strategy<Value = Value> {
    let text = "[ -#%-~ü\n]{0,6}";
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f32>().prop_map(Value::from),
        text.prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 32, 5, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            prop::collection::btree_map(text, inner, 0..5)
                .prop_map(|it| it.into_iter().collect::<Value>()),
        ]
    })
}

proptest! {
    #[test]
    fn any_text_gives_an_object_or_an_error_with_a_position(
        text in prop_oneof![
            any::<String>(),
            prop::collection::vec(prop::sample::select(PIECES), 0..40).prop_map(|it| it.concat()),
        ],
    ) {
        match parse(&text, Format::Hcl) {
            Ok(value) => prop_assert!(value.is_object()),
            Err(error) => prop_assert!(error.to_string().contains("column"), "{error}"),
        }
    }

    #[test]
    fn json_values_are_valid_in_hcl(value in any_value()) {
        let text = format!("\"a\" : {value}");
        prop_assert_eq!(parse(&text, Format::Hcl), Ok(json!({ "a": value })));
    }
}
