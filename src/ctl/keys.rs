//! How keys are written: literally, as escaped text like in TiKV's tools, or as hex.

use std::ffi::OsStr;
use std::fmt::{self, Write};
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use types::range::{HexKey, is_unprintable};
use types::{KeyRange, hex};

/// Text that is not a valid key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// A backslash begins something that is no escape.
    #[error(
        "{text:?} has an invalid escape after byte {at}: write \\xHH for a byte in hex, \\ooo for one in octal, \
         \\n, \\r, \\t, \\\", \\' or \\\\; `raftyard ctl kv` takes keys and values without escapes"
    )]
    Escape {
        /// What was given.
        text: String,
        /// Where the backslash stands.
        at: usize,
    },
    /// It is not hex.
    #[error("{0:?} is not hex: give two digits a byte, or leave --hex out")]
    Hex(String),
    /// It has bytes that are no UTF-8.
    #[error("{0:?} is not UTF-8: write such bytes as \\xHH, or in hex with --hex")]
    NotText(String),
}

/// How keys are written, in and out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notation {
    /// Printable ASCII stands for itself, and letters of all languages where the whole is text; all else is escaped.
    #[default]
    Escaped,
    /// An argument is its bytes. The output has plain text as it is, and all else in a shell's quotes: `$'a\x1b'`.
    Literal,
    /// Two digits a byte.
    Hex,
}

impl Notation {
    /// The key that is written so. Text beyond ASCII stands for its UTF-8 bytes.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn parse(self, text: &str) -> Result<Bytes, KeyError> {
        match self {
            Self::Escaped => unescape(text),
            Self::Literal => Ok(Bytes::copy_from_slice(text.as_bytes())),
            Self::Hex => hex::decode(text).map(Bytes::from).ok_or_else(|| KeyError::Hex(text.to_owned())),
        }
    }

    /// The same for an argument, which may hold any bytes.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn parse_argument(self, argument: &OsStr) -> Result<Bytes, KeyError> {
        match argument.to_str() {
            Some(text) => self.parse(text),
            None if self == Self::Literal => Ok(Bytes::copy_from_slice(argument.as_bytes())),
            None => Err(KeyError::NotText(argument.to_string_lossy().into_owned())),
        }
    }

    /// The key in quotes, for a sentence.
    pub fn quote(self, key: &[u8]) -> String {
        if self == Self::Literal { for_shell(key) } else { format!("'{}'", self.show(key)) }
    }

    /// The key as it is written.
    pub fn show(self, key: &[u8]) -> String {
        match self {
            Self::Escaped => Escaped(key).to_string(),
            Self::Literal => plain(key).map_or_else(|| with_escapes(key), str::to_owned),
            Self::Hex => HexKey(key).to_string(),
        }
    }

    /// The notation of JSON lines that goes with this one.
    pub fn of_files(self) -> backup::Notation {
        if self == Self::Hex { backup::Notation::Hex } else { backup::Notation::Text }
    }

    /// The lower bound of a range.
    pub fn start(self, key: &[u8]) -> String {
        if key.is_empty() { "(first)".to_owned() } else { self.show(key) }
    }

    /// The upper bound of a range.
    pub fn end(self, key: &[u8]) -> String {
        if key.is_empty() { "(last)".to_owned() } else { self.show(key) }
    }

    /// Both borders of a region, for a table. The first borders of a raw or open cluster are encoded keys (T21), and
    /// their padding says nothing to a reader: `p\000\000…` is shown as `p…`.
    pub fn borders(self, start: &[u8], end: &[u8]) -> [String; 2] {
        let short = |border: &[u8]| {
            let beginning = mvcc::key::decode(border).filter(|key| self != Self::Hex && border.starts_with(key))?;
            Some(format!("{}…", self.show(&beginning)))
        };
        [short(start).unwrap_or_else(|| self.start(start)), short(end).unwrap_or_else(|| self.end(end))]
    }

    /// Both bounds of a range.
    pub fn range(self, range: &KeyRange) -> String {
        format!("{} to {}", self.start(&range.start), self.end(&range.end))
    }

    /// How to go on behind a list that was cut: with this flag and key.
    pub fn go_on(self, flag: &str, key: &[u8]) -> String {
        format!("… and more: go on with {}", self.flag(flag, key))
    }

    /// A flag with a key, for a shell.
    pub fn flag(self, flag: &str, key: &[u8]) -> String {
        if self == Self::Literal {
            // No argument can hold a zero byte.
            let has_zero = key.contains(&0);
            return if has_zero {
                format!("--hex --{flag} {}", HexKey(key))
            } else {
                format!("--{flag}={}", for_shell(key))
            };
        }
        // In single quotes a shell takes everything as it is, but for those. A hyphen at the beginning would make a
        // flag of the key.
        let key = self.show(key).replace('\'', r"\047");
        let key = if key.starts_with('-') { key.replacen('-', r"\055", 1) } else { key };
        format!("--{flag} '{key}'")
    }
}

