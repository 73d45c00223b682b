//! JSON lines: one object for each record.

use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use types::ColumnFamily;

use super::TextOptions;
use super::fields::{Field, Fields, Notation};
use crate::record::{Record, Row};

/// The end of a failed export, without its line end. An import refuses it, and so does not take a part for the whole.
pub const FAILED_EXPORT: &str = r#"{"error":"the export has failed"}"#;

/// Whether a text with this first line is meant as JSON. A key in CSV may begin with a bracket too.
pub(super) fn begins(line: &str) -> bool {
    let mut letters = line.chars().filter(|letter| !letter.is_whitespace());
    matches!(
        (letters.next(), letters.next()),
        (Some('{'), None | Some('"' | '\'' | '}')) | (Some('['), None | Some('{' | ']'))
    )
}

/// Reads the members of an object that are not ignored. Unlike a map, it keeps a name that stands twice.
struct Members<'a>(&'a TextOptions);

impl<'a> Visitor<'a> for Members<'_> {
    type Value = Vec<(String, &'a RawValue)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        let mut members = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, _>()? {
            // Of five members, one is unknown or stands twice.
            if members.len() < 5 && !self.0.ignores(&name) {
                members.push((name, value));
            }
        }
        Ok(members)
    }
}

pub(super) fn record(line: &str, options: &TextOptions) -> Result<Row, String> {
    if line.trim_end().ends_with(FAILED_EXPORT) {
        return Err("the export has failed, so the input is not whole: see the export's message".to_owned());
    }
    let mut reader = serde_json::Deserializer::from_str(line);
    let members = reader.deserialize_map(Members(options)).and_then(|members| reader.end().map(|()| members));
    let members = members.map_err(|error| {
        let way_out = if error.is_eof() && !line.ends_with(['\r', '\n']) {
            "the input ends in the middle of it, so it is cut, or its export was killed"
        } else {
            r#"give one object such as {"key":"a","value":"b"} in each line; `jq -c '.[]'` converts an array"#
        };
        format!("it is no JSON object, at column {}: {way_out}", error.column())
    })?;
    let mut fields = Fields::default();
    for (name, value) in members {
        let field = Field::named(&name, options.notation)?;
        let text = match value.get() {
            "null" => return Err(format!("{name:?} is null: give a text, or leave the line out")),
            text if text.starts_with('"') => serde_json::from_str(text)
                .map_err(|_| format!("{name:?} has half of a surrogate pair: give it in hex"))?,
            // A number, an object or an array is stored as it is written.
            text => text.to_owned(),
        };
        fields.set(field, text)?;
    }
    fields.into_record()
}

/// A record with its end as one line.
pub(crate) fn json_line(record: &Record, end_ms: u64, notation: Notation) -> Vec<u8> {
    let mut line = Vec::from(b"{");
    member(&mut line, "key", &record.key, notation);
    line.push(b',');
    member(&mut line, "value", &record.value, notation);
    if record.family != ColumnFamily::Default {
        line.extend(format!(r#","cf":"{}""#, record.family).bytes());
    }
    if end_ms > 0 {
        line.extend(format!(r#","expires_ms":{end_ms}"#).bytes());
    }
    line.extend(b"}\n");
    line
}

/// Appends a member of an object to a line: as text if the bytes are plain text, otherwise in hex with `_hex` behind
/// the name.
pub fn member(line: &mut Vec<u8>, name: &str, bytes: &[u8], notation: Notation) {
    // The escapes of other control characters would make a line longer than an import takes.
    let is_plain =
        |text: &&str| !text.contains(|letter: char| letter.is_control() && !matches!(letter, '\n' | '\r' | '\t'));
    if let Some(text) = str::from_utf8(bytes).ok().filter(|text| notation == Notation::Text && is_plain(text)) {
        line.extend(format!(r#""{name}":"#).bytes());
        return serde_json::to_writer(line, text).expect("a vector takes all");
    }
    let digit = |nibble: u8| b"0123456789ABCDEF"[usize::from(nibble)];
    line.extend(format!(r#""{name}_hex":""#).bytes());
    line.extend(bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]));
    line.push(b'"');
}
