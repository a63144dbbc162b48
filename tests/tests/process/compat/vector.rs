//! The files in `tests/vectors`. The README there describes their format.

use std::fs;
use std::path::{Path, PathBuf};

use tribune_tests::agent::root;

/// Steps, and the answer to the last request among them.
#[derive(Clone)]
pub(super) struct Vector {
    pub(super) title: String,
    pub(super) steps: Vec<String>,
    /// `None` if the steps only prepare later vectors.
    pub(super) answer: Option<String>,
}

/// The files with the answers of Consul.
pub(super) fn files() -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join("tests/vectors")).unwrap();
    let mut paths: Vec<_> = entries.map(|it| it.unwrap().path()).collect();
    paths.retain(|it| it.extension().is_some_and(|it| it == "txt"));
    paths.sort();
    paths
}

pub(super) fn read(path: &Path) -> Vec<Vector> {
    let parse = |stanza: &str| {
        let mut parts = stanza.splitn(2, "\n----");
        let mut lines = parts.next().unwrap().lines();
        let title = lines.next().and_then(|it| it.strip_prefix("# "));
        Vector {
            title: title.unwrap_or_else(|| panic!("no title: {stanza}")).to_owned(),
            steps: lines.map(str::to_owned).collect(),
            answer: parts.next().map(|it| it.trim().to_owned()),
        }
    };
    fs::read_to_string(path).unwrap().split_terminator("\n\n").map(parse).collect()
}

pub(super) fn render(vectors: &[Vector]) -> String {
    let stanza = |it: &Vector| {
        let answer = it.answer.as_ref().map(|it| format!("----\n{it}\n"));
        format!("# {}\n{}\n{}", it.title, it.steps.join("\n"), answer.unwrap_or_default())
    };
    vectors.iter().map(stanza).collect::<Vec<_>>().join("\n")
}
