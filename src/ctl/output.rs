//! What is shown: tables for people, JSON for machines.

use std::time::Duration;

use bytes::Bytes;
use client::admin::{Borders, Whom, read};
use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, ContentArrangement, Table};
use serde::de::DeserializeOwned;
use serde_json::Value;
use types::range::{HexKey, is_unprintable};
use types::{ClusterKind, KeyRange};

use super::error::CtlError;
use super::keys::Notation;
use crate::stdout;

/// How it is shown.
#[derive(Clone, Copy, Debug, Default)]
pub struct Output {
    /// As JSON instead of tables.
    pub json: bool,
    /// How keys are written in tables. In JSON they are hex.
    pub keys: Notation,
    /// How the cluster stores borders. Tables and JSON have plain keys.
    pub borders: Borders,
    /// The id of the cluster that carries out a command. It is shown with the answer: another cluster may have been
    /// meant.
    pub cluster: Option<u64>,
    /// Whether hints name the commands of the playground's prompt.
    pub at_prompt: bool,
    /// Whether the command is one of `kv`. Its JSON has text beside the hex, and only its JSON names the cluster.
    pub is_kv: bool,
    /// Whether the keys in arguments are those of etcd's clients.
    pub is_etcd: bool,
    /// Whether lists show a table's keys by their parts. Scripts get the stored keys, unless they name a table.
    pub shows_tables: bool,
}

impl Output {
    /// A key in a list.
    pub fn listed_key(self, key: &[u8]) -> String {
        txn::TableKey::of(key).filter(|_| self.shows_tables).map_or_else(|| self.keys.show(key), |key| key.to_string())
    }

    /// The key in the cluster for a key in an argument.
    pub fn stored_key(self, key: Bytes) -> Bytes {
        if self.is_etcd { etcd::stored_key(&key) } else { key }
    }

    /// The same for a range.
    pub fn stored_range(self, range: KeyRange) -> KeyRange {
        if self.is_etcd { etcd::stored_range(&range) } else { range }
    }

    /// The same for the answer to a command that this cluster carried out.
    #[must_use]
    pub fn of(self, cluster: u64) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// A JSON object with keys and values in hex. For `kv`, NAME has the text, or null for bytes that are no UTF-8, and
    /// NAME_hex the hex.
    pub fn object(self, members: &[(&str, &[u8])]) -> Value {
        let mut object = serde_json::Map::new();
        for &(name, bytes) in members {
            let hex = Value::from(HexKey(bytes).to_string());
            if self.is_kv {
                object.insert(name.to_owned(), std::str::from_utf8(bytes).ok().into());
                object.insert(format!("{name}_hex"), hex);
                if name == "key"
                    && let Some(key) = txn::TableKey::of(bytes)
                {
                    object.extend([("table".to_owned(), key.table.into()), ("table_key".to_owned(), key.parts.into())]);
                }
            } else {
                object.insert(name.to_owned(), hex);
            }
        }
        object.into()
    }

    /// Shows an answer: as it came, or as a table.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn show(self, answer: &Value, table: impl FnOnce() -> String) -> Result<(), CtlError> {
        let text = match (answer.as_object(), self.cluster) {
            (Some(fields), Some(cluster)) if self.json => {
                let mut fields = fields.clone();
                fields.entry("cluster_id").or_insert(cluster.into());
                printable_json(&Value::Object(fields))
            }
            (_, cluster) => {
                // Programs take standard output as it always was.
                if let Some(cluster) = cluster.filter(|_| !self.is_kv) {
                    eprintln!("in cluster {cluster}");
                }
                if self.json { printable_json(answer) } else { printable(&table()) }
            }
        };
        Ok(stdout::write(format!("{text}\n").as_bytes())?)
    }

    /// The same for an answer that must be a `T`.
    ///
    /// # Errors
    /// When it is something else, or cannot be written.
    pub fn show_as<T: DeserializeOwned>(self, answer: &Value, table: impl FnOnce(T) -> String) -> Result<(), CtlError> {
        let typed = read(Whom::Pd, answer.clone())?;
        self.show(answer, || table(typed))
    }
}

/// After a write or a split in a cluster of this kind: says that the command has decided the kind, if it has (T21).
pub fn tell_decision(kind: ClusterKind) {
    if kind == ClusterKind::Open {
        eprintln!(
            "the cluster was open, and is raw from now on: it serves no transactions. For those, found a cluster with --api txn"
        );
    }
}

/// Text without control characters, but with its line ends. Labels and the answers of other processes may hold some,
/// which would steer the terminal.
pub fn printable(text: &str) -> String {
    text.replace(|letter: char| letter.is_control() && letter != '\n', "\u{fffd}")
}

/// JSON itself escapes only the control characters of ASCII, and terminals obey others too.
fn printable_json(answer: &Value) -> String {
    let mut text = String::new();
    for letter in format!("{answer:#}").chars() {
        if letter != '\n' && is_unprintable(letter) {
            text += &format!("\\u{:04x}", u32::from(letter));
        } else {
            text.push(letter);
        }
    }
    text
}

/// A cell of a table, with the name of its column.
pub struct TableCell {
    column: &'static str,
    alignment: CellAlignment,
    text: String,
}

/// A cell with words.
pub fn left(column: &'static str, text: impl ToString) -> TableCell {
    TableCell { column, alignment: CellAlignment::Left, text: text.to_string() }
}

/// A cell with a number.
pub fn right(column: &'static str, text: impl ToString) -> TableCell {
    TableCell { alignment: CellAlignment::Right, ..left(column, text) }
}

/// Spaces between two columns.
const COLUMN_GAP: usize = 2;

