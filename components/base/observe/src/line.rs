//! One log record as one line.

use std::fmt::{self, Write};

use slog::{KV, Key, Level, OwnedKVList, Record, Serializer};

use crate::logging::LogFormat;

/// The key under which a record carries the time at which it was made. Reserved.
pub(crate) const TIME_KEY: &str = "time";

/// A value that is written as it is, or as a string.
enum Value {
    Bare(String),
    Text(String),
}

/// The fields of a record, in the order in which slog tells them.
#[derive(Default)]
struct Fields {
    time: Option<String>,
    fields: Vec<(String, Value)>,
}

/// Appends the record's line, with its line break. Fields stand in the order in which the source names them, the
/// logger's own after the record's.
pub(crate) fn write_line(line: &mut String, format: LogFormat, record: &Record<'_>, context: &OwnedKVList) {
    let (time, fields) = fields(record, context);
    let time = time.expect("records are stamped before they are queued");
    let written = match format {
        LogFormat::Text => write_text(line, &time, record, fields),
        LogFormat::Json => write_json(line, &time, record, fields),
    };
    written.expect("a string takes every write");
}

/// The record's message with its fields, for those who have a time and a level of their own.
pub(crate) fn message_line(record: &Record<'_>, context: &OwnedKVList) -> String {
    let mut line = record.msg().to_string();
    write_text_fields(&mut line, fields(record, context).1).expect("a string takes every write");
    line
}

/// A record's time, if it was stamped, and its fields.
fn fields(record: &Record<'_>, context: &OwnedKVList) -> (Option<String>, impl Iterator<Item = (String, Value)>) {
    let mut own = Fields::default();
    let mut inherited = Fields::default();
    // Serialising into memory fails only when a value cannot format itself; what it wrote until then is kept.
    let _ = record.kv().serialize(record, &mut own);
    let _ = context.serialize(record, &mut inherited);
    (own.time, own.fields.into_iter().rev().chain(inherited.fields.into_iter().rev()))
}

fn write_text(
    line: &mut String,
    time: &str,
    record: &Record<'_>,
    fields: impl Iterator<Item = (String, Value)>,
) -> fmt::Result {
    let level = level_name(record.level());
    let file = file_name(record.file());
    write!(line, "[{time}] [{level}] [{file}:{}] [", record.line())?;
    // The message is always quoted, like in TiKV's own logs.
    write_quoted(line, &record.msg().to_string())?;
    line.push(']');
    write_text_fields(line, fields)?;
    line.push('\n');
    Ok(())
}

/// Appends each field as ` [key=value]`.
fn write_text_fields(line: &mut String, fields: impl Iterator<Item = (String, Value)>) -> fmt::Result {
    for (key, value) in fields {
        line.push_str(" [");
        write_text_part(line, &key)?;
        line.push('=');
        match value {
            Value::Bare(value) | Value::Text(value) => write_text_part(line, &value)?,
        }
        line.push(']');
    }
    Ok(())
}

fn write_json(
    line: &mut String,
    time: &str,
    record: &Record<'_>,
    fields: impl Iterator<Item = (String, Value)>,
) -> fmt::Result {
    let level = level_name(record.level());
    let file = file_name(record.file());
    write!(line, r#"{{"time":"{time}","level":"{level}","caller":"{file}:{}","message":"#, record.line())?;
    write_quoted(line, &record.msg().to_string())?;
    for (key, value) in fields {
        line.push(',');
        write_quoted(line, &key)?;
        line.push(':');
        match value {
            Value::Bare(value) => line.push_str(&value),
            Value::Text(value) => write_quoted(line, &value)?,
        }
    }
    line.push_str("}\n");
    Ok(())
}

/// The names of the unified log format.
pub fn level_name(level: Level) -> &'static str {
    match level {
        Level::Critical => "FATAL",
        Level::Error => "ERROR",
        Level::Warning => "WARN",
        Level::Info => "INFO",
        Level::Debug => "DEBUG",
        Level::Trace => "TRACE",
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit(['/', '\\']).next().unwrap_or(path)
}

/// Writes a key or value; quoted where a reader of the format could not tell where it ends.
fn write_text_part(line: &mut String, text: &str) -> fmt::Result {
    let special = |c: char| c <= ' ' || c.is_control() || matches!(c, '"' | '=' | '[' | ']');
    if text.is_empty() || text.contains(special) {
        write_quoted(line, text)
    } else {
        line.push_str(text);
        Ok(())
    }
}

/// Writes a JSON string, which both formats use for quoting. Line breaks and other controls are escaped: a record is
/// one line, regardless of its values.
fn write_quoted(line: &mut String, text: &str) -> fmt::Result {
    line.push('"');
    for c in text.chars() {
        match c {
            '"' => line.push_str("\\\""),
            '\\' => line.push_str("\\\\"),
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '\t' => line.push_str("\\t"),
            c if c.is_control() => write!(line, "\\u{:04x}", u32::from(c))?,
            c => line.push(c),
        }
    }
    line.push('"');
    Ok(())
}

impl Fields {
    fn bare(&mut self, key: Key, value: impl fmt::Display) -> slog::Result {
        self.fields.push((key.to_string(), Value::Bare(value.to_string())));
        Ok(())
    }
}

/// Defines the methods of slog's serializer for values that need no quotes.
macro_rules! emit_bare {
    ($($method:ident: $type:ty),+) => {
        $(fn $method(&mut self, key: Key, value: $type) -> slog::Result {
            self.bare(key, value)
        })+
    };
}

impl Serializer for Fields {
    fn emit_arguments(&mut self, key: Key, value: &fmt::Arguments<'_>) -> slog::Result {
        let value = value.to_string();
        if key == TIME_KEY && self.time.is_none() {
            self.time = Some(value);
        } else {
            self.fields.push((key.to_string(), Value::Text(value)));
        }
        Ok(())
    }

    emit_bare!(emit_bool: bool, emit_u8: u8, emit_u16: u16, emit_u32: u32, emit_u64: u64, emit_usize: usize);
    emit_bare!(emit_i8: i8, emit_i16: i16, emit_i32: i32, emit_i64: i64, emit_isize: isize);

    fn emit_f64(&mut self, key: Key, value: f64) -> slog::Result {
        // JSON has no number that is not finite.
        if value.is_finite() { self.bare(key, value) } else { self.emit_arguments(key, &format_args!("{value}")) }
    }
}