/// The text, if people see all of it, and cannot take it for the output of [`with_escapes`].
fn plain(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    (text.trim() == text && !text.contains(is_unprintable) && !text.starts_with("$'")).then_some(text)
}

/// One word for a shell.
fn for_shell(bytes: &[u8]) -> String {
    plain(bytes).filter(|text| !text.contains('\'')).map_or_else(|| with_escapes(bytes), |text| format!("'{text}'"))
}

/// Any bytes as printable text that bash and zsh read back.
fn with_escapes(bytes: &[u8]) -> String {
    let in_hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<Vec<_>>().concat();
    let mut word = "$'".to_owned();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '\n' | '\r' | '\t' | '\'' | '\\' => word.extend(letter.escape_default()),
                _ if is_unprintable(letter) => word += &in_hex(letter.to_string().as_bytes()),
                _ => word.push(letter),
            }
        }
        word += &in_hex(chunk.invalid());
    }
    word + "'"
}

struct Escaped<'a>(&'a [u8]);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.0.len().saturating_sub(1);
        // Bytes that are no text may look like a letter here and there, which would only mislead.
        let Ok(text) = std::str::from_utf8(self.0) else {
            return self.0.iter().enumerate().try_for_each(|(at, byte)| escaped(f, *byte, at == 0 || at == last));
        };
        text.char_indices().try_for_each(|(at, character)| match character {
            _ if character.is_ascii() => escaped(f, self.0[at], at == 0 || at == last),
            _ if character.is_alphanumeric() => f.write_char(character),
            _ => self.0[at..at + character.len_utf8()].iter().try_for_each(|byte| escaped(f, *byte, false)),
        })
    }
}

fn escaped(f: &mut fmt::Formatter<'_>, byte: u8, at_an_end: bool) -> fmt::Result {
    match byte {
        // A space at either end is nothing that people see.
        b' ' if at_an_end => f.write_str("\\040"),
        b'\n' => f.write_str("\\n"),
        b'\r' => f.write_str("\\r"),
        b'\t' => f.write_str("\\t"),
        b'"' => f.write_str("\\\""),
        b'\\' => f.write_str("\\\\"),
        b' '..=b'~' => f.write_char(char::from(byte)),
        _ => write!(f, "\\{byte:03o}"),
    }
}

fn unescape(text: &str) -> Result<Bytes, KeyError> {
    let bytes = text.as_bytes();
    let mut key = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let (byte, taken) = match byte {
            b'\\' => escape(&bytes[at + 1..]).ok_or_else(|| KeyError::Escape { text: text.to_owned(), at })?,
            _ => (*byte, 0),
        };
        key.push(byte);
        at += 1 + taken;
    }
    Ok(key.into())
}

