//! The lines of a text in UTF-8 or UTF-16, with any of the three line ends.

use std::io::{self, BufRead, Read};

use types::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use types::utf16::{self, Utf16Unit};

use crate::error::{BackupError, Result};

/// The largest pair in JSON, whose escapes take up to six letters for a byte, with room for the names of its fields.
const MAX_LINE_BYTES: usize = 6 * (MAX_KEY_BYTES + MAX_VALUE_BYTES) + 1024;

pub(super) struct Line {
    /// From 1.
    pub(super) number: u64,
    /// With its line end.
    pub(super) text: String,
}

impl Line {
    pub(super) fn fault(&self, cause: impl Into<String>) -> BackupError {
        BackupError::Line { number: self.number, cause: cause.into() }
    }
}

#[derive(Clone, Copy)]
enum Encoding {
    Utf8,
    Utf16(Utf16Unit),
}

pub(super) struct Lines<'a> {
    input: Box<dyn BufRead + Send + 'a>,
    /// Known after the first two bytes.
    encoding: Option<Encoding>,
    /// A unit of UTF-16 that was read ahead.
    ahead: Option<u16>,
    number: u64,
    is_open: bool,
}

impl<'a> Lines<'a> {
    pub(super) fn new(input: Box<dyn BufRead + Send + 'a>) -> Self {
        Self { input, encoding: None, ahead: None, number: 0, is_open: false }
    }

    pub(super) fn next(&mut self) -> Result<Option<Line>> {
        self.number += 1;
        let text = self.read().map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => BackupError::Line { number: self.number, cause: error.to_string() },
            _ => BackupError::Io { file: "the input".to_owned(), cause: error.to_string() },
        })?;
        if text.is_empty() {
            return Ok(None);
        }
        self.is_open = !text.ends_with(['\r', '\n']);
        Ok(Some(Line { number: self.number, text }))
    }

    /// Whether the last line so far has no line end.
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    fn read(&mut self) -> io::Result<String> {
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => self.find_encoding()?,
        };
        let text = match encoding {
            Encoding::Utf8 => String::from_utf8(self.read_utf8()?).ok(),
            Encoding::Utf16(order) => String::from_utf16(&self.read_utf16(order)?).ok(),
        };
        let no_text =
            "it is no text in UTF-8: save the file as UTF-8, unpack it if it is packed, and give other bytes in hex";
        text.ok_or_else(|| invalid(no_text))
    }

    fn find_encoding(&mut self) -> io::Result<Encoding> {
        let mut start = Vec::new();
        (&mut self.input).take(2).read_to_end(&mut start)?;
        let encoding = utf16::byte_order(&start).map_or(Encoding::Utf8, Encoding::Utf16);
        let rest = std::mem::replace(&mut self.input, Box::new(io::empty()));
        self.input = Box::new(io::Cursor::new(start).chain(rest));
        Ok(*self.encoding.insert(encoding))
    }

    fn read_utf8(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        loop {
            let buffer = self.input.fill_buf()?;
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let taken = end.map_or(buffer.len(), |end| end + 1);
            check_length(line.len() + taken)?;
            line.extend_from_slice(&buffer[..taken]);
            self.input.consume(taken);
            if end.is_some() || taken == 0 {
                break;
            }
        }
        if line.ends_with(b"\r") && self.input.fill_buf()?.starts_with(b"\n") {
            self.input.consume(1);
            line.push(b'\n');
        }
        Ok(line)
    }

    fn read_utf16(&mut self, order: Utf16Unit) -> io::Result<Vec<u16>> {
        let [carriage_return, line_feed] = [b'\r', b'\n'].map(u16::from);
        let mut line = Vec::new();
        while line.last() != Some(&line_feed)
            && let Some(unit) = self.unit(order)?
        {
            if line.last() == Some(&carriage_return) && unit != line_feed {
                self.ahead = Some(unit);
                break;
            }
            line.push(unit);
            check_length(line.len())?;
        }
        Ok(line)
    }

    fn unit(&mut self, order: Utf16Unit) -> io::Result<Option<u16>> {
        if self.ahead.is_some() || self.input.fill_buf()?.is_empty() {
            return Ok(self.ahead.take());
        }
        let mut unit = [0; 2];
        self.input.read_exact(&mut unit).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => invalid("the file is in UTF-16, and ends in the middle of a character"),
            _ => error,
        })?;
        Ok(Some(order(unit)))
    }
}

fn check_length(length: usize) -> io::Result<()> {
    if length > MAX_LINE_BYTES {
        return Err(invalid(format!("it is longer than {MAX_LINE_BYTES} bytes: give one pair in each line")));
    }
    Ok(())
}

fn invalid(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.into())
}
