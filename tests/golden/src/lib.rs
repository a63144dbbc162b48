//! Compares the results of tests with files in the repository. `UPDATE_GOLDEN=1` writes these files.

#![forbid(unsafe_code)]

use std::{env, fs};

/// Asserts that the page `name` in `docs/reference` has this text. `source` tells editors what to change.
pub fn check_page(name: &str, source: &str, text: &str) {
    let path = format!("{}/../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    let wanted = format!("<!-- Generated from {source}. -->\n\n{text}");
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, &wanted).expect("the page can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|it| it == wanted);
    assert!(is_current, "{path} is outdated: run this test with UPDATE_GOLDEN=1");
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
