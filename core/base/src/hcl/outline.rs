//! The lines of the names in a text, for messages about their values.

use std::collections::BTreeMap;

use super::lex::{Lexer, Token};

/// The positions in a well-formed text in HCL or JSON. Paths are names joined by dots, without indexes.
#[derive(Clone, Debug, Default)]
pub struct Outline {
    names: Vec<Place>,
    objects: Vec<Place>,
    /// The texts, numbers and flags outside of lists, each with the number of its name.
    values: Vec<(usize, String)>,
}

#[derive(Clone, Debug)]
struct Place {
    path: String,
    line: usize,
    /// The number of the innermost object around it.
    within: Option<usize>,
}

/// What several objects with one path mean to the reader of a text.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Nesting {
    /// Each is an element of a list.
    Element,
    /// They are merged, and the case of their names is ignored.
    Group,
    /// They are merged, and their names are data.
    Map,
}

/// A text, number or flag that a different one replaces.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Replaced {
    /// The path of the name.
    pub path: String,
    /// The line of the value that is lost, and that of the value that replaces it.
    pub lines: [usize; 2],
}

impl Outline {
    /// Finds the positions in `text`.
    pub fn new(text: &str) -> Self {
        let (mut this, mut lexer) = (Self::default(), Lexer::new(text));
        let (mut line, mut counted) = (1, 0);
        // For each open bracket: its path, whether it begins a list, and the innermost object.
        let mut open: Vec<(String, bool, Option<usize>)> = Vec::new();
        let (mut path, mut expects_value, mut within) = (String::new(), false, None);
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
                    if let Token::Sign('{') = token {
                        open.push((path.clone(), false, Some(this.objects.len())));
                        this.objects.push(Place { path, line, within });
                    } else if let Token::Sign('[') = token {
                        open.push((path, true, within));
                    } else if let Token::Sign('}' | ']') = token {
                        open.pop();
                    } else if !matches!(token, Token::Sign(_) | Token::Word("null"))
                        && !open.last().is_some_and(|it| it.1)
                    {
                        let name = this.names.len().checked_sub(1);
                        this.values.extend(name.map(|it| (it, format!("{token:?}"))));
                    }
                    (path, expects_value, within) = open.last().cloned().unwrap_or_default();
                    continue;
                }
            };
            path = if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
            this.names.push(Place { path: path.clone(), line, within });
        }
        this
    }

    /// The line, counted from 1, of the last name with this path. Case is ignored.
    pub fn name_line(&self, path: &str) -> Option<usize> {
        self.name_lines(path).pop()
    }

    /// The lines that have a name with this path. Case is ignored.
    pub fn name_lines(&self, path: &str) -> Vec<usize> {
        let mut lines: Vec<_> = lines(&self.names, path).collect();
        lines.dedup();
        lines
    }

    /// The line in which object number `n` of those with this path begins.
    pub fn object_line(&self, path: &str, n: usize) -> Option<usize> {
        lines(&self.objects, path).nth(n)
    }

    /// The values that have no effect. `nesting` describes the objects at a path.
    pub fn replaced(&self, nesting: impl Fn(&str) -> Nesting) -> Vec<Replaced> {
        // For each object: its nesting, and the innermost element of a list that it belongs to.
        let mut scopes: Vec<(Nesting, Option<usize>)> = Vec::new();
        for (n, Place { path, within, .. }) in self.objects.iter().enumerate() {
            scopes.push(match nesting(path) {
                Nesting::Element => (Nesting::Element, Some(n)),
                merged @ (Nesting::Group | Nesting::Map) => {
                    (merged, within.and_then(|it| scopes[it].1))
                }
            });
        }
        let (mut seen, mut found) = (BTreeMap::new(), Vec::new());
        for (name, value) in &self.values {
            let Place { path, line, within } = &self.names[*name];
            let (nesting, element) = within.map_or((Nesting::Group, None), |it| scopes[it]);
            let key =
                if nesting == Nesting::Map { path.clone() } else { path.to_ascii_lowercase() };
            if let Some((first, lost)) = seen.insert((element, key), (*line, value))
                && lost != value
            {
                found.push(Replaced { path: path.clone(), lines: [first, *line] });
            }
        }
        found
    }
}

fn lines(places: &[Place], path: &str) -> impl Iterator<Item = usize> {
    places.iter().filter(move |it| it.path.eq_ignore_ascii_case(path)).map(|it| it.line)
}

#[test]
fn a_replaced_value_is_found_with_both_lines() {
    let nesting = |path: &str| match path {
        "group" => Nesting::Group,
        "item.map" => Nesting::Map,
        _ => Nesting::Element,
    };
    let cases: [(&str, &[&str]); 7] = [
        ("a = 1\nA = 2", &["A"]),
        ("{\"a\": 1,\n\"a\": 2}", &["a"]),
        ("group { a = 1 }\ngroup = [{ a = 2 }]", &["group.a"]),
        ("item { map { a = 1 }\nmap { a = 2 A = 3 } }", &["item.map.a"]),
        ("item { a = 1 map { a = 1 } }\nitem { a = 2 map { a = 2 } }", &[]),
        ("a = 1\na = 1 a = null", &[]),
        ("a = [1, 2]\na = [3]", &[]),
    ];
    for (text, paths) in cases {
        let want = paths.iter().map(|it| Replaced { path: (*it).to_owned(), lines: [1, 2] });
        assert_eq!(Outline::new(text).replaced(nesting), want.collect::<Vec<_>>(), "{text}");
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
