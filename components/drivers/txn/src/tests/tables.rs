//! Tests of typed tables: their stored bytes, the order of their keys, their ranges and their errors.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::ClusterId;
use types::range::HexKey;
use types::seed::Rng;

use super::world::World;
use crate::table::{Key, Table};
use crate::watch::{Start, Watch, WatchError, WatchOptions};
use crate::{Error, IntoRange, Scan};

const ORDERS: Table<(String, i64), String> = Table::new("orders");

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Stored {
    First,
    Second { count: u64, debt: i32, name: String, tags: Vec<u8>, price: Option<f64>, is_paid: bool },
}

fn hex<K: Key>(key: K) -> String {
    HexKey(&Table::<K, ()>::new("t").key(key)).to_string()
}

/// Users' data has these bytes. Never change them.
#[test]
fn keys_and_values_keep_their_bytes() {
    assert_eq!(hex(()), "027400");
    assert_eq!(hex((0_u16, 255_u32, 256_u64, -1_i16, -256_i64)), "0274001415FF16010013FE12FEFF");
    assert_eq!(hex((u64::MAX, 1_u128 << 64)), "0274001CFFFFFFFFFFFFFFFF1D09010000000000000000");
    assert_eq!(hex(("a\0é".to_owned(), vec![0_u8, 255])), "027400026100FFC3A9000100FFFF00");
    assert_eq!(hex((true, false, 1.0_f64, -1.0_f32)), "027400272621BFF000000000000020407FFFFF");
    assert_eq!(hex((1_u64, (2_u64, 3_u64))), "0274001501051502150300");
    assert_eq!(hex(7_u64), hex((7_u16,)));

    let name = "é".to_owned();
    let second = Stored::Second { count: 300, debt: -2, name, tags: vec![9], price: Some(1.0), is_paid: true };
    let table = Table::<u16, Stored>::new("t");
    let mut world = World::new(&[]);
    for (value, bytes) in [(Stored::First, "00"), (second, "01AC020302C3A9010901000000000000F03F01")] {
        world.write(|txn| table.put(txn, 1, &value)).unwrap();
        let (_, stored) = world.run(Scan::new(&world.client, ..).first()).unwrap().unwrap();
        assert_eq!(HexKey(&stored).to_string(), bytes);
        assert_eq!(world.run(table.get(&world.client, 1)), Ok(Some(value)));
    }
}

fn name(chance: &mut Rng) -> String {
    (0..chance.below(3)).map(|_| ['\0', '\u{1}', 'a', 'ÿ'][chance.below(4) as usize]).collect()
}

fn order(chance: &mut Rng) -> (String, i64) {
    (name(chance), chance.next_u64() as i64 >> chance.below(64))
}

fn bound<T>(chance: &mut Rng, make: fn(&mut Rng) -> T) -> Bound<T> {
    match chance.below(3) {
        0 => Bound::Included(make(chance)),
        1 => Bound::Excluded(make(chance)),
        _ => Bound::Unbounded,
    }
}

#[test]
fn stored_keys_have_the_order_and_the_ranges_of_rust_s_tuples() {
    let chance = &mut Rng::new(3);
    let keys = BTreeSet::from_iter((0..200).map(|_| order(chance)));
    let stored = Vec::from_iter(keys.iter().map(|key| ORDERS.key(key)));
    assert!(stored.is_sorted_by(|one, next| one < next));
    for _ in 0..200 {
        let first = (name(chance),);
        let whole = (bound(chance, order), bound(chance, order));
        let leading = (bound(chance, |chance| (name(chance),)), bound(chance, |chance| (name(chance),)));
        let ranges = [
            ORDERS.prefix(&first),
            ORDERS.range::<(String, i64)>(whole.clone()),
            ORDERS.range::<(String,)>(leading.clone()),
        ];
        for (key, stored) in keys.iter().zip(&stored) {
            let expected = [key.0 == first.0, whole.contains(key), leading.contains(&(key.0.clone(),))];
            assert_eq!(ranges.each_ref().map(|range| range.bytes().contains(stored)), expected, "{key:?}");
        }
    }
}

