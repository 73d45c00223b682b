//! Accepts HTTP/2 clients whose `:authority` header is not a valid host and port (E14).
//!
//! gRPC's C++ core sends `a:1,b:1`, and etcd's Go client 3.5.0 sends `#initially=[…]`. The crate `h2` refuses both. So
//! this filter reads the connection's bytes before `h2` does, and overwrites such a value with underscores. The frame
//! keeps its length, and the decoded value gets no longer. So the server's HPACK table still has each entry that the
//! client's table has. After a connection's first valid value, the filter passes all bytes unread.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::http::uri::Authority;
use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const HEAD_BYTES: usize = 9;
/// The server refuses larger frames, so the filter need not read them.
const MAX_FRAME_BYTES: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const HUFFMAN: u8 = 0x80;
/// The characters whose Huffman codes have 5 to 13 bits: one row for each length, in the order of the codes (RFC 7541,
/// appendix B).
const LETTERS: [&[u8]; 9] = [
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
];
/// A count of bytes that no connection reaches. It means that all further bytes pass unread.
const ALL: u64 = u64::MAX;

pub(super) struct AnyAuthority<C> {
    connection: C,
    buffer: BytesMut,
    /// The number of following bytes that pass without a further check.
    checked: u64,
    has_begun: bool,
}

impl<C> AnyAuthority<C> {
    pub(super) fn new(connection: C) -> Self {
        Self { connection, buffer: BytesMut::new(), checked: 0, has_begun: false }
    }

    /// Repairs the first frame of the buffer, and returns how many bytes may pass. Returns `None` if more of the frame
    /// must arrive first.
    fn check(&mut self) -> Option<u64> {
        if !self.has_begun {
            self.has_begun = self.buffer.starts_with(PREFACE);
            let is_other = !PREFACE.starts_with(&self.buffer);
            return if self.has_begun { Some(PREFACE.len() as u64) } else { is_other.then_some(ALL) };
        }
        let (&mut [high, middle, low, kind, flags, ..], rest) = self.buffer.split_first_chunk_mut::<HEAD_BYTES>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind == HEADERS && length <= MAX_FRAME_BYTES {
            let first = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
            let was_good = Block { bytes: rest.get_mut(..length)?, at: first }.mend();
            if was_good == Some(true) {
                return Some(ALL);
            }
        }
        Some((HEAD_BYTES + length) as u64)
    }
}

impl<C: AsyncRead + Unpin> AnyAuthority<C> {
    /// Reads the first bytes of the connection, until they tell whether the client speaks HTTP/2. Later reads still get
    /// these bytes.
    pub(super) async fn is_http2(&mut self) -> io::Result<bool> {
        while self.buffer.len() < PREFACE.len() && PREFACE.starts_with(&self.buffer) {
            if self.connection.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(self.buffer.starts_with(PREFACE))
    }
}

/// A block of headers in HPACK encoding, with a position for reading.
struct Block<'a> {
    bytes: &'a mut [u8],
    at: usize,
}

impl Block<'_> {
    /// Overwrites an invalid `:authority`, and returns whether the value was valid. Returns `None` if the block has no
    /// such literal value that can be decoded.
    fn mend(mut self) -> Option<bool> {
        loop {
            let (bits, has_value) = match self.bytes.get(self.at)? {
                0x80.. => (7, false),
                0x40.. => (6, true),
                0x20.. => (5, false),
                _ => (4, true),
            };
            let index = self.number(bits)?;
            if !has_value {
                continue;
            }
            let is_authority = index == 1 || index == 0 && self.text()?.0 == b":authority";
            let start = self.at;
            if !is_authority {
                let length = self.number(7)?;
                self.at += length;
                continue;
            }
            let (value, length) = self.text()?;
            let is_good = Authority::try_from(&value[..]).is_ok();
            if !is_good && length <= value.len() {
                self.bytes[start] &= !HUFFMAN;
                self.bytes[self.at - length..self.at].fill(b'_');
            }
            return Some(is_good);
        }
    }

    fn byte(&mut self) -> Option<usize> {
        self.at += 1;
        self.bytes.get(self.at - 1).map(|byte| usize::from(*byte))
    }

    fn number(&mut self, bits: u8) -> Option<usize> {
        let full = (1 << bits) - 1;
        let mut number = self.byte()? & full;
        if number < full {
            return Some(number);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Reads a header's name or value. Returns the decoded text, and its encoded length.
    fn text(&mut self) -> Option<(Vec<u8>, usize)> {
        let is_coded = self.bytes.get(self.at)? & HUFFMAN != 0;
        let length = self.number(7)?;
        let bytes = self.bytes.get(self.at..self.at + length)?;
        self.at += length;
        Some((if is_coded { decode(bytes)? } else { bytes.to_vec() }, length))
    }
}

/// Decodes HPACK's Huffman code, in which the codes of one length are consecutive numbers. Returns `None` at a
/// character that `LETTERS` lacks.
fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let (mut place, mut bits) = (0, 0_usize);
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1)) {
        (place, bits) = (2 * place + usize::from(bit), bits + 1);
        let letters = bits.checked_sub(5).map_or(Some(&[][..]), |row| LETTERS.get(row).copied())?;
        if let Some(letter) = letters.get(place) {
            text.push(*letter);
            (place, bits) = (0, 0);
        } else {
            place -= letters.len();
        }
    }
    Some(text)
}

