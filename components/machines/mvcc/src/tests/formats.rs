//! Tests of the stored bytes, which no later release may change, and of their decoders under random input.

use layer::Wire;
use types::range::HexKey;
use types::seed::Rng;

use super::*;
use crate::record::{Kind, Lock, Record};
use crate::{Request, key};

fn hex(bytes: &[u8]) -> String {
    HexKey(bytes).to_string()
}

fn random(rng: &mut Rng, most: u64) -> Vec<u8> {
    (0..rng.below(most)).map(|_| [0, 0, 1, 1, 0xF7, 0xFE, 0xFF][rng.below(7) as usize]).collect()
}

fn lock() -> Lock {
    Lock {
        kind: Kind::Put,
        primary: bytes("p"),
        start_ts: Timestamp(2),
        ttl_ms: 3,
        for_update_ts: Timestamp(4),
        min_commit_ts: Timestamp(5),
        txn_size: 6,
        is_async: true,
        secondaries: all(&["s"]),
        value: Some(bytes("v")),
    }
}

#[test]
fn stored_bytes_are_those_of_the_format() {
    let row = key::encode(b"abc");
    assert_eq!(
        [&key::encode(b""), &row, &key::encode(b"abcdefgh")].map(|row| hex(row)),
        ["0000000000000000F7", "6162630000000000FA", "6162636465666768FF0000000000000000F7"]
    );
    let suffixes = [key::commit(&row, Timestamp(2)), key::rollback(&row, Timestamp(2)), key::value(&row, Timestamp(2))];
    assert_eq!(suffixes.map(|key| hex(&key[9..])), ["FFFFFFFFFFFFFFFD00", "FFFFFFFFFFFFFFFD01", "FFFFFFFFFFFFFFFD"]);
    let numbers: String = (2..=6).map(|number| format!("{number:016X}")).collect();
    assert_eq!(hex(&lock().encode()), format!("010001{numbers}00000001700000000100000001730176"));
    assert_eq!(hex(&lock().to_record().encode()), "010000000000000000020176");
    assert_eq!(
        hex(&Record { kind: Kind::Delete, start_ts: Timestamp(2), value: None }.encode()),
        "0101000000000000000200"
    );
}

#[test]
fn rows_keep_the_order_of_their_keys_and_none_begins_another() {
    let mut rng = Rng::new(1);
    for _ in 0..20_000 {
        let left = random(&mut rng, 19);
        let right = random(&mut rng, 19);
        let row = key::encode(&left);
        let other = key::encode(&right);
        assert_eq!((row.cmp(&other), other.starts_with(&row)), (left.cmp(&right), left == right));
        assert_eq!(key::decode(&row).as_deref(), Some(&left[..]));
        let stored = key::rollback(&row, Timestamp::ZERO);
        assert_eq!(
            (key::row(&stored), key::version(&stored)),
            (Some(&row[..]), Some((&row[..], Timestamp::ZERO, true)))
        );
        assert!(stored < key::behind(&row) && (left >= right || key::behind(&row) < other));
    }
}

#[test]
fn parsers_take_only_what_was_written() {
    let mut rng = Rng::new(2);
    let request = Request::from(one_phase(prewrite(vec![put("a", "1"), put("b", "")], 7)));
    assert_eq!(Request::decode(request.encode()).unwrap(), request);
    for _ in 0..20_000 {
        let noise = random(&mut rng, 20);
        assert!(key::decode(&noise).is_none_or(|plain| key::encode(&plain) == noise));
        let mut damage = |bytes: Bytes| {
            let mut bytes = bytes.to_vec();
            let at = rng.below(bytes.len() as u64) as usize;
            if rng.one_in(2) {
                bytes.truncate(at)
            } else {
                bytes[at] = rng.next_u64() as u8
            }
            bytes
        };
        let (lock, record) = (damage(lock().encode()), damage(lock().to_record().encode()));
        assert!(Lock::decode(&lock).ok().is_none_or(|decoded| decoded.encode() == lock));
        assert!(Record::decode(&record).ok().is_none_or(|decoded| decoded.encode() == record));
        if let Ok(decoded) = Request::decode(damage(request.encode()).into()) {
            assert_eq!(Request::decode(decoded.encode()).unwrap(), decoded);
        }
    }
}
