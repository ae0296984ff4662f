//! Table columns: a title, and a function that formats one cell of a typed row.

use novacron_model::{Kind, Object, Time};

use super::{NONE, duration, text};

/// One field of a `T`, shown in lists, in the detail view or in both.
pub struct Column<T> {
    pub(super) format: ColumnFormat,
    cell: Cell<T>,
}

/// Where and how a column is shown. The code that lays out a table needs only this.
#[derive(Clone, Copy)]
pub(super) struct ColumnFormat {
    pub(super) title: &'static str,
    pub(super) listed: bool,
    /// Listed with `-o wide` and `-o csv`, even if not otherwise.
    pub(super) wide: bool,
    pub(super) detailed: bool,
    pub(super) right_aligned: bool,
    /// In lists, the cell gets a line of its own below its row.
    pub(super) below_row: bool,
    /// The column is omitted if all its cells have this value.
    pub(super) usual: Option<&'static str>,
}

enum Cell<T> {
    Plain(fn(&T) -> String),
    Timed(fn(&T, Time) -> String),
    Elapsed(fn(&T) -> Option<Time>),
}

// Deriving these would require `T: Copy`.
impl<T> Copy for Column<T> {}

impl<T> Clone for Column<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Cell<T> {}

impl<T> Clone for Cell<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Column<T> {
    const fn of(title: &'static str, cell: Cell<T>) -> Self {
        let format = ColumnFormat {
            title,
            listed: true,
            wide: false,
            detailed: true,
            right_aligned: false,
            below_row: false,
            usual: None,
        };
        Self { format, cell }
    }

    /// A column shown in lists and in the detail view.
    pub const fn new(title: &'static str, cell: fn(&T) -> String) -> Self {
        Self::of(title, Cell::Plain(cell))
    }

    /// Like [`Column::new`], but omitted if every row has the value `usual`.
    pub const fn unless(title: &'static str, usual: &'static str, cell: fn(&T) -> String) -> Self {
        let mut column = Self::new(title, cell);
        column.format.usual = Some(usual);
        column
    }

    /// Like [`Column::new`], but right-aligned in lists, for numbers and sizes.
    pub const fn number(title: &'static str, cell: fn(&T) -> String) -> Self {
        let mut column = Self::new(title, cell);
        column.format.right_aligned = true;
        column
    }

    /// Like [`Column::new`], for text that must not be cut. A list shows it below its row, and has
    /// at most one such column.
    pub const fn below_row(title: &'static str, cell: fn(&T) -> String) -> Self {
        let mut column = Self::new(title, cell);
        column.format.below_row = true;
        column
    }

    /// Like [`Column::new`], for a cell that depends on the current time.
    pub const fn timed(title: &'static str, cell: fn(&T, Time) -> String) -> Self {
        Self::of(title, Cell::Timed(cell))
    }

    /// The time elapsed since a timestamp.
    pub const fn elapsed(title: &'static str, since: fn(&T) -> Option<Time>) -> Self {
        let mut column = Self::of(title, Cell::Elapsed(since));
        column.format.right_aligned = true;
        column
    }

    /// A column shown only in the detail view.
    pub const fn detail(title: &'static str, cell: fn(&T) -> String) -> Self {
        Self::new(title, cell).unlisted()
    }

    /// A column shown in the detail view, and in lists with `-o wide` or `-o csv`.
    pub const fn wide(title: &'static str, cell: fn(&T) -> String) -> Self {
        let mut column = Self::detail(title, cell);
        column.format.wide = true;
        column
    }

    /// A column shown only in lists.
    pub const fn list_only(title: &'static str, cell: fn(&T) -> String) -> Self {
        let mut column = Self::new(title, cell);
        column.format.detailed = false;
        column
    }

    /// Restricts a column to the detail view.
    pub const fn unlisted(mut self) -> Self {
        self.format.listed = false;
        self
    }

    pub(super) fn cell(&self, row: &T, now: Time) -> String {
        match self.cell {
            Cell::Plain(cell) => cell(row),
            Cell::Timed(cell) => cell(row, now),
            Cell::Elapsed(since) => {
                since(row).map_or_else(|| NONE.to_owned(), |time| duration(now.since(time)))
            }
        }
    }
}

/// The metadata columns that all kinds share.
impl<K: Kind> Column<Object<K>> {
    pub const NAME: Self = Self::new("Name", |object| text(&object.meta.name));
    pub const PROJECT: Self = Self::new("Project", |object| text(&object.meta.project));
    pub const AGE: Self = Self::elapsed("Age", |object| Some(object.meta.created));
    pub const LABELS: Self = Self::wide("Labels", labels);
    pub const OWNER: Self = Self::wide("Owner", |object| text(&object.meta.owner));
    pub const UID: Self = Self::detail("UID", |object| text(&object.meta.uid));
}

/// `a=1, b=2`.
pub fn labels<K: Kind>(object: &Object<K>) -> String {
    let pairs = object.meta.labels.iter().map(|(key, value)| format!("{key}={value}"));
    text(&pairs.collect::<Vec<_>>())
}
