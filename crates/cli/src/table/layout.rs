//! Fits a table to the terminal by dropping words from long cells, so that no name is ever cut.

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use super::column::ColumnFormat;
use crate::client::environment::variable;
use crate::globals::Format;

/// The spaces between two columns.
pub(super) const GAP: u16 = 2;
/// Cells up to this width are never shortened, which protects sizes, times and states.
const WIDTH_MIN: usize = 20;
/// Like the first column, these may hold another hypervisor's names, which can have spaces.
const NAME_TITLES: [&str; 2] = ["Name", "VM"];

static LAYOUT: OnceLock<Layout> = OnceLock::new();

/// How this process lays out its tables.
#[derive(Debug, Clone, Copy, Default)]
pub struct Layout {
    /// In characters; `None` is unlimited.
    pub(super) width: Option<usize>,
    /// Whether the [`super::Column::wide`] columns are listed.
    pub(super) is_wide: bool,
}

impl Layout {
    /// Chooses the layout of all later tables.
    pub fn configure(format: Format) {
        let is_wide = format == Format::Wide;
        LAYOUT.get_or_init(|| Self { width: terminal_width().filter(|_| !is_wide), is_wide });
    }

    pub(super) fn current() -> Self {
        LAYOUT.get().copied().unwrap_or_default()
    }
}

/// `None` for a pipe, a file, or a terminal that reports no size.
fn terminal_width() -> Option<usize> {
    if !io::stdout().is_terminal() {
        return None;
    }
    let chosen = variable("COLUMNS").and_then(|text| text.parse::<u16>().ok());
    let reported = rustix::termios::tcgetwinsize(io::stdout()).ok().map(|size| size.ws_col);
    chosen.or(reported).filter(|width| *width > 0).map(usize::from)
}

/// Shortens the widest columns until the rows fit into `width`, or nothing more can be dropped.
pub(super) fn fit(columns: &[ColumnFormat], rows: &mut [Vec<String>], width: usize) {
    let mut widths = Vec::new();
    let mut minimums = Vec::new();
    for (index, column) in columns.iter().enumerate() {
        let mut full = column.title.len();
        let mut minimum = WIDTH_MIN.max(full);
        for row in &*rows {
            full = full.max(row[index].chars().count());
            minimum = minimum.max(shorten(&row[index], 0).chars().count());
        }
        let is_name = index == 0 || NAME_TITLES.contains(&column.title);
        widths.push(full);
        minimums.push(if is_name { full } else { minimum });
    }

    let available = width.saturating_sub(usize::from(GAP) * columns.len().saturating_sub(1));
    while widths.iter().sum::<usize>() > available {
        let shrinkable = (0..widths.len()).filter(|&index| widths[index] > minimums[index]);
        let Some(widest) = shrinkable.max_by_key(|&index| widths[index]) else { break };
        widths[widest] -= 1;
    }

    for row in rows {
        for (cell, limit) in row.iter_mut().zip(&widths) {
            *cell = shorten(cell, *limit);
        }
    }
}

/// Replaces the words that exceed `width` with `…`. The first word always stays.
fn shorten(cell: &str, width: usize) -> String {
    if cell.chars().count() <= width {
        return cell.to_owned();
    }
    let last_fitting = cell.char_indices().take(width).filter(|(_, letter)| *letter == ' ').last();
    match last_fitting.map(|(offset, _)| offset).or_else(|| cell.find(' ')) {
        Some(end) => format!("{}…", &cell[..end]),
        None => cell.to_owned(),
    }
}
