//! The lines of the names in a text, for messages about their values.

use super::lex::{Lexer, Token};

/// The positions in a well-formed text in HCL or JSON. Paths are names joined by dots, without indexes.
#[derive(Clone, Debug, Default)]
pub struct Outline {
    names: Vec<(String, usize)>,
    objects: Vec<(String, usize)>,
}

impl Outline {
    /// Finds the positions in `text`.
    pub fn new(text: &str) -> Self {
        let (mut this, mut lexer) = (Self::default(), Lexer::new(text));
        let (mut line, mut counted) = (1, 0);
        // For each open bracket, its path and whether it begins a list.
        let mut open: Vec<(String, bool)> = Vec::new();
        let (mut path, mut expects_value) = (String::new(), false);
        while let Ok((at, token)) = lexer.next() {
            line += text[counted..at].matches('\n').count();
            counted = at;
            let name = match &token {
                Token::End => break,
                Token::Word(name) if !expects_value => *name,
                Token::Text(name) if !expects_value => name,
                Token::Sign('=' | ':') => {
                    expects_value = true;
                    continue;
                }
                Token::Word(_) | Token::Text(_) | Token::Number(_) | Token::Sign(_) => {
                    if let Token::Sign(sign @ ('{' | '[')) = token {
                        this.objects.extend((sign == '{').then(|| (path.clone(), line)));
                        open.push((path, sign == '['));
                    } else if let Token::Sign('}' | ']') = token {
                        open.pop();
                    }
                    (path, expects_value) = open.last().cloned().unwrap_or_default();
                    continue;
                }
            };
            path = if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
            this.names.push((path.clone(), line));
        }
        this
    }

    /// The line, counted from 1, of the last name with this path. Case is ignored.
    pub fn name_line(&self, path: &str) -> Option<usize> {
        self.names.iter().rfind(|it| it.0.eq_ignore_ascii_case(path)).map(|it| it.1)
    }

    /// The line in which object number `n` of those with this path begins.
    pub fn object_line(&self, path: &str, n: usize) -> Option<usize> {
        self.objects.iter().filter(|it| it.0.eq_ignore_ascii_case(path)).nth(n).map(|it| it.1)
    }
}

#[test]
fn names_and_objects_are_found_in_both_languages() {
    let hcl = "a = \"b\" # b = 1\nb { A = [\"a\"] }\nc { a = 1 }\nc {\n}";
    let json = "{\"a\": \"b\",\n\"b\": {\"A\": [\"a\"]},\n\"c\": [{\"a\": 1},\n{\n}]}";
    for outline in [hcl, json].map(Outline::new) {
        let lines = ["a", "b", "b.a", "c.a", "b.a.a"].map(|it| outline.name_line(it));
        assert_eq!(lines, [Some(1), Some(2), Some(2), Some(3), None]);
        assert_eq!([0, 1, 2].map(|it| outline.object_line("c", it)), [Some(3), Some(4), None]);
    }
}
