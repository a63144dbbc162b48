//! Compares the results of tests with files in the repository. `UPDATE_GOLDEN=1` writes these files.
//! [`depth`] says how far tests search, and [`seeds`] has the seeds of their planted bugs.

#![forbid(unsafe_code)]

pub mod depth;
pub mod seeds;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{env, fs};

use similar::TextDiff;

/// Returns the root of the clone that contains the current directory. A kept build may come from another clone, so
/// the path of the build counts only outside of any clone.
pub fn root() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        let current = env::current_dir().unwrap_or_default();
        let built = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut folders = current.ancestors().chain(built.ancestors());
        let root = folders.find(|it| it.join("tests/golden/Cargo.toml").exists());
        root.expect("the current directory is in the repository").to_owned()
    });
    &ROOT
}

/// Whether the tests write their files instead of comparing them.
pub fn is_updating() -> bool {
    env::var_os("UPDATE_GOLDEN").is_some()
}

/// Describes how the file differs from `text`, if it does.
pub fn difference(path: impl AsRef<Path>, text: &str) -> Option<String> {
    let path = path.as_ref();
    if is_updating() {
        fs::write(path, text).expect("the file can be written");
    }
    let golden = fs::read_to_string(path).ok();
    (golden.as_deref() != Some(text)).then(|| {
        let diff = TextDiff::from_lines(golden.as_deref().unwrap_or_default(), text);
        format!(
            "{} differs. UPDATE_GOLDEN=1 accepts this:\n{}",
            path.display(),
            diff.unified_diff()
        )
    })
}

/// Asserts that the file has this text.
#[track_caller]
pub fn check(path: impl AsRef<Path>, text: &str) {
    if let Some(difference) = difference(path, text) {
        panic!("{difference}");
    }
}

/// Checks a transcript. Its stanzas have a head, `----` and the result that `run` gives for that head.
#[track_caller]
pub fn check_transcript(path: &Path, mut run: impl FnMut(&str) -> String) {
    let script = fs::read_to_string(path).expect("the transcript can be read");
    let stanzas = script.trim_end().split("\n\n").map(|it| match it.split_once("\n----") {
        Some((head, _)) => format!("{head}\n----\n{}", run(head).trim_end()),
        None => it.to_owned(),
    });
    check(path, &format!("{}\n", stanzas.collect::<Vec<_>>().join("\n\n").trim_end()));
}

/// Checks each transcript in `folder` with a new `S`. Each line of a head is a comment, or a command for `run`.
#[track_caller]
pub fn check_scripts<S: Default>(folder: &str, run: fn(&mut S, &str) -> String) {
    let files = fs::read_dir(folder).expect("the folder can be read");
    let mut files: Vec<_> = files.map(|it| it.expect("the folder can be read").path()).collect();
    files.sort();
    assert!(!files.is_empty(), "{folder} has no transcript");
    for file in files {
        let mut state = S::default();
        check_transcript(&file, |head| {
            let commands = head.lines().filter(|it| !it.starts_with('#'));
            let result: String = commands.map(|it| run(&mut state, it)).collect();
            if result.is_empty() { "ok".to_owned() } else { result }
        });
    }
}

/// Asserts that the page `name` in `docs/reference` has this text. `source` tells editors what to change.
pub fn check_page(name: &str, source: &str, text: &str) {
    let path = root().join("docs/reference").join(name);
    check(path, &format!("<!-- Generated from {source}. -->\n\n{text}"));
}

/// Formats a Markdown table after an empty line. Without rows, there is no table.
pub fn table<const N: usize>(
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|it| it.replace('|', "\\|")).join(" | "))
    };
    let body: String = rows.into_iter().map(line).collect();
    if body.is_empty() {
        return body;
    }
    format!("\n{}{}|\n{body}", line(titles.map(str::to_owned)), "| --- ".repeat(N))
}
