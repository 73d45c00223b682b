//! CSV by RFC 4180, with the separator of its header. A quote that never closes is an error, and swallows no later
//! record.

use types::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

use super::fields::{Field, Fields, Notation};
use super::lines::{Line, Lines};
use super::{TextOptions, json};
use crate::error::{BackupError, Result};
use crate::record::Row;

/// The largest pair in hex, or with all its quotes doubled.
const MAX_ROW_BYTES: usize = 2 * (MAX_KEY_BYTES + MAX_VALUE_BYTES) + 1024;
const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// Spreadsheets have at most so many columns.
const MAX_CELLS: usize = 16 << 10;
/// The most lines with one cell, such as a title, in front of the header.
const MAX_TITLES: usize = 20;

const NO_HEADER: &str = "no header names the columns `key` and `value`: add one, or give --no-header if the file has just these two columns; --separator names a rare separator";

/// A CSV file, as far as it is read.
pub(super) struct Table {
    /// All, or the one of the options or of a first line such as `sep=;`.
    separators: Vec<char>,
    /// The numbers of the lines in front of the header.
    titles: Vec<u64>,
    layout: Option<Layout>,
}

struct Layout {
    dialect: Dialect,
    columns: Vec<Column>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Of(Field),
    Ignored,
    /// Its cells must stay empty.
    Unnamed,
}

#[derive(Clone, Copy)]
struct Dialect {
    separator: char,
    /// Whether the header has spaces around its names. Such spaces then belong to no cell.
    is_padded: bool,
}

#[derive(Default)]
struct Cell {
    text: String,
    is_quoted: bool,
}

impl Table {
    pub(super) fn new(options: &TextOptions) -> Self {
        let separators = options.separator.map_or_else(|| SEPARATORS.into(), |separator| vec![separator]);
        Self { separators, titles: Vec::new(), layout: None }
    }

    /// The record that begins with this line; `None` for a header and for a row without text.
    pub(super) fn record(&mut self, line: Line, lines: &mut Lines<'_>, options: &TextOptions) -> Result<Option<Row>> {
        if let Some(separator) = named_separator(&line) {
            return self.take_separator(&line, separator, options).map(|()| None);
        }
        if self.layout.is_none() {
            self.learn(&line, options)?;
            if !options.no_header {
                return Ok(None);
            }
        }
        let Some(layout) = &self.layout else { return Ok(None) };
        if is_json(&line) {
            return Err(line.fault("JSON begins here, and is not read as CSV: import each file by itself"));
        }
        let cells = layout.dialect.cells(&line, &mut || lines.next())?;
        if !options.no_header && is_header(&cells) {
            return Err(line.fault("it repeats the header: import each file by itself, or give such a pair as JSON"));
        }
        layout.record(cells).map_err(|cause| line.fault(cause))
    }

    /// Whether a line has the separator of the table's rows.
    pub(super) fn is_separated(&self, line: &Line) -> bool {
        self.layout.as_ref().is_some_and(|layout| line.text.contains(layout.dialect.separator))
    }

    /// At the end of the text.
    pub(super) fn end(&self) -> Result<()> {
        match self.titles.first().filter(|_| self.layout.is_none()) {
            Some(&number) => Err(BackupError::Line { number, cause: NO_HEADER.to_owned() }),
            None => Ok(()),
        }
    }

    fn take_separator(&mut self, line: &Line, separator: char, options: &TextOptions) -> Result<()> {
        if self.layout.is_some() {
            return Err(line.fault("another file begins here: import each file by itself"));
        } else if options.separator.is_some_and(|given| given != separator) {
            return Err(line.fault("it names another separator than --separator: leave the flag out"));
        }
        self.separators = vec![separator];
        Ok(())
    }

    /// Takes the separator and the columns from a line, if it tells them.
    fn learn(&mut self, line: &Line, options: &TextOptions) -> Result<()> {
        // A quoted cell may go on in the next line. Its start is enough here.
        let close = || Ok(Some(Line { number: line.number, text: "\"".to_owned() }));
        let mut readings = Vec::new();
        for &separator in &self.separators {
            match (Dialect { separator, is_padded: !options.no_header }).cells(line, &mut { close }) {
                Ok(cells) => readings.push((separator, cells)),
                Err(error) if self.separators.len() == 1 || line.text.len() > MAX_ROW_BYTES => return Err(error),
                Err(_) => {}
            }
        }
        if options.no_header {
            self.learn_separator(line, &readings, options.notation)
        } else {
            self.learn_header(line, &readings, options)
        }
    }

