//! Aligned columns under a header. Nothing is ever cut: a long cell makes a long line.

use std::fmt::Display;

use comfy_table::{CellAlignment, presets};

use super::escape;

/// A column's header, and the side its cells stand at.
#[derive(Clone, Copy, Debug)]
pub enum Column {
    /// Aligned left.
    Text(&'static str),
    /// Aligned right.
    Number(&'static str),
}

impl Column {
    /// A cell of this column, for [`Table::of`].
    pub fn with(self, value: impl Display) -> (Self, String) {
        (self, escape::text(&value.to_string()).into_owned())
    }
}

/// Rows under a header.
#[derive(Debug)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table without rows.
    pub fn new(columns: &'static [Column]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new() }
    }

    /// A table with a row for each item. The cells name their columns.
    pub fn of<T, const N: usize>(
        items: impl IntoIterator<Item = T>,
        mut cells: impl FnMut(T) -> [(Column, String); N],
    ) -> Self {
        let mut table = Self::new(&[]);
        for item in items {
            let (columns, row) = cells(item).into_iter().unzip();
            table.columns = columns;
            table.rows.push(row);
        }
        table
    }

    /// Adds a row; one cell per column.
    pub fn row(&mut self, cells: &[&dyn Display]) {
        assert_eq!(cells.len(), self.columns.len(), "a cell for every column");
        let cells = cells.iter().map(|cell| escape::text(&cell.to_string()).into_owned());
        self.rows.push(cells.collect());
    }

    /// Appends a column, with one cell for each existing row.
    pub fn add_column(&mut self, column: Column, cells: impl Iterator<Item = String>) {
        self.columns.push(column);
        for (row, cell) in self.rows.iter_mut().zip(cells) {
            row.push(escape::text(&cell).into_owned());
        }
    }

    /// Whether it has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The header and the rows.
    pub(crate) fn lines(&self) -> Vec<String> {
        let head = self.columns.iter().map(|column| match column {
            Column::Text(name) | Column::Number(name) => (*name).to_owned(),
        });
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_header(head).add_rows(&self.rows);
        for (column, kind) in table.column_iter_mut().zip(&self.columns) {
            column.set_padding((0, 2));
            if matches!(kind, Column::Number(_)) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table.lines().map(|line| line.trim_end().to_owned()).collect()
    }
}

/// A cell that may have nothing to show.
pub fn or_dash<T: Display>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_stand_right_and_nothing_is_cut() {
        let mut table = Table::new(&[Column::Text("NAME"), Column::Number("N"), Column::Text("X")]);
        assert!(table.is_empty());
        table.row(&[&"a", &7, &""]);
        table.row(&[&"é\u{1b}[2J", &1234, &"last"]);
        let expected = ["NAME           N  X", "a              7", "é\\u{1b}[2J  1234  last"];
        assert_eq!(table.lines(), expected);
        assert_eq!(or_dash::<u64>(None), "-");
        assert_eq!(or_dash(Some(3)), "3");
    }
}