impl<C: AsyncRead + Unpin> AsyncRead for AnyAuthority<C> {
    fn poll_read(self: Pin<&mut Self>, task: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.checked == 0 {
                this.checked = this.check().unwrap_or(0);
            }
            if this.checked > 0 && !this.buffer.is_empty() {
                let count = this.checked.min(this.buffer.len().min(out.remaining()) as u64);
                out.put_slice(&this.buffer[..count as usize]);
                this.buffer.advance(count as usize);
                this.checked -= count;
                return Poll::Ready(Ok(()));
            }
            let before = out.filled().len();
            ready!(Pin::new(&mut this.connection).poll_read(task, out))?;
            let read = &out.filled()[before..];
            if read.is_empty() && !this.buffer.is_empty() {
                this.checked = ALL;
            } else if let Some(rest) = this.checked.checked_sub(read.len() as u64) {
                this.checked = rest;
                return Poll::Ready(Ok(()));
            }
            this.buffer.extend_from_slice(read);
            out.set_filled(before);
        }
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<C> {
    pass_writes_to!(connection);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use types::seed::Rng;

    use super::*;

    async fn filtered(bytes: &[u8], piece: usize) -> Vec<u8> {
        let mut filter = AnyAuthority::new(bytes);
        let mut all = Vec::new();
        let mut piece = vec![0; piece];
        while let count @ 1.. = filter.read(&mut piece).await.unwrap() {
            all.extend(&piece[..count]);
        }
        all
    }

    /// Returns the bytes of two calls with this block of headers. Their DATA frames look like headers, and must not
    /// change.
    fn calls(block: &[u8]) -> Vec<u8> {
        let frame = |kind, body: &[u8]| [&[0, 0, body.len() as u8, kind, 4, 0, 0, 0, 1], body].concat();
        [PREFACE, &[frame(HEADERS, block), frame(0, b"\x41\x01#")].concat().repeat(2)].concat()
    }

    #[tokio::test]
    async fn only_a_bad_authority_changes_however_the_bytes_are_cut() {
        let good = b"\x82\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        assert_eq!(decode(&good[3..]).unwrap(), b"www.example.com");
        let cases: [(&[u8], &[u8]); 3] = [
            (good, good),
            (
                b"\x3f\xe1\x1f\x04\x01/\x40\x0a:authority\x07a:1,b:1",
                b"\x3f\xe1\x1f\x04\x01/\x40\x0a:authority\x07_______",
            ),
            // This is "#0000" in Huffman code.
            (b"\x41\x84\xff\xa0\0\0\x83", b"\x41\x04____\x83"),
        ];
        for piece in 1..80 {
            for (sent, seen) in cases {
                assert_eq!(filtered(&calls(sent), piece).await, calls(seen));
            }
            assert_eq!(filtered(b"PUT / HTTP/1.1", piece).await, b"PUT / HTTP/1.1");
        }
    }

    #[tokio::test]
    async fn any_bytes_pass_with_their_length() {
        let mut rng = Rng::new(3);
        for _ in 0..5000 {
            let block = Vec::from_iter((0..rng.below(40)).map(|_| rng.next_u64() as u8 >> rng.below(8)));
            let mut bytes = calls(&block);
            let damaged = rng.below(bytes.len() as u64) as usize;
            bytes[damaged] = rng.next_u64() as u8;
            assert_eq!(filtered(&bytes, 1 + rng.below(99) as usize).await.len(), bytes.len());
        }
    }
}
