//! CSV by RFC 4180, with the separator of its header. A quote that never closes is an error, and swallows no later record.

use super::fields::{Field, Fields, Notation};
use super::json;
use super::lines::{Line, Lines, MAX_RECORD_BYTES};
use crate::error::{BackupError, Result};
use crate::record::Record;

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// Spreadsheets have at most so many columns.
const MAX_CELLS: usize = 16 << 10;
/// The most lines with one cell, such as a title, in front of the header.
const MAX_TITLES: usize = 20;

const NO_HEADER: &str = "no header names the columns `key` and `value`: add one, or say that there is none if the file has just these two columns";

/// A CSV file, as far as it is read.
pub(super) struct Table {
    has_header: bool,
    /// All, or the one of a first line such as `sep=;`.
    separators: Vec<char>,
    /// The numbers of the lines in front of the header.
    titles: Vec<u64>,
    layout: Option<Layout>,
}

struct Layout {
    dialect: Dialect,
    /// `None` for a column without a name, which must stay empty.
    columns: Vec<Option<Field>>,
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
    pub(super) fn new(has_header: bool) -> Self {
        Self { has_header, separators: SEPARATORS.into(), titles: Vec::new(), layout: None }
    }

    /// The record that begins with this line; `None` for a header and for a row without text.
    pub(super) fn record(&mut self, line: Line, lines: &mut Lines<'_>, notation: Notation) -> Result<Option<Record>> {
        if self.layout.is_none() {
            self.learn(&line, notation)?;
            if self.has_header {
                return Ok(None);
            }
        }
        let Some(layout) = &self.layout else { return Ok(None) };
        let cells = layout.dialect.cells(&line, &mut || lines.next())?;
        if self.has_header && layout.is_header(&cells, notation) {
            return Err(line.fault("it repeats the header: remove the line, or quote its cells if it is a pair"));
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

    /// Takes the separator and the columns from a line, if it tells them.
    fn learn(&mut self, line: &Line, notation: Notation) -> Result<()> {
        let named = line.text.trim_end_matches(['\r', '\n']).strip_prefix("sep=").and_then(|rest| rest.parse().ok());
        if let Some(separator) = named {
            self.separators = vec![separator];
            return Ok(());
        }
        // A quoted cell may go on in the next line. Its start is enough here.
        let close = || Ok(Some(Line { number: line.number, text: "\"".to_owned() }));
        let cells = |&separator: &char| {
            let dialect = Dialect { separator, is_padded: self.has_header };
            Some((separator, dialect.cells(line, &mut { close }).ok()?))
        };
        let readings: Vec<(char, Vec<Cell>)> = self.separators.iter().filter_map(cells).collect();
        if self.has_header {
            self.learn_header(line, &readings, notation)
        } else {
            self.learn_separator(line, &readings, notation)
        }
    }

    fn learn_header(&mut self, line: &Line, readings: &[(char, Vec<Cell>)], notation: Notation) -> Result<()> {
        let names_key = |cell: &Cell| matches!(Field::named(&cell.text, notation), Ok(Field::Key(_)));
        let Some((separator, cells)) = readings.iter().find(|(_, cells)| cells.iter().any(names_key)) else {
            if json::begins(&line.text) {
                return Err(line.fault("JSON begins here, below other text: remove the lines that are no JSON"));
            }
            self.titles.push(line.number);
            let is_title = readings.iter().all(|(_, cells)| cells.iter().filter(|cell| cell.is_filled()).count() <= 1);
            return if is_title && self.titles.len() <= MAX_TITLES { Ok(()) } else { Err(line.fault(NO_HEADER)) };
        };
        let column = |cell: &Cell| (!cell.text.is_empty()).then(|| Field::named(&cell.text, notation)).transpose();
        let columns: Vec<_> =
            cells.iter().map(column).collect::<std::result::Result<_, _>>().map_err(|cause| line.fault(cause))?;
        let mut fields = Fields::default();
        let checked = columns.iter().flatten().try_for_each(|field| fields.set(*field, String::new()));
        checked.and_then(|()| fields.into_record()).map_err(|cause| line.fault(format!("in the header, {cause}")))?;
        let is_padded =
            [format!("{separator} "), format!(" {separator}")].iter().any(|padded| line.text.contains(padded));
        self.layout = Some(Layout { dialect: Dialect { separator: *separator, is_padded }, columns });
        Ok(())
    }

    fn learn_separator(&mut self, line: &Line, readings: &[(char, Vec<Cell>)], notation: Notation) -> Result<()> {
        let width = |cells: &[Cell]| cells.iter().rposition(Cell::is_filled).map_or(0, |last| last + 1);
        let mut cutting =
            readings.iter().map(|(separator, cells)| (separator, width(cells))).filter(|(_, width)| *width > 1);
        let (Some((separator, 2)), None) = (cutting.next(), cutting.next()) else {
            return Err(
                line.fault("it is not clearly a key, a separator and a value: add a header such as `key,value`")
            );
        };
        let columns = vec![Some(Field::Key(notation)), Some(Field::Value(notation))];
        self.layout = Some(Layout { dialect: Dialect { separator: *separator, is_padded: false }, columns });
        Ok(())
    }
}

impl Cell {
    fn is_filled(&self) -> bool {
        self.is_quoted || !self.text.is_empty()
    }
}

impl Layout {
    fn is_header(&self, cells: &[Cell], notation: Notation) -> bool {
        let name = |cell: &Cell| Field::named(cell.text.trim_start_matches('\u{feff}'), notation).ok();
        let is_short = |cell: &Cell| !cell.is_quoted && cell.text.len() < 16;
        cells.iter().all(is_short) && cells.iter().map(name).eq(self.columns.iter().copied())
    }

    fn record(&self, cells: Vec<Cell>) -> std::result::Result<Option<Record>, String> {
        if !cells.iter().any(Cell::is_filled) {
            return Ok(None);
        }
        let mut fields = Fields::default();
        for (at, cell) in cells.into_iter().enumerate() {
            match self.columns.get(at).copied().flatten() {
                Some(Field::Key(_)) if !cell.is_filled() => {
                    return Err("its key is empty: give a key, or write \"\" for the empty key".to_owned());
                }
                Some(field) => fields.set(field, cell.text)?,
                None if cell.text.is_empty() => {}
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
        let (mut row, mut at, mut cells) = (first.text.clone(), 0, Vec::new());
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
        if self.is_padded { text.len() - text.trim_start_matches(' ').len() } else { 0 }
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
                let Some(line) = more()?.filter(|line| row.len() + line.text.len() <= MAX_RECORD_BYTES) else {
                    return Ok(None);
                };
                from = row.len();
                row.push_str(&line.text);
            }
        }
    }
}
