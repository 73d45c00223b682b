//! Records as text: JSON lines and CSV, as programs, people and spreadsheets save them.
//!
//! Both have the same fields: `key` and `value` as text, `key_hex` and `value_hex` in hex, and `cf`. Text that could be read in two
//! ways is refused with its line, and never guessed at.
//!
//! Reading order: `lines`, `fields`, `json`, `csv`, this file.

mod csv;
mod fields;
mod json;
mod lines;

use std::io::BufRead;

use types::ClusterKind;

use self::csv::Table;
pub use self::fields::Notation;
pub(crate) use self::json::json_line;
use self::lines::{Line, Lines};
use crate::error::{BackupError, Result};
use crate::record::Record;

/// The records of a text. The first line tells its format. The first error ends the records.
pub struct Records<'a> {
    lines: Lines<'a>,
    format: Format,
    notation: Notation,
    kind: ClusterKind,
}

enum Format {
    /// Before the first line that is not blank.
    Unknown {
        has_header: bool,
    },
    Json,
    Csv(Table),
    Ended,
}

impl<'a> Records<'a> {
    /// Reads `input` for a cluster of this kind. CSV without a header has two columns: keys and values.
    pub fn new(input: Box<dyn BufRead + Send + 'a>, notation: Notation, has_header: bool, kind: ClusterKind) -> Self {
        Self { lines: Lines::new(input), format: Format::Unknown { has_header }, notation, kind }
    }

    fn read(&mut self) -> Result<Option<Record>> {
        while let Some(line) = self.lines.next()? {
            let number = line.number;
            if let Some(record) = self.record(line)? {
                return record
                    .check(self.kind)
                    .map(|()| Some(record))
                    .map_err(|cause| BackupError::Line { number, cause });
            }
        }
        match &self.format {
            Format::Csv(table) => table.end().map(|()| None),
            _ => Ok(None),
        }
    }

    /// The record that begins with this line, if there is one.
    fn record(&mut self, line: Line) -> Result<Option<Record>> {
        // In a table, spaces and tabs may be a key, a separator and a value.
        let is_in_table = matches!(&self.format, Format::Csv(table) if table.is_separated(&line));
        if line.text.trim().is_empty() && !is_in_table {
            return Ok(None);
        }
        if let Format::Unknown { has_header } = self.format {
            self.format = if json::begins(&line.text) { Format::Json } else { Format::Csv(Table::new(has_header)) };
        }
        match &mut self.format {
            Format::Csv(table) => table.record(line, &mut self.lines, self.notation),
            _ => json::record(&line.text, self.notation).map(Some).map_err(|cause| line.fault(cause)),
        }
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Result<Record>> {
        if matches!(self.format, Format::Ended) {
            return None;
        }
        self.read().inspect_err(|_| self.format = Format::Ended).transpose()
    }
}
