//! What the original cannot show. `tests/templates.txt` has the outputs that it shares with us.

use tribune_base::time::WallTime;

use super::{BUILT_IN, Hindrance, Options, Template, names};
use crate::fuzz::sample;

fn render(text: &str, options: Options) -> Result<String, String> {
    // This is 3 February 2027, 16:05:06.070.
    let rendering = Template::parse(text, options)?.render(&sample(), WallTime(1_801_670_706_070));
    match rendering.result {
        Ok(bytes) => Ok(String::from_utf8(bytes).unwrap()),
        Err(Hindrance::Error(error)) => Err(error),
        Err(Hindrance::Missing(sources)) => Err(format!("missing {}", sources[0])),
    }
}

#[test]
fn each_function_is_compared_with_the_original_and_is_in_the_book() {
    let has = |text: &str, name| {
        text.split(|it: char| !it.is_alphanumeric() && it != '_').any(|it| it == name)
    };
    for name in names() {
        // The original has dropped the old spelling, and no value of a template is a function.
        let is_compared = has(include_str!("../../../../tests/templates.txt"), name)
            || has(include_str!("../../../../tests/template-grammar.txt"), name);
        assert!(is_compared || ["key_or_default", "call"].contains(&name), "{name}");
        assert!(
            has(include_str!("../../../../docs/template-functions.md"), name)
                || has(BUILT_IN, name)
                || has("index len slice print println printf html js urlquery", name),
            "{name}"
        );
    }
}

#[test]
fn the_first_format_of_the_last_good_copy_renders() {
    let text = r#"{{ key "a" }} {{ key_or_default "none" "-" }} {{ range tree "b" }}{{ .Key }}{{ end }}
        {{- range service "web" }} {{ .Port }}{{ end }} {{ datacenters }} {{ file "f" }}
        {{- range services }} {{ .Name }}{{ end }} {{ len nodes }} {{ (node "n").Node.Address }}"#;
    assert_eq!(
        render(text, Options::default()).unwrap(),
        "1 - c/d 80 [dc1] text consul web 2 10.0.0.1"
    );
}

#[test]
fn tags_have_the_method_of_early_releases_of_the_original() {
    let text =
        "{{ range service `web` }}{{ .Tags.Contains `a` }} {{ `b` | .Tags.Contains }}{{ end }}";
    assert_eq!(render(text, Options::default()).unwrap(), "true false");
}

#[test]
fn a_timestamp_follows_its_layout() {
    let layout = "Monday 2 January 06, Jan _2 3:4:5.999pm|03PM.0000 002 15h";
    let want = "2027-02-03T16:05:06Z Wednesday 3 February 27, Feb  3 4:5:6.07pm|04PM.0700 034 16h";
    let text = format!("{{{{ timestamp }}}} {{{{ timestamp {layout:?} }}}}");
    assert_eq!(render(&text, Options::default()).unwrap(), want);
}

#[test]
fn rare_values_are_written_as_in_go() {
    let cases = [
        ("timestamp `__2 Month -07:00:00 Z070000`", " 34 Month +00:00:00 Z"),
        ("parseJSON `5.960464477539063e-8`", "5.960464477539063e-08"),
        ("toTitle `ǆa ǅa`", "ǅa ǅa"),
        ("scratch.MapValues `none` | toJSON", "null"),
        ("not (loop 0)", "false"),
    ];
    for (action, want) in cases {
        assert_eq!(render(&format!("{{{{ {action} }}}}"), Options::default()).unwrap(), want);
    }
}

#[test]
fn all_holders_of_a_map_see_its_changes() {
    let text = r#"{{ $all := parseJSON `{"in":{}}` }}{{ $in := $all.in }}{{ scratch.Set "m" $in }}
        {{- scratch.MapSet "m" "a" 1 }}{{ $_ := mergeMap $all.in (parseJSON `{"b":2}`) }}
        {{- toJSON $all }} {{ not $in }} {{ index $all "in" "b" }} {{ scratch.MapValues "m" }}"#;
    assert_eq!(render(text, Options::default()).unwrap(), r#"{"in":{"a":1,"b":2}} false 2 [1 2]"#);
}

#[test]
fn an_error_names_its_line_and_its_cause() {
    let cases = [
        ("{{ range service `web` }}\n{{ .Adress }}{{ end }}", "line 2: there is no field Adress"),
        ("\n\n{{ key 1 }}", "line 3: key: wrong arguments: (int)"),
        ("{{ (parseJSON `{}`).a.b }}", "line 1: a value of the type nil has no field b"),
        ("{{ service `web|healthy` }}", "\"healthy\" is none of any, passing"),
        ("{{ key `a?ns=other` }}", "no namespaces"),
        ("{{ service `web ` }}", "is not of the form"),
        ("{{ service `web:80` }}", "is not of the form"),
        ("{{ node `n ` }}", "is not of the form"),
        ("\n{{ \"\\d\" }}", "line 2: a string has"),
        ("{{ regexMatch `a++` `` }}", "invalid expression at `++`"),
        ("{{ range node `n` }}{{ end }}", "is no list or map"),
        ("{{ parseYAML `on: 1` }}", "put it in quotes"),
        ("{{ parseYAML `&a [*a]` }}", "the alias has no value"),
        ("{{ 1 | divide 0 }}", "division by zero"),
        ("{{ mustEnv `NONE` }}", "the variable NONE is empty"),
        ("{{ key `none` | parseJSON | len | divide 0 }}", "missing the key \"none\""),
        ("{{ define `a` }}{{ template `a` }}{{ end }}{{ template `a` }}", "more than 50 deep"),
        ("{{ $a := `a` }}{{ range 99 }}{{ $a = print $a $a }}{{ end }}", "longer than 64 MiB"),
        ("{{ indent 999999999999 `a` }}", "longer than 64 MiB"),
        (
            "{{ $a := parseJSON `{}` }}{{ scratch.Set `a` $a }}{{ scratch.MapSet `a` `b` $a }}{{ $a }}",
            "contains itself",
        ),
        ("{{ loop 999999999999 }}", "more than 1000000 numbers"),
        (
            "{{ range 999 }}{{ scratch.MapSet `a` `b` (scratch.Get `a`) }}{{ end }}",
            "nested more than",
        ),
    ];
    for (text, want) in cases {
        let error = render(text, Options::default()).unwrap_err();
        assert!(error.contains(want), "{text}: {error}");
    }
}

#[test]
fn options_change_the_delimiters_and_make_a_missing_entry_an_error() {
    let options =
        Options { delimiters: ["<%", "%>"].map(Into::into), is_strict: true, ..Options::default() };
    assert_eq!(render("{{ <% key `a` %> }}", options.clone()).unwrap(), "{{ 1 }}");
    let error = render("<% (parseJSON `{}`).a %>", options).unwrap_err();
    assert_eq!(error, "line 1: the map has no key \"a\"");
}

#[test]
fn the_result_of_loop_serves_as_a_list_with_a_warning() {
    for (text, want, warnings) in [
        ("{{ range loop 2 }}{{ . }}{{ end }}", "01", 0),
        (
            "{{ $a := loop 2 }}{{ range $a }}{{ . }}{{ end }}{{ range $a }}{{ . }}{{ end }}",
            "0101",
            1,
        ),
        ("{{ len (loop 3) }} {{ index (loop 4 6) 1 }} {{ loop 2 }}", "3 5 [0 1]", 1),
    ] {
        let template = Template::parse(text, Options::default()).unwrap();
        assert_eq!(template.render(&sample(), WallTime(0)).result, Ok(want.into()));
        assert_eq!(template.warnings().len(), warnings);
    }
}