    fn learn_header(&mut self, line: &Line, readings: &[(char, Vec<Cell>)], options: &TextOptions) -> Result<()> {
        let names_key = |cell: &Cell| matches!(cell.field(), Some(Field::Key(_)));
        let Some((separator, cells)) = readings.iter().find(|(_, cells)| cells.iter().any(names_key)) else {
            if json::begins(&line.text) {
                return Err(line.fault("JSON begins here, below other text: remove the lines that are no JSON"));
            }
            self.titles.push(line.number);
            let is_title = readings.iter().all(|(_, cells)| cells.iter().filter(|cell| cell.is_filled()).count() <= 1);
            return if is_title && self.titles.len() <= MAX_TITLES { Ok(()) } else { Err(line.fault(NO_HEADER)) };
        };
        if cells.iter().any(|cell| cell.text.contains(['\r', '\n'])) {
            return Err(line.fault("a name of the header goes on in the next line: give the header in one line"));
        }
        let column = |cell: &Cell| match cell.text.as_str() {
            name if options.ignores(name) => Ok(Column::Ignored),
            "" => Ok(Column::Unnamed),
            name => Field::named(name, options.notation).map(Column::Of).map_err(|cause| line.fault(cause)),
        };
        let columns = cells.iter().map(column).collect::<Result<Vec<_>>>()?;
        let mut fields = Fields::default();
        let checked = columns.iter().try_for_each(|column| match column {
            Column::Of(field) => fields.set(*field, String::new()),
            Column::Ignored | Column::Unnamed => Ok(()),
        });
        checked.and_then(|()| fields.into_record()).map_err(|cause| line.fault(format!("in the header, {cause}")))?;
        let is_padded =
            [format!("{separator} "), format!(" {separator}")].iter().any(|padded| line.text.contains(padded));
        self.layout = Some(Layout { dialect: Dialect { separator: *separator, is_padded }, columns });
        Ok(())
    }

    fn learn_separator(&mut self, line: &Line, readings: &[(char, Vec<Cell>)], notation: Notation) -> Result<()> {
        let separator = match self.separators[..] {
            [only] => Some(only),
            _ => clear_separator(readings),
        };
        let separator = separator.ok_or_else(|| {
            line.fault(
                "it is not clearly a key, a separator and a value: give --separator, or add a header such as `key,value`",
            )
        })?;
        let columns = vec![Column::Of(Field::Key(notation)), Column::Of(Field::Value(notation))];
        self.layout = Some(Layout { dialect: Dialect { separator, is_padded: false }, columns });
        Ok(())
    }
}

/// The separator of a line such as `sep=;`.
fn named_separator(line: &Line) -> Option<char> {
    line.text.trim_end_matches(['\r', '\n']).strip_prefix("sep=")?.parse().ok()
}

/// The separator of a first row, if there is no doubt: it is the first one outside of quotes, and no other one cuts the
/// row, except within a quoted value.
fn clear_separator(readings: &[(char, Vec<Cell>)]) -> Option<char> {
    let is_whole = |cell: &Cell| cell.is_quoted || !cell.text.contains(SEPARATORS);
    let cutting: Vec<_> = readings.iter().filter(|(_, cells)| cells.len() > 1).collect();
    let (separator, cells) = cutting.iter().find(|(_, cells)| is_whole(&cells[0]))?;
    (cutting.len() == 1 || cells.iter().all(is_whole)).then_some(*separator)
}

/// Whether a row names a key and a value, as the header of a joined file does, with any order and any quotes.
fn is_header(cells: &[Cell]) -> bool {
    let names = || cells.iter().filter_map(Cell::field);
    names().any(|field| matches!(field, Field::Key(_))) && names().any(|field| matches!(field, Field::Value(_)))
}

/// Whether a line is a whole object, which a comma would cut into cells.
fn is_json(line: &Line) -> bool {
    line.text.trim_start().starts_with('{') && serde_json::from_str::<serde::de::IgnoredAny>(&line.text).is_ok()
}