#[test]
fn tables_share_no_key() {
    let names = ["", "\0", "a", "a\0", "a\0a", "aa", "a\u{1}"];
    let range = |name| Table::<(), ()>::new(name).into_range().bytes().clone();
    for (one, other) in names.iter().flat_map(|one| names.map(|other| (*one, other))) {
        assert_eq!(range(one).overlaps(&range(other)), one == other, "{one:?} {other:?}");
        assert_eq!(range(one).contains(&Table::<(), ()>::new(other).key(())), one == other);
    }
}

#[test]
fn any_stored_bytes_decode_or_give_an_error() {
    let chance = &mut Rng::new(4);
    let codec = ORDERS.into_range().codec;
    let mut decoded = 0;
    for _ in 0..3000 {
        let mut key = ORDERS.key(order(chance)).to_vec();
        let at = "orders".len() + 2 + chance.below(key.len() as u64 - 8) as usize;
        key[at] = chance.next_u64() as u8;
        let value: Bytes = (0..chance.below(3)).map(|_| chance.below(3) as u8).collect();
        match codec.pair((key.into(), value)) {
            Ok(_) => decoded += 1,
            Err(error) => assert!(matches!(error, Error::Undecodable { table: "orders", .. }), "{error}"),
        }
    }
    assert!((50..2000).contains(&decoded), "{decoded}");
}

#[test]
fn a_key_has_only_one_stored_form() {
    let codec = Table::<u64, ()>::new("t").into_range().codec;
    assert_eq!(codec.key(&Bytes::from_static(b"\x02t\x00\x15\x07")), Ok(7));
    let error = codec.key(&Bytes::from_static(b"\x02t\x00\x16\x00\x07")).unwrap_err();
    assert!(error.to_string().contains("7 is stored with other bytes"), "{error}");
}

