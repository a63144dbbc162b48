use proptest::proptest;

use super::{ListFormat, check, expand, is_flag_off};

fn expanded(name: &str, content: impl AsRef<[u8]>) -> String {
    match expand(name, content.as_ref(), ListFormat::Json).unwrap() {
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
        (".env", "N='it\\'s'\nP='C:\\dir\\' # c\nT=`a` # `c`\n", "N=it's|P=C:\\dir\\|T=`a`"),
        ("a.properties", "a=1\n# c\n#---\nb=2\n", "a=1|b=2"),
        // YAML 1.2 asks for more indentation, but Spring and `PyYAML` do not.
        (
            "a.yml",
            "l: [\n  \"a\",\n  'b'\n]\nm: {\n  \"k\": \"v\"\n}\nt: \"c\nd\"\nu: \"\\ud83d\\ude00\"\n",
            "l=[\"a\",\"b\"]|m/k=v|t=c d|u=😀",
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
fn properties_in_another_encoding_are_refused_with_a_remedy() {
    let (latin_1, gbk) = (&b"a=1\nb=\xfc\n"[..], &b"a=1\nb=\xd6\xf7\xbf\xe2\n"[..]);
    let want =
        "line 2 is not valid UTF-8: convert the file with `iconv -f <its encoding> -t UTF-8`";
    for content in [latin_1, gbk] {
        assert!(expanded("a.properties", content).ends_with(want));
        assert!(check("a.properties", content, None).unwrap_err().ends_with(want));
    }
    assert!(expanded("a.properties", b"a\0=\0b\0").contains("line 1 is UTF-16"));
    assert_eq!(expanded("a.properties", "a=\\u00fc主库\n"), "a=ü主库");
}

#[test]
fn the_items_of_a_list_can_have_keys_of_their_own() {
    let text = b"hosts: [a, {name: b, ports: [1]}, [c]]\nnone: []\n";
    let settings = expand("a.yml", text, ListFormat::Indexed).unwrap().unwrap();
    let lines = Vec::from_iter(settings.iter().map(|it| format!("{}={}", it.path, it.value)));
    let want = ["hosts[0]=a", "hosts[1]/name=b", "hosts[1]/ports[0]=1", "hosts[2][0]=c", "none="];
    assert_eq!(lines, want);
}

#[test]
fn an_unfinished_merge_is_refused_in_each_format() {
    let text = "x=0\n<<<<<<< HEAD\na=1\n=======\nb=2\n>>>>>>> other\n";
    let marker = "line 2: git has left a conflict marker";
    for name in ["a.properties", ".env", "a.yml", "a.json", "a.toml", "a.hcl", "a.conf", "a"] {
        assert!(check(name, text.as_bytes(), None).unwrap_err().contains(marker), "{name}");
    }
    assert!(expanded("a.properties", text).contains(marker));
    assert!(expanded("a.properties", "a=1\n>>>>>>> other\n").contains(marker));
    assert_eq!(check("mail.txt", b"Title\n=======\n>>>>>>> quoted\n", None), Ok(()));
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
        (".env", "A=`a #b`\n", "line 1: programs disagree about # between backticks"),
        ("a.json", "{\"a\": 1,\n}", "line 2: a comma follows the last item"),
        ("a.json", "{\"a\": [1, ]}", "line 1: a comma follows the last item"),
        ("a.json", "{\n  // c\n  \"a\": 1}", "line 2: JSON allows no comments"),
        ("a.json", "{\"a\": 1 /* c */}", "line 1: JSON allows no comments"),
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
        ("a.toml", "[db]\r\npool = 10\r\n", "", None),
        ("a.toml", "[db]\npool = 2O\n", "", Some("Not TOML: line 2")),
        ("a.toml", "a = 1\n\na = 2\n", "", Some("Not TOML: line 3: duplicate key")),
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

#[test]
fn placeholders_excuse_only_the_errors_that_they_cause() {
    for template in [
        "size = ${BATCH}",
        "size = ${A:-${B:-${C}}}",
        "{# if it is set #}\nsize = {{{ size }}}",
        "url = \"postgres://${HOST}/shop\"\nrate = ${A}.${B:-5}",
        "[${A}]\nx = 1\n[${B}]\nx = 1\n${KEY}_max = <%= max %>\n${MORE} # of the tenant",
        "name = \"{{ key \"a/b\" }}\"\n{{ key \"block\" }}",
        "{{ range ls \"a\" -}}\n{{ .Key }} = {{ .Value }}\n{{- end }}",
        "a = [{{ range $i, $it := x }}{{ if $i }}, {{ end }}\"{{ $it }}\"{{ end }}]",
        "{{ $n := 1 }}{{/* two\nlines */}}a = {{ if x }}true{{ else }}false{{ end }}",
        "{% if a %}\nx = 1\n{% else %}\n{% if b %}x = 2{% endif %}\nx = 3\n{% endif %}",
        "<% all.each do |it| %>\n[[pool]]\nsize = <%= it %>\n<% end %>",
        "{{#on}}x = 1{{/on}}{{^on}}x = 2{{/on}}",
        "price = \"${\"\nsize = ${A}",
    ] {
        let check = |text: &str| super::check_filled_toml("a.toml", text.as_bytes()).unwrap();
        assert_eq!(check(template), Ok(()), "{template}");
        for mistake in ["pool = 1O", "[cache", "url = \"${HOST}", "size = ${BATCH", "${A} ${B} = 1"]
        {
            let after = format!("Not TOML: line {}:", template.lines().count() + 1);
            for (text, want) in [
                (format!("{template}\n{mistake}"), &*after),
                (format!("{mistake}\n{template}"), "Not TOML: line 1:"),
            ] {
                assert!(
                    check(&text).is_err_and(|it| it.starts_with(want)),
                    "{text}: {:?}",
                    check(&text)
                );
            }
        }
    }
    for (key, text) in [("a.json", r#"{"a": "${A}",}"#), ("a.yml", "a: ${A}\nb: [")] {
        assert!(check(key, text.as_bytes(), None).is_err(), "{text}");
        assert_eq!(super::check_filled_toml(key, text.as_bytes()), None);
    }
}

#[test]
fn a_flag_is_off_if_no_caller_can_get_true() {
    let staff = r#"{"var": "staff"}"#;
    for (default, rule, want) in [
        ("off", "{}", true),
        ("on", "{}", false),
        ("on", r#"{"if": [true, "off", null]}"#, true),
        ("off", r#"{"fractional": [["on", 0], ["off", 100]]}"#, true),
        ("on", r#"{"fractional": [["on", 0], ["off", 100]]}"#, false),
        ("off", r#"{"fractional": [["on", 1], ["off", 99]]}"#, false),
        ("off", &format!(r#"{{"if": [{staff}, {{"fractional": [["on", 0], ["off"]]}}]}}"#), true),
        ("off", &format!(r#"{{"if": [{staff}, "on", "off"]}}"#), false),
        ("off", staff, false),
    ] {
        let variants = r#""state": "ENABLED", "variants": {"on": true, "off": false}"#;
        let flag = format!(r#"{{{variants}, "defaultVariant": "{default}", "targeting": {rule}}}"#);
        assert_eq!(is_flag_off("flags/a", flag.as_bytes()), want, "{flag}");
    }
    assert_eq!(["flags/a", "a"].map(|it| is_flag_off(it, b"false\n")), [true, false]);
}

proptest! {
    #[test]
    fn a_file_that_can_be_expanded_passes_the_check(text in r#"([aé1u&*!#=:,'"\\\[\]{} \n-]|: |<<|---){0,24}"#) {
        for name in ["a.json", "a.yml", "a.properties", ".env"] {
            let checked = check(name, text.as_bytes(), None);
            assert!(expand(name, text.as_bytes(), ListFormat::Json).unwrap().is_err() || checked.is_ok(), "{name}");
        }
    }
}
