//! The answer to a raw scan. It is written by hand, so that a store can encode the pairs while it reads them.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, encode_key, encode_varint, encoded_len_varint, message, skip_field};
use prost::{DecodeError, Message};

use crate::errorpb;
use crate::kvrpcpb::KvPair;

/// The numbers of the fields in `proto/kvrpcpb.proto`.
const REGION_ERROR: u32 = 1;
const KVS: u32 = 2;
const PAIR_KEY: u32 = 2;
const PAIR_VALUE: u32 = 3;

/// The size of each buffer of [`EncodedPairs`]. A list of buffers grows without a copy.
const BUFFER_BYTES: usize = 8 << 10;

/// The most bytes of a field's number and length.
const MAX_PREFIX_BYTES: usize = 11;

/// `kvrpcpb.RawScanResponse`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RawScanResponse {
    /// Why the region did not serve the scan.
    pub region_error: Option<Box<errorpb::Error>>,
    /// The pairs.
    pub kvs: Vec<KvPair>,
    /// Further pairs, which are sent behind `kvs`. The receiver finds all pairs in `kvs`.
    pub encoded_kvs: EncodedPairs,
}

impl Message for RawScanResponse {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        if let Some(error) = &self.region_error {
            message::encode(REGION_ERROR, error, buf);
        }
        message::encode_repeated(KVS, &self.kvs, buf);
        self.encoded_kvs.buffers.iter().for_each(|buffer| buf.put_slice(buffer));
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            REGION_ERROR => message::merge(wire_type, self.region_error.get_or_insert_default(), buf, context),
            KVS => message::merge_repeated(wire_type, &mut self.kvs, buf, context),
            _ => skip_field(wire_type, tag, buf, context),
        }
    }

    fn encoded_len(&self) -> usize {
        let error = self.region_error.as_ref().map_or(0, |error| message::encoded_len(REGION_ERROR, error));
        let encoded: usize = self.encoded_kvs.buffers.iter().map(Vec::len).sum();
        error + message::encoded_len_repeated(KVS, &self.kvs) + encoded
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Pairs in the encoding of [`RawScanResponse::kvs`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedPairs {
    /// All but the last one are full.
    buffers: Vec<Vec<u8>>,
}

impl EncodedPairs {
    /// Adds a copy of a pair.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        self.write_prefix(KVS, field_bytes(key) + field_bytes(value));
        for (field, bytes) in [(PAIR_KEY, key), (PAIR_VALUE, value)] {
            if !bytes.is_empty() {
                self.write_prefix(field, bytes.len());
                self.write(bytes);
            }
        }
    }

    fn write_prefix(&mut self, field: u32, length: usize) {
        let mut prefix = [0; MAX_PREFIX_BYTES];
        let mut rest = &mut prefix[..];
        encode_key(field, WireType::LengthDelimited, &mut rest);
        encode_varint(length as u64, &mut rest);
        let used = MAX_PREFIX_BYTES - rest.len();
        self.write(&prefix[..used]);
    }

    fn write(&mut self, mut bytes: &[u8]) {
        loop {
            if let Some(buffer) = self.buffers.last_mut() {
                let (fitting, rest) = bytes.split_at(bytes.len().min(BUFFER_BYTES - buffer.len()));
                buffer.extend_from_slice(fitting);
                bytes = rest;
            }
            if bytes.is_empty() {
                return;
            }
            self.buffers.push(Vec::with_capacity(BUFFER_BYTES));
        }
    }
}

/// The encoded size of a key or a value. An empty one is left out.
fn field_bytes(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { 1 + encoded_len_varint(bytes.len() as u64) + bytes.len() }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::kvrpcpb::RawBatchScanResponse;

    /// The answer to a batch of scans is generated, and has the same fields.
    #[test]
    fn the_encoding_is_that_of_the_generator() {
        let sizes = [0, 1, 120, 127, 128, BUFFER_BYTES - 1, BUFFER_BYTES, 3 * BUFFER_BYTES];
        let pair = |key, value| KvPair { key: vec![1; key].into(), value: vec![2; value].into(), ..KvPair::default() };
        let kvs: Vec<KvPair> = sizes.iter().flat_map(|key| sizes.map(|value| pair(*key, value))).collect();
        let region_error = Some(Box::new(errorpb::Error { message: "text".to_owned(), ..errorpb::Error::default() }));
        let generated = RawBatchScanResponse { region_error: region_error.clone(), kvs: kvs.clone() }.encode_to_vec();

        let mut answer = RawScanResponse { region_error, kvs: kvs[..2].to_vec(), ..RawScanResponse::default() };
        kvs[2..].iter().for_each(|pair| answer.encoded_kvs.push(&pair.key, &pair.value));
        assert_eq!(answer.encoded_len(), generated.len());
        assert!(answer.encode_to_vec() == generated);

        let unknown_field = [9 << 3, 1];
        let decoded = RawScanResponse::decode(&[&generated[..], &unknown_field].concat()[..]).unwrap();
        assert!(decoded == RawScanResponse { kvs, encoded_kvs: EncodedPairs::default(), ..answer });
    }
}
