//! The kind of a cluster: raw keys, or the keys of one layer (T21).

use std::fmt;

/// The name of a layer: 1 to 31 lower-case letters, digits, `-` and `_`, and neither `raw` nor `open`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct LayerName {
    length: u8,
    bytes: [u8; Self::MAX_BYTES],
}

impl LayerName {
    /// The longest name.
    pub const MAX_BYTES: usize = 31;

    /// The name, if the text is one.
    pub const fn new(text: &str) -> Option<Self> {
        let text = text.as_bytes();
        if text.len() > Self::MAX_BYTES || matches!(text, b"" | b"raw" | b"open") {
            return None;
        }
        let mut name = Self { length: 0, bytes: [0; Self::MAX_BYTES] };
        while (name.length as usize) < text.len() {
            let byte = text[name.length as usize];
            if !matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_') {
                return None;
            }
            name.bytes[name.length as usize] = byte;
            name.length += 1;
        }
        Some(name)
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.length.into()]).expect("a name is ASCII")
    }
}

impl fmt::Debug for LayerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// What a cluster stores. Only an open cluster changes its kind, once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ClusterKind {
    /// Keys and values as clients write them.
    #[default]
    Raw,
    /// Nothing yet: the first client that writes, or that uses transactions, decides.
    Open,
    /// The rows of a layer.
    Layer(LayerName),
}

impl ClusterKind {
    /// Transactions in TiKV's protocol.
    pub const TXN: Self = Self::Layer(LayerName::new("txn").expect("this is a name"));

    /// The kind of this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "raw" => Some(Self::Raw),
            "open" => Some(Self::Open),
            layer => LayerName::new(layer).map(Self::Layer),
        }
    }

    /// The kind in a field of a message. Earlier releases leave the field empty, and are raw.
    pub fn from_field(field: &str) -> Option<Self> {
        if field.is_empty() { Some(Self::Raw) } else { Self::from_name(field) }
    }

    /// `raw`, `open`, or the name of the layer.
    pub fn name(&self) -> &str {
        match self {
            Self::Raw => "raw",
            Self::Open => "open",
            Self::Layer(name) => name.as_str(),
        }
    }

    /// Whether stores with these two kinds may belong to one cluster.
    pub fn fits(self, other: Self) -> bool {
        self == other || self == Self::Open || other == Self::Open
    }
}

impl fmt::Display for ClusterKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_plain() {
        for name in ["raw", "open", "txn", "my-queue_2", &"x".repeat(31)] {
            assert_eq!(ClusterKind::from_name(name).map(|kind| kind.to_string()).as_deref(), Some(name));
        }
        for name in ["", "Txn", "a b", "é", &"x".repeat(32)] {
            assert_eq!(ClusterKind::from_name(name), None, "{name}");
        }
        assert_eq!(LayerName::new("raw"), None);
        assert!(ClusterKind::Open.fits(ClusterKind::TXN) && !ClusterKind::Raw.fits(ClusterKind::TXN));
    }
}
