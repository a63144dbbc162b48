//! Regular expressions in flags, with the error messages of the original, because people search for these.

use regex::Regex;

pub(crate) fn compile(text: &str) -> Result<Regex, String> {
    Regex::new(text).map_err(|error| {
        // The library's message quotes the expression. Only its last line names the mistake.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        let reason = match reason {
            "unclosed character class" => {
                format!("missing closing ]: `{}`", &text[text.find('[').unwrap_or(0)..])
            }
            "unclosed group" => format!("missing closing ): `{text}`"),
            other => other.to_owned(),
        };
        format!("error parsing regexp: {reason}")
    })
}

#[test]
fn errors_in_regular_expressions_are_described_like_in_the_original() {
    let wrong = |text| compile(text).unwrap_err();
    assert_eq!(wrong("a["), "error parsing regexp: missing closing ]: `[`");
    assert_eq!(wrong("(a"), "error parsing regexp: missing closing ): `(a`");
    assert!(compile("a.*[bc]").unwrap().is_match("xaxb"));
}
