//! The messages of a round as one list of records, for a store that understands [packed frames](crate::wire::PACKED).
//!
//! A record is the [short form](RegionMessage::write_short) of a message. For any other message it is a zero, a varint
//! with the length, and a [`RegionMessage`](proto::transport::RegionMessage).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use region::RegionMessage;
use types::StoreId;

use crate::wire::{self, MessageError};

/// No short form begins with this byte.
const LONG: u8 = 0;

/// Writes the records of messages that go from one store to one other store.
pub(crate) fn encode(messages: &[RegionMessage], out: &mut BytesMut) {
    for message in messages {
        if !message.write_short(out) {
            out.put_u8(LONG);
            wire::encode(message).encode_length_delimited(out).expect("a buffer that grows has space");
        }
    }
}

/// The messages of a frame that travelled from the store `from` to the store `to`. A record that cannot be read is the
/// last one.
pub(crate) fn decode(
    mut records: Bytes,
    from: StoreId,
    to: StoreId,
) -> impl Iterator<Item = Result<RegionMessage, MessageError>> {
    std::iter::from_fn(move || {
        let left = records.len();
        (left > 0).then(|| {
            decode_record(&mut records, from, to).unwrap_or_else(|| {
                records.clear();
                Err(MessageError::Packed(left))
            })
        })
    })
}

fn decode_record(records: &mut Bytes, from: StoreId, to: StoreId) -> Option<Result<RegionMessage, MessageError>> {
    if records[0] == LONG {
        records.advance(1);
        let message = proto::transport::RegionMessage::decode_length_delimited(records).ok()?;
        return Some(wire::decode(message, from, to));
    }
    let mut rest = &records[..];
    let message = RegionMessage::read_short(&mut rest, from, to)?;
    records.advance(records.len() - rest.len());
    Some(Ok(message))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use types::seed::Rng;

    use super::*;

    const FROM: StoreId = StoreId(1);
    const TO: StoreId = StoreId(2);

    const RECORDS: [&[u8]; 2] = [
        b"\x01\xac\x02\x0b\x0c\x03\x04\x06\x09\x08\x05\x02\x02ab\x00",
        b"\x02\xac\x02\x0b\x0c\x03\x04\x06\x09\x08\x07",
    ];

    fn packed(messages: &[RegionMessage]) -> Bytes {
        let mut out = BytesMut::new();
        encode(messages, &mut out);
        out.freeze()
    }

    fn unpacked(records: Bytes) -> Vec<Result<RegionMessage, MessageError>> {
        decode(records, FROM, TO).collect()
    }

    fn plain() -> [RegionMessage; 2] {
        RECORDS.map(|record| unpacked(record.into()).remove(0).unwrap())
    }

    #[test]
    fn both_forms_keep_their_order() {
        let [append, acknowledgement] = plain();
        let other = RegionMessage { is_disk_full: true, ..append.clone() };
        let messages = [append.clone(), other.clone(), acknowledgement, other, append];
        let records = packed(&messages);
        assert!(records.starts_with(RECORDS[0]) && records.len() <= messages.iter().map(wire::size).sum());
        assert_eq!(unpacked(records), messages.map(Ok));
    }

    #[test]
    fn a_cut_record_ends_the_frame() {
        let [append, acknowledgement] = plain();
        let other = RegionMessage { is_disk_full: true, ..append.clone() };
        for last in [append.clone(), acknowledgement, other] {
            let first = RECORDS[0].len();
            let whole = packed(&[append.clone(), last]);
            for end in first + 1..whole.len() {
                assert_eq!(unpacked(whole.slice(..end)), [Ok(append.clone()), Err(MessageError::Packed(end - first))]);
            }
        }
    }

    #[test]
    fn damaged_records_name_no_other_store_and_travel_on_unchanged() {
        let [append, acknowledgement] = plain();
        let whole = packed(&[RegionMessage { is_disk_full: true, ..append.clone() }, append, acknowledgement]);
        let mut rng = Rng::new(1);
        let mut taken = 0;
        for _ in 0..20_000 {
            let mut bytes = whole.to_vec();
            for _ in 0..=rng.below(4) {
                bytes[rng.below(whole.len() as u64) as usize] = rng.next_u64() as u8;
            }
            for message in unpacked(bytes.into()).into_iter().flatten() {
                assert_eq!((message.from.store_id, message.to.store_id), (FROM, TO));
                let again = unpacked(packed(std::slice::from_ref(&message))).remove(0).unwrap();
                assert_eq!((again.region, again.raft.entries.len()), (message.region, message.raft.entries.len()));
                taken += 1;
            }
        }
        assert!((10_000..60_000).contains(&taken), "{taken}");
    }
}
