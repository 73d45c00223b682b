//! Files in UTF-16, as some programs of Windows write them.

/// Reads a unit of UTF-16 from its two bytes.
pub type Utf16Unit = fn([u8; 2]) -> u16;

/// The byte order of a text that begins with these bytes; `None` when it is not in UTF-16.
///
/// A byte-order mark tells the order. Without a mark, the first character must be ASCII: its upper half is a zero.
pub fn byte_order(start: &[u8]) -> Option<Utf16Unit> {
    match start {
        [0xFF, 0xFE, ..] | [1..0x80, 0, ..] => Some(u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..0x80, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}
