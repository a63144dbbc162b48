//! Syntax highlighting for the values of keys. `assets/ui.js` does the same while the user types.

use maud::{Html, html};

/// The syntax of a value.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The names are those of the formats.
pub enum Syntax {
    Json,
    Yaml,
    Hcl,
    Text,
}

impl Syntax {
    pub(crate) const ALL: [Self; 4] = [Self::Json, Self::Yaml, Self::Hcl, Self::Text];

    /// The name of the syntax.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "JSON",
            Self::Yaml => "YAML",
            Self::Hcl => "HCL",
            Self::Text => "Text",
        }
    }

    /// The syntax that a form names.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// The syntax that the extension of a key, or else the start of its value suggests.
    pub fn guess(key: &[u8], value: &str) -> Self {
        let name = String::from_utf8_lossy(key).to_ascii_lowercase();
        match name.rsplit_once('.').map(|it| it.1) {
            Some("json") => Self::Json,
            Some("yaml" | "yml") => Self::Yaml,
            Some("hcl" | "tf") => Self::Hcl,
            _ if value.trim_start().starts_with(['{', '[']) => Self::Json,
            _ => Self::Text,
        }
    }
}

/// A text in colour, with the numbers of its lines. `label` names it for screen readers.
pub(crate) fn listing(label: &str, text: &str, syntax: Syntax) -> Html {
    html! {
        figure.code aria-label={ (label) ", " (syntax.name()) } {
            pre.lines aria-hidden="true" { @for n in 1..=text.lines().count().max(1) { (n) "\n" } }
            pre.value #value tabindex="0" { (highlight(text, syntax)) }
        }
    }
}

/// The text with its tokens in colour.
pub(crate) fn highlight(text: &str, syntax: Syntax) -> Html {
    if syntax == Syntax::Text {
        return html! { (text) };
    }
    let (mut rest, mut is_start) = (text, true);
    html! {
        @while !rest.is_empty() {
            @let (class, len) = token(rest, is_start);
            @let (token, after) = rest.split_at(len);
            @if let Some(class) = class { span class=(class) { (token) } } @else { (token) }
            @let () = { is_start = token.ends_with(char::is_whitespace); rest = after; };
        }
    }
}

/// The class and the length of the first token. `is_start`: it follows white space or the start of the text.
fn token(text: &str, is_start: bool) -> (Option<&'static str>, usize) {
    let line = text.find('\n').unwrap_or(text.len());
    let first = text.chars().next().unwrap_or_default();
    if is_start && (first == '#' || text.starts_with("//")) {
        return (Some("o"), line);
    }
    if first == '"' || first == '\'' {
        let len = quoted(&text[..line], first);
        let is_key = text[len..line].trim_start().starts_with(':');
        return (Some(if is_key { "k" } else { "v" }), len);
    }
    let is_word = |it: char| it.is_alphanumeric() || "_-.".contains(it);
    if !is_word(first) {
        return (
            None,
            text.find(|it| is_word(it) || "\"'#/".contains(it))
                .unwrap_or(text.len())
                .max(first.len_utf8()),
        );
    }
    let len = text.find(|it| !is_word(it)).unwrap_or(text.len());
    let (word, after) = (&text[..len], text[len..].split('\n').next().unwrap_or_default());
    let after = (after.starts_with(' '), after.trim_start());
    let class = if after.1.starts_with([':', '=', '{']) || after.0 && after.1.starts_with('"') {
        Some("k")
    } else if word.parse::<f64>().is_ok() || ["true", "false", "null"].contains(&word) {
        Some("n")
    } else {
        None
    };
    (class, len)
}

/// The length of a quoted text at the start of `line`. It ends with the line if the second quote is missing.
fn quoted(line: &str, quote: char) -> usize {
    let mut is_escaped = false;
    for (at, it) in line.char_indices().skip(1) {
        if it == quote && !is_escaped {
            return at + 1;
        }
        is_escaped = it == '\\' && !is_escaped;
    }
    line.len()
}

#[test]
fn keys_values_numbers_and_comments_have_their_colours() {
    let cases = [
        (r#"{"a": "b"}"#, r#"{<k>"a"</k>: <v>"b"</v>}"#),
        (r#""a\"b": -1.5, true"#, r#"<k>"a\"b"</k>: <n>-1.5</n>, <n>true</n>"#),
        ("a: http://b # c", "<k>a</k>: <k>http</k>://b <o># c</o>"),
        ("route \"x\" {\n  to = 1\n}", "<k>route</k> <v>\"x\"</v> {\n  <k>to</k> = <n>1</n>\n}"),
        ("\"open", "<v>\"open</v>"),
        ("é/ö", "é/ö"),
    ];
    for (text, want) in cases {
        let html = highlight(text, Syntax::Yaml).into_string().replace("&quot;", "\"");
        let mut short = html;
        for class in ["k", "v", "n", "o"] {
            while let Some(at) = short.find(&format!("<span class=\"{class}\">")) {
                let end = at + short[at..].find("</span>").expect("each element is closed");
                short.replace_range(end..end + 7, &format!("</{class}>"));
                short.replace_range(at..at + 16, &format!("<{class}>"));
            }
        }
        assert_eq!(short, want);
    }
}
