//! Finds the tests that plant particular bugs, in the sources of the repository.

use std::collections::BTreeMap;
use std::{fs, io};

use tribune_base::bug::Bug;

/// Returns the bugs that have a test of their own, each with the file of that test.
///
/// # Errors
///
/// The sources cannot be read.
pub fn own_tests() -> io::Result<BTreeMap<Bug, String>> {
    let root = tribune_golden::root();
    let (mut pending, mut found) =
        (Vec::from(["core", "io", "server", "sim"].map(String::from)), BTreeMap::new());
    while let Some(path) = pending.pop() {
        if root.join(&path).is_dir() {
            for entry in fs::read_dir(root.join(&path))? {
                pending.push(format!("{path}/{}", entry?.file_name().display()));
            }
            pending.sort();
        } else if path.ends_with(".rs")
            && !["core/base/", "sim/src/bugs"].iter().any(|it| path.starts_with(it))
        {
            let source = fs::read_to_string(root.join(&path))?;
            found.extend(planted_by(&source).into_iter().map(|bug| (bug, path.clone())));
        }
    }
    Ok(found)
}

/// The bugs that are named in tests with the word `planted` in their own name.
fn planted_by(source: &str) -> Vec<Bug> {
    let mut bugs = Vec::new();
    for test in source.split("test]\n").skip(1) {
        let indent = &test[..test.len() - test.trim_start().len()];
        let test = test.split(&format!("\n{indent}}}")).next().unwrap_or_default();
        let name = test.split_once("fn ").and_then(|it| it.1.split('(').next());
        if name.is_some_and(|it| it.contains("planted")) && !test.contains("#[ignore") {
            let words = test.split("Bug::").skip(1);
            let ids = words.filter_map(|it| it.split(|it: char| !it.is_alphanumeric()).next());
            bugs.extend(ids.filter_map(|id| Bug::ALL.iter().find(|it| it.id() == id)));
        }
    }
    bugs
}

#[test]
fn only_the_body_of_a_test_with_the_right_name_counts() {
    let source = "#[test]\nfn a_planted_bug() {\n    { Bug::R20Even }\n}\nconst A: Bug = Bug::R01;\n\
        #[test]\nfn another() {\n    Bug::R02\n}\n#[test]\n#[ignore]\nfn planted() {\n    Bug::R03\n}\n";
    assert_eq!(planted_by(source), [Bug::R20Even]);
}
