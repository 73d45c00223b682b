//! A batch of the trait as a batch of RocksDB.

use engine::{Family, Result, StateBatch, StateOp};
use rocksdb::{DB, WriteBatch};
use types::KeyRange;

use super::{FAMILIES, family, options, read_error};

/// Tag, column family and lengths of a record; only a wrong guess of the batch's size.
const OVERHEAD_BYTES: usize = 16;

/// Lays a batch out, its keys in order: RocksDB's skip list takes runs of neighbours faster than scattered keys.
///
/// Only the order of operations on one key means anything, because a batch becomes visible as a whole; a range
/// tombstone meets many keys and is not moved past any.
pub(super) fn write_batch(db: &DB, batch: &StateBatch) -> Result<WriteBatch> {
    let mut out = WriteBatch::with_capacity_bytes(batch.bytes() + batch.ops().len() * OVERHEAD_BYTES);
    let ops = batch.ops();
    let mut start = 0;
    for (place, op) in ops.iter().enumerate() {
        if let StateOp::DeleteRange(of, range) = op {
            put_run(&mut out, db, &ops[start..place]);
            delete_range(&mut out, db, *of, range, &ops[..place])?;
            start = place + 1;
        }
    }
    put_run(&mut out, db, &ops[start..]);
    Ok(out)
}

fn put_run(out: &mut WriteBatch, db: &DB, run: &[StateOp]) {
    let mut handles = [None; FAMILIES.len()];
    for op in sorted(run) {
        let of = op.family();
        let handle = handles[usize::from(of.number())].get_or_insert_with(|| db.cf_handle(of.name()));
        // A family that the database lacks gets only deletes.
        let Some(handle) = *handle else { continue };
        match op {
            StateOp::Put(_, key, value) => out.put_cf(handle, key, value),
            StateOp::Delete(_, key) => out.delete_cf(handle, key),
            StateOp::DeleteRange(..) => unreachable!("a range tombstone ends a run"),
        }
    }
}

/// The operations by family and key; those of one key keep their order. Most comparisons need only two numbers, and no
/// key.
fn sorted(run: &[StateOp]) -> impl Iterator<Item = &StateOp> {
    let mut order: Vec<(u128, usize)> = run.iter().map(rank_of).zip(0..).collect();
    // A stable sort, which also finds the apply states in order at the end.
    order.sort_by(|&(left_rank, left), &(right_rank, right)| {
        left_rank.cmp(&right_rank).then_with(|| place_of(&run[left]).cmp(&place_of(&run[right])))
    });
    order.into_iter().map(|(_, place)| &run[place])
}

/// The family and the first bytes of the key, as one number.
fn rank_of(op: &StateOp) -> u128 {
    let (of, key) = place_of(op);
    let mut rank = [0; 16];
    rank[0] = of.number();
    let head = key.len().min(rank.len() - 1);
    rank[1..=head].copy_from_slice(&key[..head]);
    u128::from_be_bytes(rank)
}

fn place_of(op: &StateOp) -> (Family, &[u8]) {
    match op {
        StateOp::Put(of, key, _) | StateOp::Delete(of, key) => (*of, key),
        StateOp::DeleteRange(of, range) => (*of, &range.start),
    }
}

/// RocksDB fails a whole batch over a reversed range, and knows no range without an end: it ends behind the last key
/// that is there, in the engine or in the batch so far.
fn delete_range(out: &mut WriteBatch, db: &DB, of: Family, range: &KeyRange, earlier: &[StateOp]) -> Result<()> {
    if range.is_empty() || db.cf_handle(of.name()).is_none() {
        return Ok(());
    }
    if let Some(end) = range.end_bound() {
        out.delete_range_cf(family(db, of), &range.start[..], end);
        return Ok(());
    }
    let put_before = earlier.iter().filter_map(|op| match op {
        StateOp::Put(put_in, key, _) if *put_in == of && *key >= range.start => Some(&key[..]),
        _ => None,
    });
    let last = put_before.max().map(<[u8]>::to_vec).max(last_key(db, of, &range.start)?);
    if let Some(mut end) = last {
        end.push(0);
        out.delete_range_cf(family(db, of), &range.start[..], &end[..]);
    }
    Ok(())
}

/// The last key that is not below `start`.
fn last_key(db: &DB, of: Family, start: &[u8]) -> Result<Option<Vec<u8>>> {
    let mut options = options::total_order();
    options.set_iterate_lower_bound(start);
    let mut iter = db.raw_iterator_cf_opt(family(db, of), options);
    iter.seek_to_last();
    iter.status().map_err(read_error)?;
    Ok(iter.key().map(<[u8]>::to_vec))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_sorted_and_those_of_one_key_keep_their_order() {
        let keys = ["b", "", "a\0", "a", "fifteen bytes..", "fifteen bytes..b", "fifteen bytes..a"];
        let mut batch = StateBatch::default();
        for number in 0..300 {
            batch.put(Family::ALL[number % 4], keys[number % keys.len()], number.to_string());
        }
        let mut expected: Vec<_> = batch.ops().iter().collect();
        expected.sort_by_key(|op| place_of(op));
        assert!(sorted(batch.ops()).eq(expected));
    }
}
