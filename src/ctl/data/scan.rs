//! Reads the pages of a scan, and prints them as a table, as lines or as JSON.

use std::io::{self, IsTerminal};

use bytes::Bytes;
use serde_json::{Value, json};
use types::KeyRange;

use super::value;
use crate::ctl::error::CtlError;
use crate::ctl::key_client::KeyClient;
use crate::ctl::output::{Output, left, table};
use crate::stdout;

/// A scan ends early behind so many bytes of keys and values.
const MAX_SCAN_BYTES: usize = 64 << 20;

/// Pairs of a scan's first request. Values may be large, and an answer with too many of them is refused.
const FIRST_PAGE: usize = 4;

/// Most pairs of a scan's later requests.
const MAX_PAGE: usize = 256;

/// An answer below so many bytes lets the next request ask for more pairs.
const SMALL_PAGE_BYTES: usize = 1 << 20;

/// Bytes of a value that the table of a scan shows.
const SCAN_VALUE_BYTES: usize = 64;

/// The parts of each pair that a scan prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Columns {
    Both,
    Keys,
    Values,
}

/// What a scan found.
pub struct Found {
    pairs: Vec<(Bytes, Bytes)>,
    /// The bound of the range to go on with, where there are more: the lower bound, or the upper one in reverse.
    next: Option<Bytes>,
}

pub async fn read(client: &KeyClient, mut range: KeyRange, limit: usize, reverse: bool) -> Result<Found, CtlError> {
    let scanner = client.scanner().await?;
    let mut pairs = Vec::new();
    let mut bytes = 0;
    let mut page = FIRST_PAGE;
    loop {
        // One more than is shown tells whether there are more.
        let wanted = page.min(limit + 1 - pairs.len());
        let found = scanner.page(range.clone(), wanted, reverse).await?;
        let is_end = found.len() < wanted;
        let size: usize = found.iter().map(|(key, value)| key.len() + value.len()).sum();
        pairs.extend(found);
        bytes += size;
        let Some((last, _)) = pairs.last().filter(|_| !is_end) else { return Ok(Found { pairs, next: None }) };
        if pairs.len() > limit || bytes > MAX_SCAN_BYTES {
            let first_left_out = last.clone();
            pairs.pop();
            let last_shown = pairs.last().map(|(key, _)| key.clone());
            return Ok(Found { pairs, next: if reverse { last_shown } else { Some(first_left_out) } });
        }
        let (start, end) = (range.start, range.end);
        range = if reverse { KeyRange::new(start, last.clone()) } else { KeyRange::new(types::successor(last), end) };
        page = if size < SMALL_PAGE_BYTES { (page * 4).min(MAX_PAGE) } else { (page / 4).max(1) };
    }
}

pub fn show(Found { pairs, next }: &Found, reverse: bool, columns: Columns, output: Output) -> Result<(), CtlError> {
    let end = if reverse { "to" } else { "from" };
    let next = next.as_deref();
    if output.json {
        let shown: Vec<Value> = pairs.iter().map(|(key, value)| object(key, value, columns, output)).collect();
        let next = next.map(|key| output.object(&[(end, key)]));
        return output.show(&json!({ "count": shown.len(), "pairs": shown, "next": next }), String::new);
    }
    if columns == Columns::Both && (!output.is_kv || io::stdout().is_terminal()) {
        return output.show(&Value::Null, || list(pairs, next, end, output));
    }
    let lines: Vec<u8> = pairs.iter().flat_map(|(key, value)| line(key, value, columns, output)).collect();
    stdout::write(&lines)?;
    if let Some(next) = next {
        eprintln!("{}", output.keys.go_on(end, next));
    }
    Ok(())
}

fn object(key: &[u8], value: &[u8], columns: Columns, output: Output) -> Value {
    match columns {
        Columns::Both => output.object(&[("key", key), ("value", value)]),
        Columns::Keys => output.object(&[("key", key)]),
        Columns::Values => output.object(&[("value", value)]),
    }
}

pub fn line(key: &[u8], value: &[u8], columns: Columns, output: Output) -> Vec<u8> {
    let notation = output.keys;
    match columns {
        Columns::Both => format!("{}\t{}\n", output.listed_key(key), notation.show(value)).into(),
        Columns::Keys => format!("{}\n", output.listed_key(key)).into(),
        Columns::Values if value::is_exact(notation) => [value, &b"\n"[..]].concat(),
        Columns::Values => value::lines(value, notation).into(),
    }
}

fn list(pairs: &[(Bytes, Bytes)], next: Option<&[u8]>, end: &str, output: Output) -> String {
    let Output { keys, at_prompt, .. } = output;
    let row = |(key, value): &(Bytes, Bytes)| {
        // Half a letter would turn the others into escapes.
        let longest = value.len().min(SCAN_VALUE_BYTES);
        let cut = (longest.saturating_sub(3)..=longest).rev().find(|cut| std::str::from_utf8(&value[..*cut]).is_ok());
        let cut = cut.unwrap_or(longest);
        let shown = keys.show(&value[..cut]);
        let shown = if value.len() > cut { format!("{shown}… ({} bytes)", value.len()) } else { shown };
        [left("key", output.listed_key(key)), left("value", shown)]
    };
    let Some(next) = next else { return table(pairs.iter().map(row), "there is no key in this range") };
    let hint = if at_prompt { format!("… and more, from {} on", keys.quote(next)) } else { keys.go_on(end, next) };
    format!("{}\n{hint}", table(pairs.iter().map(row), "no key is shown"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_says_how_to_go_on() {
        let pairs = [("a", "1".to_owned()), ("b", "x".repeat(100))].map(|(key, value)| (key.into(), value.into()));
        let shown = list(&pairs, Some(b"c'"), "from", Output::default());
        assert!(shown.starts_with("KEY  VALUE\na    1\nb    xxx"), "{shown}");
        assert!(shown.contains("x… (100 bytes)"), "{shown}");
        assert!(shown.ends_with(r"… and more: go on with --from 'c\047'"), "{shown}");
        assert!(list(&pairs, Some(b"-c"), "from", Output::default()).ends_with(r"go on with --from '\055c'"));
        assert_eq!(list(&[], None, "from", Output::default()), "there is no key in this range");
    }
}