/// The byte that stands behind a backslash, and how many characters it takes.
fn escape(rest: &[u8]) -> Option<(u8, usize)> {
    let number = |digits: &[u8], radix| {
        let text = std::str::from_utf8(digits).ok()?;
        let is_sound = text.chars().all(|digit| digit.is_digit(radix));
        is_sound.then(|| u8::from_str_radix(text, radix).ok())?
    };
    match rest.first()? {
        b'n' => Some((b'\n', 1)),
        b'r' => Some((b'\r', 1)),
        b't' => Some((b'\t', 1)),
        quoted @ (b'"' | b'\'' | b'\\') => Some((*quoted, 1)),
        b'x' => Some((number(rest.get(1..3)?, 16)?, 3)),
        b'0'..=b'7' => Some((number(rest.get(..3)?, 8)?, 3)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use types::seed::Rng;

    use super::*;

    #[test]
    fn literal_arguments_are_their_bytes() {
        for bytes in [&br#"{"a":"x\ny"}"#[..], br"C:\users", b"\xff\x1b", b""] {
            assert_eq!(Notation::Literal.parse_argument(OsStr::from_bytes(bytes)).unwrap(), bytes);
        }
        assert!(matches!(Notation::Escaped.parse_argument(OsStr::from_bytes(b"\xff")), Err(KeyError::NotText(_))));
        assert_eq!(Notation::Literal.show(r#"C:\users "grün" 😀"#.as_bytes()), r#"C:\users "grün" 😀"#);
        assert_eq!(Notation::Literal.show(b"\x1b[2J\\\n\xff"), r"$'\x1b[2J\\\n\xff'");
        let flags = [&b"-a b"[..], b"it's", b"a\0"].map(|key| Notation::Literal.flag("from", key));
        assert_eq!(flags, ["--from='-a b'", r"--from=$'it\'s'", "--hex --from 6100"]);
    }

    #[test]
    fn literal_output_is_printable_and_tells_all_keys_apart() {
        let pieces: [&[u8]; 12] =
            [b"a", b" ", b"\\", b"'", b"$'", b"\n", b"\x1b", b"\xc2", b"\x9b", b"\0", b"x1b", "\u{202e}".as_bytes()];
        let mut rng = Rng::new(1);
        for _ in 0..2000 {
            let key: Vec<u8> = (0..rng.below(6)).flat_map(|_| pieces[rng.below(12) as usize]).copied().collect();
            let shown = Notation::Literal.show(&key);
            assert!(!shown.contains(is_unprintable) && shown.trim() == shown, "{shown:?}");
            let quoted = shown.strip_prefix("$'").map(|rest| unescape(&rest[..rest.len() - 1]).unwrap());
            assert_eq!(quoted.as_deref().unwrap_or(shown.as_bytes()), key, "{shown}");
        }
    }

    #[test]
    fn every_key_is_read_as_it_is_written() {
        let all: Vec<u8> = (0..=255).collect();
        for notation in [Notation::Escaped, Notation::Hex] {
            assert_eq!(notation.parse(&notation.show(&all)).unwrap(), all);
        }
        assert_eq!(Notation::Escaped.show(b"a \\\"\n\x00\xff'"), r#"a \\\"\n\000\377'"#);
        assert_eq!(Notation::Escaped.show(b" a b "), r"\040a b\040");
        assert_eq!(Notation::Escaped.parse(r"\040a b\040").unwrap(), &b" a b "[..]);
        assert_eq!(Notation::Hex.show(b"m\xff"), "6DFF");
        for (key, shown) in
            [("grün \u{200b}東".as_bytes(), r"grün \342\200\213東"), (&b"gr\xc3\xbcn\xff"[..], r"gr\303\274n\377")]
        {
            assert_eq!(Notation::Escaped.show(key), shown);
            assert_eq!(Notation::Escaped.parse(shown).unwrap(), key);
        }
    }

    #[test]
    fn escapes_of_all_kinds_are_read() {
        let read = |text| Notation::Escaped.parse(text).unwrap();
        assert_eq!(&read(r#"\x7a\172\\\'\"\t\r\n"#)[..], b"zz\\'\"\t\r\n");
        assert_eq!(&read("grün")[..], "grün".as_bytes());
        assert_eq!(&read("")[..], b"");
    }

    #[test]
    fn what_is_no_key_is_refused() {
        for wrong in [r"\", r"\q", r"\x", r"\x1", r"\xzz", r"\x+1", r"\1", r"\18", r"\777", r"a\x4"] {
            let error = Notation::Escaped.parse(wrong).unwrap_err();
            assert!(error.to_string().contains("invalid escape"), "{wrong}: {error}");
        }
        for wrong in ["6", "6g", "0x6D", "6D 6D"] {
            assert_eq!(Notation::Hex.parse(wrong), Err(KeyError::Hex(wrong.to_owned())));
        }
    }

    #[test]
    fn ends_of_the_key_space_have_names() {
        assert_eq!((Notation::Hex.start(b""), Notation::Hex.end(b"")), ("(first)".to_owned(), "(last)".to_owned()));
        assert_eq!(Notation::Escaped.end(b"m"), "m");
    }
}
