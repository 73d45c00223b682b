//! From a file's bytes to TOML, for files that editors, Windows and mail programs have changed.

/// The text of a file: UTF-8 or UTF-16, with or without a byte-order mark. What is neither becomes [`UNREADABLE`], so
/// that a comment in another encoding does no harm.
pub(super) fn decode(bytes: &[u8]) -> String {
    let text: String = match types::utf16::byte_order(bytes) {
        Some(unit) => {
            let units = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]]));
            char::decode_utf16(units).map(|character| character.unwrap_or(UNREADABLE)).collect()
        }
        None => String::from_utf8_lossy(bytes).into_owned(),
    };
    text.strip_prefix('\u{feff}').unwrap_or(&text).to_owned()
}

/// Stands for what is no character in the file's encoding.
pub(super) const UNREADABLE: char = char::REPLACEMENT_CHARACTER;

/// What may come next at a place outside of strings and comments.
#[derive(Clone, Copy, PartialEq)]
enum Next {
    Key,
    Value,
    /// The end of the line, or a comma.
    End,
}

/// Makes TOML of what people write instead: line ends of all systems, spaces that do not break, curly quotes,
/// `key: value`, and values without quotes. Lines keep their numbers. For texts that are not TOML: those that are must
/// be taken as they are.
pub(super) fn repair(text: &str) -> String {
    let text = with_line_feeds(text);
    let mut repaired = String::with_capacity(text.len());
    let mut rest = text.as_str();
    let mut next = Next::Key;
    let mut open = Vec::new();
    while let Some(first) = rest.chars().next() {
        let mut taken = first.len_utf8();
        match (first, next) {
            ('\n', _) => {
                repaired.push('\n');
                if open.is_empty() {
                    next = Next::Key;
                }
            }
            (space, _) if space.is_whitespace() || space == '\u{FEFF}' => repaired.push(' '),
            ('#', _) => {
                taken = rest.find('\n').unwrap_or(rest.len());
                repaired.push_str(&rest[..taken]);
            }
            ('"' | '\'', _) => {
                taken = string_length(rest);
                repaired.push_str(&rest[..taken]);
                next = if next == Next::Key { next } else { Next::End };
            }
            (quote, _) if is_curly(quote) => {
                let inside = &rest[taken..];
                let length = inside.find(|c| is_curly(c) || c == '"' || c == '\n').unwrap_or(inside.len());
                let closing = inside[length..].chars().next().filter(|c| *c != '\n');
                taken += length + closing.map_or(0, char::len_utf8);
                // Without its closing quote, a string would take a comment along. So it stays an error.
                repaired.push_str(&if closing.is_some() {
                    quoted(&inside[..length])
                } else {
                    rest[..taken].to_owned()
                });
                next = if next == Next::Key { next } else { Next::End };
            }
            ('=' | ':', Next::Key) => {
                repaired.push('=');
                next = Next::Value;
            }
            // A section.
            ('[', Next::Key) if open.is_empty() => {
                taken = rest.find(['\n', '#']).unwrap_or(rest.len());
                repaired.push_str(rest[..taken].trim_end());
            }
            ('[' | '{', Next::Value) => {
                open.push(first);
                repaired.push(first);
                next = if first == '{' { Next::Key } else { Next::Value };
            }
            (']' | '}', _) => {
                open.pop();
                repaired.push(first);
                next = Next::End;
            }
            (',', _) => {
                repaired.push(',');
                next = if open.last() == Some(&'{') { Next::Key } else { Next::Value };
            }
            (_, Next::Value) => {
                let ends: &[char] = if open.is_empty() { &['\n', '#'] } else { &['\n', '#', ',', ']', '}'] };
                taken = rest.find(ends).unwrap_or(rest.len());
                let found = &rest[..taken];
                // A path may have a # inside. Only behind a space does # surely begin a comment, so anything else stays
                // an error.
                let has_clear_end = found.ends_with(char::is_whitespace) || !rest[taken..].starts_with('#');
                let is_clear = has_clear_end && !is_slip(found.trim_end());
                repaired.push_str(&if is_clear { value(found.trim_end()) } else { found.to_owned() });
                next = Next::End;
            }
            _ => repaired.push(first),
        }
        rest = &rest[taken..];
    }
    repaired
}