/// Columns that a narrow terminal cannot show, those that are missed least first.
const LEFT_OUT_FIRST: [&str; 14] = [
    "task",
    "status",
    "snapshots",
    "written",
    "priority",
    "asked by",
    "hash",
    "leader's hash",
    "for",
    "of",
    "keys",
    "used",
    "regions",
    "peers on",
];

/// A table without lines, so that other programs can take it apart; `empty` stands for one without rows. On a terminal
/// it is as wide as that at most, and says what was left out.
pub fn table<const N: usize>(rows: impl IntoIterator<Item = [TableCell; N]>, empty: &str) -> String {
    let rows = Vec::from_iter(rows);
    if rows.is_empty() { empty.to_owned() } else { fitting(&rows, Table::new().width()) }
}

fn fitting<const N: usize>(rows: &[[TableCell; N]], width: Option<u16>) -> String {
    let mut shown: Vec<usize> = (0..N).collect();
    let mut table = chosen(rows, &shown);
    // A serial console tells the size zero.
    let Some(width) = width.filter(|width| *width > 0) else { return table.trim_fmt() };
    let is_too_wide = |table: &Table| {
        let wanted =
            table.column_max_content_widths().iter().map(|width| usize::from(*width) + COLUMN_GAP).sum::<usize>();
        wanted > usize::from(width) + COLUMN_GAP
    };
    let mut left_out = Vec::new();
    for name in LEFT_OUT_FIRST {
        if !is_too_wide(&table) {
            break;
        }
        if let Some(at) = shown.iter().position(|column| rows[0][*column].column == name) {
            shown.remove(at);
            left_out.push(name);
            table = chosen(rows, &shown);
        }
    }
    if is_too_wide(&table) {
        // Long cells take several lines.
        table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
    }
    let text = table.trim_fmt();
    if left_out.is_empty() {
        return text;
    }
    format!("{text}\n… too narrow for {}: a wider terminal or `| cat` shows all", left_out.join(", "))
}

/// A table of the columns at these places.
fn chosen<const N: usize>(rows: &[[TableCell; N]], shown: &[usize]) -> Table {
    let mut table = Table::new();
    table.load_preset(NOTHING).set_header(shown.iter().map(|column| rows[0][*column].column.to_uppercase()));
    for (column, shown) in table.column_iter_mut().zip(shown) {
        column.set_padding((0, COLUMN_GAP as u16));
        column.set_cell_alignment(rows[0][*shown].alignment);
    }
    table.add_rows(rows.iter().map(|row| shown.iter().map(move |column| &row[*column].text)));
    table
}

/// One thing, a line for each of its properties.
pub fn card(rows: &[(&str, String)]) -> String {
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let lines = rows.iter().map(|(name, value)| format!("{name:<width$}  {value}").trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

/// An amount of data.
pub fn bytes(bytes: u64) -> String {
    types::units::Size(bytes).to_string()
}

/// A duration, as exact as people want it.
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3600..86400 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86400, seconds / 3600 % 24),
    }
}

/// Numbers with commas between them; a dash for none.
pub fn list(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<String> = items.into_iter().collect();
    if items.is_empty() { "-".to_owned() } else { items.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_aligned_and_has_no_lines() {
        let row = |store, state, size| [right("store", store), left("state", state), right("size", bytes(size))];
        let shown = table([row("1", "Up", 0), row("12", "Offline", 5 << 20)], "no stores");
        let expected = "STORE  STATE        SIZE\n    1  Up            0 B\n   12  Offline  5.00 MiB";
        assert_eq!(shown, expected);
        assert_eq!(table::<3>([], "no stores"), "no stores");
    }

    #[test]
    fn a_table_is_no_wider_than_the_terminal() {
        let row = [("store", "1"), ("status", "127.0.0.1:20181"), ("state", "Up"), ("written", "1.00 MiB")];
        let rows = [row.map(|(column, text)| left(column, text))];
        let shown = |width| fitting(&rows, width);
        assert_eq!([shown(Some(39)), shown(Some(0))], [shown(None), shown(None)]);
        assert_eq!(shown(None).lines().next(), Some("STORE  STATUS           STATE  WRITTEN"));
        let narrow = shown(Some(38));
        assert!(
            narrow.starts_with("STORE  STATE  WRITTEN\n1      Up     1.00 MiB\n… too narrow for status:"),
            "{narrow}"
        );
        assert!(shown(Some(8)).lines().take(4).all(|line| line.len() <= 8), "{}", shown(Some(8)));
    }

    #[test]
    fn a_card_has_its_values_in_one_column() {
        assert_eq!(card(&[("id", "1".to_owned()), ("state", "Up".to_owned())]), "id     1\nstate  Up");
    }

    #[test]
    fn durations_have_two_units_at_most() {
        let shown = [5, 65, 3_720, 90_000].map(|seconds| duration(Duration::from_secs(seconds)));
        assert_eq!(shown, ["5 s", "1 min 5 s", "1 h 2 min", "1 d 1 h"]);
    }

    #[test]
    fn a_label_does_not_steer_the_terminal() {
        assert_eq!(printable("zone=\x1b[2Ja\u{9b}1m ü\nid"), "zone=\u{fffd}[2Ja\u{fffd}1m ü\nid");
    }

    #[test]
    fn json_keeps_its_meaning_without_control_characters() {
        let answer = Value::from("a\n\x1b\x7f\u{9b}\u{202e}ü");
        let shown = printable_json(&answer);
        assert_eq!(shown, r#""a\n\u001b\u007f\u009b\u202eü""#);
        assert_eq!(serde_json::from_str::<Value>(&shown).ok(), Some(answer));
    }

    #[test]
    fn lists_are_never_empty() {
        assert_eq!(list(["1".to_owned(), "2".to_owned()]), "1, 2");
        assert_eq!(list([]), "-");
    }
}
