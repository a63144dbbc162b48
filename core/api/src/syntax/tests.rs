use proptest::proptest;

use super::{check, expand};

fn expanded(name: &str, content: impl AsRef<[u8]>) -> String {
    match expand(name, content.as_ref()).unwrap() {
        Ok(all) => {
            all.iter().map(|it| format!("{}={}", it.path, it.value)).collect::<Vec<_>>().join("|")
        }
        Err(error) => error,
    }
}

#[test]
fn settings_keep_their_spelling_in_each_encoding() {
    let cases = [
        (
            "a.yml",
            "v: 1.10\nno: NO\ndb:\n  host:\n  mode: 0755\n---\n",
            "v=1.10|no=NO|db/host=|db/mode=0755",
        ),
        (
            "a.yml",
            "l: [1.10, NO, '7', ~, {é: true}]\nt: |\n  a\n  b\n",
            "l=[1.10,\"NO\",\"7\",null,{\"é\":true}]|t=a\nb\n",
        ),
        (
            "a.YAML",
            "a: &a {x: 1, y: 2}\nb:\n  <<: [*a, {x: 9}]\n  y: 3\n",
            "a/x=1|a/y=2|b/y=3|b/x=1",
        ),
        (
            "a.json",
            "{\n\t\"a\": {\"b\": 1.10, \"c\": \"\\ud83d\\ude00\"}, \"l\": [1e3, \"null\"]}",
            "a/b=1.10|a/c=😀|l=[1e3,\"null\"]",
        ),
        (
            "a.properties",
            "# C:\\users\\\na.b = 1 \nc\\:d:e\\\n   #f\ng \\ud83d\\ude00\\\\\nh\n",
            "a.b=1 |c:d=e#f|g=😀\\|h=",
        ),
        (
            ".env",
            "export A=$HOME#1 # c\nB=\"x\\n\\\"\ny\" # c\n\nC='\\n'\nD=\n",
            "A=$HOME#1|B=x\n\"\ny|C=\\n|D=",
        ),
    ];
    for (name, text, want) in cases {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(check(name, windows.as_bytes(), None), Ok(()));
        for content in [text.into(), text.replace('\n', "\r").into(), windows.into_bytes(), utf16] {
            assert_eq!(expanded(name, content), want);
        }
    }
}

#[test]
fn what_would_lose_a_setting_is_refused_with_its_line() {
    let bomb: String = (1..40).map(|n| format!("a{n}: &{n} [*{0}, *{0}]\n", n - 1)).collect();
    let cases = [
        ("a.yml", "a: 1\n---\na: 2\n", "line 3: a second document"),
        ("a.yml", "a: {b: 1}\na/b: 2\n", "line 2: the key \"a/b\" is repeated"),
        ("a.yml", "a: 1\nb: !secret c\n", "line 2: a key cannot keep this tag"),
        ("a.yml", "a=1\n", "line 1: expected names"),
        ("a.yml", &format!("a: &0 x\n{bomb}"), "more than 16 MiB"),
        ("a.json", "{\"a\": {},\n\"a\": 2}", "line 2: the key \"a\" is repeated"),
        ("a.json", &("[".repeat(999) + &"]".repeat(999)), "more than 128 deep"),
        ("a.properties", "a=1\n#---\nb=2\n", "line 3: a second document"),
        ("a.properties", "\na=C:\\users\n", "line 2: \\u needs"),
        (".env", "A=1\nB=\"2\nC=3\n", "line 2: the quote is not closed"),
    ];
    for (name, text, want) in cases {
        assert!(expanded(name, text).contains(want), "{text}: {}", expanded(name, text));
    }
}

#[test]
fn a_value_is_checked_by_its_name_its_previous_value_or_its_beginning() {
    let flag =
        r#"{"state": "ENABLED", "key": "a", "variants": {"off": false}, "defaultVariant": "of"}"#;
    let cases = [
        ("orders.yml", "spring:\n  a: 1\nspring:\n  b: 2\n", "", Some("Not YAML: line 3: the key")),
        ("orders.yml", "a: 1\n---\na: !tag 2\n", "", None),
        ("flags/a", flag, "", Some("Not a valid flag: defaultVariant")),
        ("flags/a", "blue", flag, None),
        ("config/orders,prod/data", "a:\n  b: 1\n c: 2\n", "", Some("Not YAML: line 3")),
        ("orders", "a: [", "a:\n  b: 1\n", Some("Not YAML")),
        ("orders", "{\"a\": 1,}", "", Some("Not JSON: line 1")),
        ("a.hcl", "a = {", "", Some("Not HCL: line 1")),
        ("a.json", "1\0", "", Some("UTF-16")),
        ("a.properties", "a=1\n#---\na=2\na=3\n", "", Some("line 4: the key")),
        ("application.ini", "[\"section\"]\na=1", "", None),
        ("address", "[::1]:80", "", None),
        ("banner", "Note: closed: today", "Note: open", None),
        ("app.env", "staging", "", None),
    ];
    for (key, value, previous, want) in cases {
        match (check(key, value.as_bytes(), Some(previous.as_bytes())), want) {
            (Ok(()), None) => {}
            (Err(error), Some(want)) if error.contains(want) => {}
            (other, _) => panic!("{key}: {other:?}"),
        }
    }
}

proptest! {
    #[test]
    fn a_file_that_can_be_expanded_passes_the_check(text in r#"([aé1u&*!#=:,'"\\\[\]{} \n-]|: |<<|---){0,24}"#) {
        for name in ["a.json", "a.yml", "a.properties", ".env"] {
            let checked = check(name, text.as_bytes(), None);
            assert!(expand(name, text.as_bytes()).unwrap().is_err() || checked.is_ok(), "{name}");
        }
    }
}