/// How long the string is that a text begins with, its quotes included.
fn string_length(text: &str) -> usize {
    let quote = &text[..1];
    let triple = quote.repeat(3);
    let delimiter = if text.starts_with(&triple) { triple.as_str() } else { quote };
    let mut at = delimiter.len();
    while let Some(character) = text[at..].chars().next() {
        if text[at..].starts_with(delimiter) {
            return at + delimiter.len();
        }
        if character == '\n' && delimiter.len() == 1 {
            break;
        }
        at += character.len_utf8();
        if character == '\\' && quote == "\"" {
            at += text[at..].chars().next().map_or(0, char::len_utf8);
        }
    }
    at
}

fn is_curly(character: char) -> bool {
    matches!(character, '\u{2018}'..='\u{201F}' | '«' | '»')
}

/// Whether a value without quotes holds more than the value: a stray quote or sign, or the comment of another language.
fn is_slip(text: &str) -> bool {
    let has_stray_sign = text.contains(|c| matches!(c, '"' | '\'' | '`' | ';') || is_curly(c));
    // `64 MiB` and `a:1, [::1]:2` have several words too.
    let mut later_words = text.split(',').flat_map(|item| item.split_whitespace().skip(1));
    let has_comment = later_words.any(|word| !word.starts_with(char::is_alphanumeric)) || text.contains(", //");
    // A list of names, addresses or labels may end with a comma.
    let has_stray_comma = text.ends_with(',') && !text.trim_end_matches(',').contains([',', ':', '=']);
    has_stray_sign || has_comment || has_stray_comma || text.starts_with(['=', '>'])
}

/// The lines that [`repair`] has changed in more than their spaces: their numbers from 1, and their new text.
pub(super) fn changed_lines<'a>(text: &str, repaired: &'a str) -> Vec<(usize, &'a str)> {
    let signs = |line: &str| line.replace(|c: char| c.is_whitespace() || c == '\u{FEFF}', "");
    let text = with_line_feeds(text);
    let lines = (1..).zip(text.lines().zip(repaired.lines()));
    lines.filter(|(_, (old, new))| signs(old) != signs(new)).map(|(number, (_, new))| (number, new.trim())).collect()
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// A value without quotes: as it is, if that is TOML.
fn value(text: &str) -> String {
    let is_toml = format!("value = {text}").parse::<toml::Table>().is_ok();
    if is_toml { text.to_owned() } else { quoted(text) }
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_encodings_give_the_same_text() {
        let text = "[server]\naddr = 'grün:1'";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [&[0xEF, 0xBB, 0xBF], text.as_bytes()].concat(),
            [&[0xFF, 0xFE], &little[..]].concat(),
            [&[0xFE, 0xFF], &big[..]].concat(),
            little,
            big,
        ] {
            assert_eq!(decode(&bytes), text);
        }
        assert_eq!(decode(b"gr\xFCn"), format!("gr{UNREADABLE}n"));
        assert_eq!(decode(b""), "");
    }

    #[test]
    fn what_people_mean_becomes_toml() {
        for (text, expected) in [
            ("a = 1\rb = 2\r\nc = 3", "a = 1\nb = 2\nc = 3"),
            ("a\u{a0}=\u{a0}1", "a = 1"),
            ("a = “x y” # “z”", "a = \"x y\" # “z”"),
            ("a: 'x: y'", "a= 'x: y'"),
            ("a = b:1, c:2 # d", "a = \"b:1, c:2\"# d"),
            ("a = [b:1, “c:2”,\n 3]", "a = [\"b:1\", \"c:2\",\n 3]"),
            ("a = { b: c, d = 'e' }", "a = { b= \"c\", d = 'e' }"),
            ("[a]\u{a0}\nb: true", "[a]\nb= true"),
            ("a = C:\\data", "a = 'C:\\data'"),
            ("a = \"b\\\"#:c\"\nd: 1", "a = \"b\\\"#:c\"\nd= 1"),
            ("a = '''b\nc: d'''\ne: 1", "a = '''b\nc: d'''\ne= 1"),
        ] {
            assert_eq!(repair(text), expected);
        }
    }

    #[test]
    fn lines_keep_their_numbers_whatever_they_hold() {
        for text in ["“a\n\"b\n'c\n[d\n{e\n]f", "a = '''\n\n", "= = =\n:::\n,,,", "a = \"\\", "«", "\"\\\n\"\n"] {
            assert_eq!(repair(text).matches('\n').count(), text.matches('\n').count(), "{text:?}");
        }
    }
}
