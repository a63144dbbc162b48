//! Tables without lines: columns are two spaces apart, and lines end without spaces.

use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Table};

use crate::text::one_line;

/// Formats `rows` in left-aligned columns. The first row is the heading.
pub fn columns(rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    for row in rows {
        table.add_row(row.iter().map(|it| one_line(it)));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let lines: Vec<_> = table.lines().map(|it| it.trim_end().to_owned()).collect();
    lines.join("\n")
}

/// Formats `rows` in columns below their titles.
pub fn titled(titles: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    columns([titles.iter().map(|it| (*it).to_owned()).collect()].into_iter().chain(rows))
}

/// Formats names and values in two columns, `gap` spaces apart.
pub fn pairs(rows: &[(&str, String)], gap: usize) -> String {
    let width = rows.iter().map(|it| it.0.chars().count()).max().unwrap_or(0) + gap;
    let line = |(name, value): &(&str, String)| format!("{name:width$}{}", one_line(value));
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn each_column_is_as_wide_as_its_longest_cell() {
    let row = |it: [&str; 3]| it.map(str::to_owned).to_vec();
    let text =
        columns([row(["Node", "ID", "Meta"]), row(["a", "12345678", ""]), row(["bä", "", "x"])]);
    assert_eq!(text, "Node  ID        Meta\na     12345678\nbä              x");
}

#[test]
fn the_values_of_pairs_are_aligned() {
    let text = pairs(&[("Key", "a".to_owned()), ("CreateIndex", "1".to_owned())], 6);
    assert_eq!(text, "Key              a\nCreateIndex      1");
}
