//! Records as text: JSON lines and CSV, as programs, people and spreadsheets save them.
//!
//! Both have the same fields: `key` and `value` as text, `key_hex` and `value_hex` in hex, `cf` and `expires_ms`. Text
//! that could be read in two ways is refused with its line, and never guessed at.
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
pub use self::json::{FAILED_EXPORT, member as json_member};
use self::lines::{Line, Lines};
use crate::error::{BackupError, Result};
use crate::record::Row;

/// What a text does not say of itself.
#[derive(Clone, Debug, Default)]
pub struct TextOptions {
    /// How the fields `key` and `value` are written.
    pub notation: Notation,
    /// The text is CSV without a header, and has two columns: keys and values.
    pub no_header: bool,
    /// The text is CSV with this separator.
    pub separator: Option<char>,
    /// The names of the columns, or of the fields in JSON, that are left out.
    pub ignored: Vec<String>,
}

impl TextOptions {
    fn ignores(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| fields::plain(ignored) == fields::plain(name))
    }
}

/// The records of a text. The first line tells its format. The first error ends the records.
pub struct Records<'a> {
    lines: Lines<'a>,
    format: Format,
    options: &'a TextOptions,
    kind: ClusterKind,
    line: u64,
}

enum Format {
    /// Before the first line that is not blank.
    Unknown,
    Json,
    Csv(Table),
    Ended,
}

impl<'a> Records<'a> {
    /// Reads `input` for a cluster of this kind.
    pub fn new(input: Box<dyn BufRead + Send + 'a>, options: &'a TextOptions, kind: ClusterKind) -> Self {
        Self { lines: Lines::new(input), format: Format::Unknown, options, kind, line: 0 }
    }

    /// The number of the line at which the last record has begun.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Whether the text so far has only blank lines.
    pub fn is_blank(&self) -> bool {
        matches!(self.format, Format::Unknown)
    }

    /// Whether the text is CSV whose last line has no line end. Nothing else tells such a text from one that is cut.
    pub fn may_be_cut(&self) -> bool {
        matches!(self.format, Format::Csv(_)) && self.lines.is_open()
    }

    fn read(&mut self) -> Result<Option<Row>> {
        while let Some(line) = self.lines.next()? {
            let number = line.number;
            if let Some(record) = self.record(line)? {
                self.line = number;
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
    fn record(&mut self, mut line: Line) -> Result<Option<Row>> {
        // Each of several joined files may begin with a byte order mark.
        let marks = line.text.len() - line.text.trim_start_matches('\u{feff}').len();
        line.text.drain(..marks);
        // In a table, spaces and tabs may be a key, a separator and a value.
        let is_in_table = matches!(&self.format, Format::Csv(table) if table.is_separated(&line));
        if line.text.trim().is_empty() && !is_in_table {
            return Ok(None);
        }
        if self.is_blank() {
            let is_json = self.options.separator.is_none() && json::begins(&line.text);
            self.format = if is_json { Format::Json } else { Format::Csv(Table::new(self.options)) };
        }
        match &mut self.format {
            Format::Csv(table) => table.record(line, &mut self.lines, self.options),
            _ => json::record(&line.text, self.options).map(Some).map_err(|cause| line.fault(cause)),
        }
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Row>;

    fn next(&mut self) -> Option<Result<Row>> {
        if matches!(self.format, Format::Ended) {
            return None;
        }
        self.read().inspect_err(|_| self.format = Format::Ended).transpose()
    }
}
