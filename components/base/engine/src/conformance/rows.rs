//! Checks of the column family `write` with keys that end in a version. An engine may have a filter for their rows.

use std::path::Path;

use types::{ColumnFamily, KeyRange};

use super::sample::{batch, get, ingest, keys, keys_in, put_all, range};
use crate::{Family, IterRange, StateEngine, StateRead};

const WRITE: Family = Family::User(ColumnFamily::Write);

/// Rows `a` to `g`, of which `b` and `f` are absent: in an ingested file, in two flushed files and in memory.
fn fill(state: &dyn StateEngine, files: &Path) {
    ingest(state, files, "rows", WRITE, &[("a-000000005", "1"), ("c-000000007", "2"), ("g-000000001", "3")]);
    put_all(state, WRITE, &[("c-000000005", "4"), ("d-000000001", "5"), ("short", "6")]);
    state.flush().unwrap();
    put_all(state, WRITE, &[("a-000000003", "7"), ("e-000000001", "8"), ("e-000000002", "9")]);
    state.flush().unwrap();
    put_all(state, WRITE, &[("c-000000002", "10")]);
}

/// The values of one row, from a version on.
fn versions(read: &dyn StateRead, row: char, from: u32) -> String {
    let range = KeyRange::new(format!("{row}-"), format!("{row}."));
    let mut iter = read.iter(WRITE, IterRange { is_one_row: true, ..IterRange::new(range) }).unwrap();
    let mut values = Vec::new();
    let mut is_on_key = iter.seek(format!("{row}-{from:09}").as_bytes()).unwrap();
    while is_on_key {
        values.push(String::from_utf8(iter.value().to_vec()).unwrap());
        is_on_key = iter.next().unwrap();
    }
    values.join(" ")
}

pub(super) fn one_row(state: &dyn StateEngine, files: &Path) {
    fill(state, files);
    let all = |read: &dyn StateRead| ['a', 'b', 'c', 'd', 'e', 'f', 'g'].map(|row| versions(read, row, 0));
    let before = state.snapshot();
    assert_eq!([3, 6, 8].map(|from| versions(&*before, 'c', from)), ["4 2", "2", ""]);
    // The deletions come to lie in a file that has no key of the rows `d` and `e`.
    batch(state, |batch| {
        batch.delete(WRITE, "c-000000005");
        batch.delete_range(WRITE, range("d", "e-000000002"));
    });
    for step in ["in memory", "flushed", "compacted"] {
        match step {
            "flushed" => state.flush().unwrap(),
            "compacted" => state.compact(&KeyRange::all()),
            _ => {}
        }
        assert_eq!(all(&*before), ["7 1", "", "10 4 2", "5", "8 9", "", "3"], "{step}");
        assert_eq!(all(&*state.snapshot()), ["7 1", "", "10 2", "", "9", "", "3"], "{step}");
    }
}

pub(super) fn across_rows(state: &dyn StateEngine, files: &Path) {
    fill(state, files);
    let snapshot = state.snapshot();
    for read in [state as &dyn StateRead, &*snapshot] {
        assert_eq!(
            keys_in(read, WRITE, range("b-000000000", "d-000000002")),
            "c-000000002 c-000000005 c-000000007 d-000000001"
        );
        let mut iter = read.iter(WRITE, IterRange::default()).unwrap();
        assert!(iter.seek(b"f-000000000").unwrap() && iter.key() == b"g-000000001");
        assert!(iter.seek_for_prev(b"b-000000009").unwrap() && iter.key() == b"a-000000005");
        let found = ["c-000000007", "c-000000002", "c-000000006", "short"].map(|key| get(read, WRITE, key).is_some());
        assert_eq!(found, [true, true, false, true]);
    }
    let in_memory = state.approximate_keys(&range("b-000000000", "c-000000003")).unwrap();
    assert!(in_memory >= 1, "an estimate sees the keys in memory, also from the start of an absent row");
    batch(state, |batch| batch.delete_range(WRITE, range("b-000000000", "")));
    assert_eq!(keys(state, WRITE), "a-000000003 a-000000005");
}
