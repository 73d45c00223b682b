//! Formats keys for messages and logs. The key of a table is decoded without knowing the table's types, and is shown
//! like `stock("tea", 250)`.

use std::fmt;

use foundationdb_tuple::{Element, PackError, PackResult, TupleDepth, TupleUnpack};

/// The byte that begins a nested tuple. The parser recurses for each, so a key with more than `MAX_NESTED` of these
/// bytes is not parsed: it could overflow the stack.
const NESTED: u8 = 5;
const MAX_NESTED: usize = 32;

/// A key of a table, as text.
pub struct TableKey {
    /// The table's name.
    pub table: String,
    /// The key's parts, such as `("tea", 250)`. They have only printable characters.
    pub parts: String,
}

impl TableKey {
    /// Decodes a stored key. Returns `None` if it does not have the format of a table's key.
    pub fn of(stored: &[u8]) -> Option<Self> {
        if !matches!(stored.first(), Some(1 | 2)) || stored.iter().filter(|byte| **byte == NESTED).count() > MAX_NESTED
        {
            return None;
        }
        Self::unpack_root(stored).ok()
    }
}

impl<'a> TupleUnpack<'a> for TableKey {
    fn unpack(stored: &'a [u8], depth: TupleDepth) -> PackResult<(&'a [u8], Self)> {
        let depth = depth.increment();
        let (mut rest, name) = Element::unpack(stored, depth)?;
        let table =
            name.as_str().or_else(|| std::str::from_utf8(name.as_bytes()?).ok()).ok_or(PackError::BadStringFormat)?;
        let mut parts = Vec::new();
        while !rest.is_empty() {
            // An `Element` cannot hold large integers, so try `u128` if it fails.
            let number = u128::unpack(rest, depth).map(|(rest, number)| (rest, number.to_string()));
            let (behind, part) = Element::unpack(rest, depth).map(|(rest, part)| (rest, text(&part))).or(number)?;
            parts.push(part);
            rest = behind;
        }
        Ok((rest, Self { table: table.to_owned(), parts: format!("({})", parts.join(", ")) }))
    }
}

fn text(part: &Element<'_>) -> String {
    match part {
        Element::String(text) => format!("{text:?}"),
        Element::Bytes(bytes) => format!("b\"{}\"", bytes.escape_ascii()),
        Element::Int(number) => number.to_string(),
        Element::Float(number) => format!("{number:?}"),
        Element::Double(number) => format!("{number:?}"),
        Element::Bool(truth) => truth.to_string(),
        Element::Tuple(parts) => format!("({})", Vec::from_iter(parts.iter().map(text)).join(", ")),
        other => format!("{other:?}"),
    }
}

impl fmt::Display for TableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.table.escape_debug(), self.parts)
    }
}

/// Displays any key: as a table's key if it is one, and otherwise as text or hex.
pub struct ReadableKey<'a>(pub &'a [u8]);

impl fmt::Display for ReadableKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match TableKey::of(self.0) {
            Some(key) => key.fmt(f),
            None => types::range::ReadableKey(self.0).fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use foundationdb_tuple::pack;
    use types::range::is_unprintable;
    use types::seed::Rng;

    use super::*;

    #[test]
    fn a_key_shows_its_table_and_its_parts() {
        let shown = |key: Vec<u8>| ReadableKey(&key).to_string();
        assert_eq!(shown(pack(&("stock", "tea", -2, (true, 1.0)))), r#"stock("tea", -2, (true, 1.0))"#);
        assert_eq!(shown(pack(&(&b"ids"[..], u64::MAX, &b"\xff"[..]))), r#"ids(18446744073709551615, b"\xff")"#);
        assert_eq!(shown(b"plain".to_vec()), "'plain'");
    }

    #[test]
    fn any_bytes_give_printable_text() {
        let mut chance = Rng::new(1);
        let mut accepted = 0;
        for _ in 0..50_000 {
            let mut key = b"\x02\x1b\0".to_vec();
            for _ in 0..chance.below(14) {
                key.push([0, 0xff, 0x80, chance.below(0x36) as u8, chance.below(0x20) as u8][chance.below(5) as usize]);
            }
            accepted += usize::from(TableKey::of(&key).is_some());
            assert!(!ReadableKey(&key).to_string().contains(is_unprintable), "{key:?}");
        }
        assert!(accepted > 5000, "{accepted}");
        assert!(TableKey::of(&[&b"\x02\0"[..], &[NESTED; 1 << 20]].concat()).is_none());
    }
}