#[test]
fn a_value_of_another_type_is_an_error_that_names_table_and_key() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let range = ORDERS.prefix(("ann",));
    let watch = client.watch(ClusterId(1), range.bytes().clone(), Start::Now, WatchOptions::default().previous(true));
    let mut watch = Watch::new(world.run(watch).unwrap(), &range);
    let mut changes = |world: &mut World| loop {
        match world.run(watch.next()) {
            Some(Ok(batch)) if batch.changes.is_empty() => {}
            other => break other.map(|batch| batch.map(|batch| batch.changes)),
        }
    };
    world.write(|txn| ORDERS.put(txn, ("ann", 1), "tea")).unwrap();
    changes(&mut world);
    world.write(|txn| ORDERS.put(txn, ("ann", 1), "milk")).unwrap();
    let change = changes(&mut world).unwrap().unwrap().remove(0);
    assert_eq!((change.key, change.value.as_deref()), (("ann".to_owned(), 1), Some("milk")));
    assert_eq!(change.previous.unwrap().value, "tea");

    world
        .write(|txn| Table::<(String, i64), (String, u8)>::new("orders").put(txn, ("ann", 2), ("x".to_owned(), 1)))
        .unwrap();
    let error = world.run(ORDERS.get(&client, ("ann", 2))).unwrap_err();
    assert!(error.to_string().starts_with(r#"key ("ann", 2) of table "orders" does not fit"#), "{error}");
    assert_eq!(world.run(Scan::new(&client, ORDERS).all()), Err(error.clone()));
    assert_eq!(world.run(Scan::new(&client, ORDERS).key_only().all()).unwrap().len(), 2);
    // The watch reports an error for the put and for the delete, because their value does not decode. Then it skips the
    // put, and delivers the delete without its previous value.
    world.write(|txn| ORDERS.delete(txn, ("ann", 2))).unwrap();
    (0..2).for_each(|_| assert_eq!(changes(&mut world), Some(Err(WatchError::Failed(error.clone())))));
    let rest = changes(&mut world).unwrap().unwrap();
    assert!(matches!(&rest[..], [only] if only.key.1 == 2 && only.value.is_none() && only.previous.is_none()));
    let wrong_keys = Scan::new(&client, Table::<u64, String>::new("orders")).first();
    assert!(world.run(wrong_keys).unwrap_err().to_string().contains("the key is no u64"));
}

#[test]
fn a_counter_keeps_to_its_type() {
    let stock = Table::<String, u16>::new("stock");
    let mut world = World::new(&[]);
    world.write(|txn| stock.add(txn, "tea", 65_535)).unwrap();
    for delta in [1, -65_536] {
        let error = world.write(|txn| stock.add(txn, "tea", delta)).unwrap_err().to_string();
        assert_eq!(error, format!(r#"cannot add to key "tea" of table "stock": 65535 + {delta} does not fit u16"#));
    }
    world.write(|txn| stock.add(txn, "tea", -5)).unwrap();
    assert_eq!(world.run(stock.get(&world.client, "tea")), Ok(Some(65_530)));
}

#[test]
fn a_value_that_cannot_be_encoded_ends_the_transaction() {
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: std::collections::BTreeMap<String, u8>,
    }
    let flat = Flat { inner: [("a".to_owned(), 1)].into() };
    let error = World::new(&[]).write(|txn| Table::<(), Flat>::new("flat").put(txn, (), flat)).unwrap_err();
    assert!(error.to_string().contains("table \"flat\" cannot be encoded"), "{error}");
}

#[test]
fn a_value_that_could_not_be_read_again_is_not_committed() {
    #[derive(Serialize, Deserialize)]
    struct Link {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        title: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Web { port: u8 },
    }
    let mut world = World::new(&[]);
    let skipped = world.write(|txn| Table::<(), Link>::new("t").put(txn, (), Link { title: None }));
    let tagged = world.write(|txn| Table::<(), Tagged>::new("t").insert(txn, (), Tagged::Web { port: 1 }));
    for outcome in [skipped, tagged] {
        assert!(outcome.unwrap_err().to_string().contains("could not be read again"));
    }
    assert_eq!(world.data(), "");
}

#[test]
fn a_queue_names_a_bad_value_and_goes_on() {
    const JOBS: Table<u64, String> = Table::new("jobs");
    let mut world = World::new(&[]);
    world.write(|txn| txn.put(JOBS.key(1_u64), [9])).unwrap();
    world.write(|txn| JOBS.put(txn, 2_u64, "good")).unwrap();
    let consumer = world.client.consumer(ClusterId(1), JOBS);
    let take = |world: &mut World| {
        world.run(consumer.take(async |txn, id, job| {
            JOBS.delete(&txn, id);
            Ok(job)
        }))
    };
    assert!(matches!(take(&mut world), Err(Error::Undecodable { .. })));
    assert_eq!(take(&mut world).unwrap(), "good");
    assert!(matches!(take(&mut world), Err(Error::Undecodable { .. })), "the key is named again");
    world.write(|txn| JOBS.put(txn, 1_u64, "mended")).unwrap();
    assert_eq!(take(&mut world).unwrap(), "mended");
}

#[test]
fn a_json_table_has_keys_of_its_own_and_exact_numbers() {
    const PRICES: Table<u32, Vec<Option<f64>>> = Table::json("t");
    assert_eq!(HexKey(&PRICES.key(7)).to_string(), "0174001507");
    let mut world = World::new(&[]);
    let mut chance = Rng::new(3);
    let numbers = (0..2000).map(|_| Some(f64::from_bits(chance.next_u64())).filter(|number| number.is_finite()));
    let numbers = Vec::from_iter(numbers);
    world.write(|txn| PRICES.put(txn, 7, &numbers)).unwrap();
    let client = world.shared.client();
    assert_eq!(world.run(PRICES.get(&client, 7)), Ok(Some(numbers)));
    assert_eq!(world.run(Scan::new(&client, Table::<u32, u8>::new("t")).count()), Ok(0));
    for number in [f64::NAN, f64::INFINITY] {
        let refusal = world.write(|txn| PRICES.put(txn, 7, vec![Some(number)])).unwrap_err();
        assert!(refusal.to_string().contains("JSON has no"), "{refusal}");
    }
}

#[test]
fn a_stream_goes_on_behind_a_row_that_does_not_decode() {
    const JOBS: Table<u64, String> = Table::new("jobs");
    let mut world = World::new(&[]);
    world.write(|txn| [1_u64, 3].into_iter().for_each(|id| JOBS.put(txn, id, "good"))).unwrap();
    world.write(|txn| txn.put(JOBS.key(2_u64), [9])).unwrap();
    let mut rows = Scan::new(&world.client, JOBS).stream();
    let rows = [(); 4].map(|()| world.run(rows.next()));
    assert!(matches!(rows, [Some(Ok((1, _))), Some(Err(Error::Undecodable { .. })), Some(Ok((3, _))), None]));
}