impl Cell {
    fn is_filled(&self) -> bool {
        self.is_quoted || !self.text.is_empty()
    }

    /// The field that the cell would name in a header.
    fn field(&self) -> Option<Field> {
        let name = self.text.trim();
        // Most cells are data, and need no copy in small letters.
        (name.len() <= "value_hex".len()).then(|| Field::find(name, Notation::Text))?
    }
}

impl Layout {
    fn record(&self, cells: Vec<Cell>) -> std::result::Result<Option<Row>, String> {
        if !cells.iter().any(Cell::is_filled) {
            return Ok(None);
        }
        let mut fields = Fields::default();
        for (at, cell) in cells.into_iter().enumerate() {
            match self.columns.get(at) {
                Some(Column::Of(Field::Key(_))) if !cell.is_filled() => {
                    return Err("its key is empty: give a key, or write \"\" for the empty key".to_owned());
                }
                Some(Column::Of(field)) => fields.set(*field, cell.text)?,
                Some(Column::Ignored) => {}
                Some(Column::Unnamed) if cell.text.is_empty() => {}
                // An ignored column would swallow the rest of a value that a separator has cut.
                None if cell.text.is_empty() && !self.columns.contains(&Column::Ignored) => {}
                Some(Column::Unnamed) => {
                    return Err(format!(
                        "cell {} has a column without a name: --ignore-column '' leaves it out",
                        at + 1
                    ));
                }
                None => {
                    let separator = self.dialect.separator;
                    return Err(format!(
                        "cell {} has no column: put a text with {separator:?} into double quotes",
                        at + 1
                    ));
                }
            }
        }
        fields.into_record().map(Some)
    }
}

impl Dialect {
    /// The cells of the row that begins with `first`. `more` gives the next lines of a quoted cell.
    fn cells(self, first: &Line, more: &mut dyn FnMut() -> Result<Option<Line>>) -> Result<Vec<Cell>> {
        if first.text.len() > MAX_ROW_BYTES {
            return Err(first.fault(format!("it is longer than {MAX_ROW_BYTES} bytes: give one pair in each line")));
        }
        let mut row = first.text.clone();
        let mut at = 0;
        let mut cells = Vec::new();
        while cells.len() < MAX_CELLS {
            at += self.padding(&row[at..]);
            let cell = if row[at..].starts_with('"') {
                let end = closing_quote(&mut row, at + 1, more)?.ok_or_else(|| {
                    first.fault("a quote never closes: write \"\" for a quote inside of a quoted cell")
                })?;
                let text = row[at + 1..end].replace("\"\"", "\"");
                at = end + 1 + self.padding(&row[end + 1..]);
                Cell { text, is_quoted: true }
            } else {
                let text = row[at..].split([self.separator, '\r', '\n']).next().unwrap_or_default();
                at += text.len();
                Cell {
                    text: if self.is_padded { text.trim_end_matches(' ') } else { text }.to_owned(),
                    is_quoted: false,
                }
            };
            cells.push(cell);
            match row[at..].chars().next() {
                None | Some('\r' | '\n') => return Ok(cells),
                Some(letter) if letter == self.separator => at += letter.len_utf8(),
                Some(_) => {
                    return Err(
                        first.fault("text follows a closing quote: write \"\" for a quote inside of a quoted cell")
                    );
                }
            }
        }
        Err(first.fault(format!("it has more than {MAX_CELLS} cells: put a text with separators into double quotes")))
    }

    fn padding(self, text: &str) -> usize {
        if self.is_padded && self.separator != ' ' { text.len() - text.trim_start_matches(' ').len() } else { 0 }
    }
}

/// The place of the quote that ends a cell. Adds lines to the row until it has that quote.
fn closing_quote(
    row: &mut String,
    mut from: usize,
    more: &mut dyn FnMut() -> Result<Option<Line>>,
) -> Result<Option<usize>> {
    loop {
        match row[from..].find('"').map(|at| from + at) {
            Some(at) if row[at + 1..].starts_with('"') => from = at + 2,
            Some(at) => return Ok(Some(at)),
            None => {
                let Some(line) = more()?.filter(|line| row.len() + line.text.len() <= MAX_ROW_BYTES) else {
                    return Ok(None);
                };
                from = row.len();
                row.push_str(&line.text);
            }
        }
    }
}
