//! Tables without lines: columns are two spaces apart, and lines end without spaces.

use unicode_width::UnicodeWidthStr as _;

use super::colour::Colour;
use crate::text::one_line;

/// Formats `rows` in left-aligned columns. The first row is the heading.
pub fn columns(rows: impl IntoIterator<Item = Vec<String>>) -> String {
    layout(rows.into_iter().collect(), false)
}

/// Formats `rows` in columns below their titles.
pub fn titled(titles: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    columns(with_titles(titles, rows))
}

pub(super) fn with_titles(
    titles: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> Vec<Vec<String>> {
    [titles.iter().map(|it| (*it).to_owned()).collect()].into_iter().chain(rows).collect()
}

pub(super) fn layout(rows: Vec<Vec<String>>, has_colour: bool) -> String {
    layout_with(rows, |_, title, cell| Colour::of_cell(title, cell).filter(|_| has_colour))
}

/// `colour` gets the number of a row below the heading, the title of a column, and the cell.
pub(super) fn layout_with(
    mut rows: Vec<Vec<String>>,
    colour: impl Fn(usize, &str, &str) -> Option<Colour>,
) -> String {
    let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
    for row in &mut rows {
        for (cell, width) in row.iter_mut().zip(&mut widths) {
            *cell = one_line(cell);
            if cell.width() <= WIDTH_MAX {
                *width = cell.width().max(*width);
            }
        }
    }
    let mut lines = Vec::new();
    for row in &rows {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let place = lines.len().checked_sub(1).zip(rows[0].get(column));
            match place.and_then(|(number, title)| colour(number, title, cell)) {
                Some(colour) => line += &colour.paint(cell),
                None => line += cell,
            }
            line += &" ".repeat(widths[column].saturating_sub(cell.width()) + 2);
        }
        lines.push(line.trim_end().to_owned());
    }
    lines.join("\n")
}

/// The number of columns that a text takes in a terminal. A Chinese character takes two.
pub fn width(text: &str) -> usize {
    one_line(text).width()
}

/// Formats names and values in two columns, `gap` spaces apart.
pub fn pairs(rows: &[(&str, String)], gap: usize) -> String {
    let width = rows.iter().map(|it| it.0.chars().count()).max().unwrap_or(0) + gap;
    let line = |(name, value): &(&str, String)| format!("{name:width$}{}", one_line(value));
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A wider cell shifts the rest of its row. Otherwise one cell could multiply the length of all rows.
const WIDTH_MAX: usize = 1 << 10;

#[test]
fn a_very_wide_cell_widens_no_other_row() {
    let wide = "x".repeat(WIDTH_MAX + 1);
    let text = columns([["a", "b"], [&wide, "c"]].map(|it| it.map(str::to_owned).to_vec()));
    assert_eq!(text, format!("a  b\n{wide}  c"));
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

#[test]
fn neither_wide_characters_nor_colours_move_a_column() {
    let rows = [["订单", "failed", "a"], ["failed", "left", "b"]];
    let rows = rows.into_iter().map(|it| it.map(str::to_owned).to_vec());
    let want = "Node    Status  ID\n订单    \x1b[31mfailed\x1b[0m  a\nfailed  left    b";
    assert_eq!(layout(with_titles(&["Node", "Status", "ID"], rows), true), want);
}
