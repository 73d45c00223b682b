//! The checker `garbage`: when resolve-locks and GC passes have had their time, no lock is left, and each row has one
//! put at most (T19, T20).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::Family;
use mvcc::record::{Kind, Lock, Record};
use types::ColumnFamily;

use super::tenures::plain;
use crate::check::Violation;
use crate::ledger::Ledger;

/// The first garbage in the committed data of the regions; `None` if there is none.
pub fn left(ledger: &Ledger) -> Option<String> {
    ledger.living_regions().find_map(|(_, region)| left_in(region.replay().content()))
}

pub(super) fn check(ledger: &Ledger) -> Result<(), Violation> {
    left(ledger).map_or(Ok(()), |what| Err(Violation::new("garbage", what)))
}

pub(super) fn left_in(content: &BTreeMap<(Family, Bytes), Bytes>) -> Option<String> {
    let pairs = |family: ColumnFamily| {
        let all = content.iter().filter(move |((of, _), _)| *of == Family::User(family));
        all.filter_map(|((_, stored), value)| Some((plain(stored)?, stored, value)))
    };
    if let Some((key, _, lock)) = pairs(ColumnFamily::Lock).next() {
        return Some(format!("key {key:?} keeps the lock of {:?}", Lock::decode(lock).map(|lock| lock.start_ts)));
    }
    let mut keys = BTreeSet::new();
    let mut long_values = BTreeSet::new();
    for (key, stored, value) in pairs(ColumnFamily::Write) {
        let Some((row, at, is_rollback)) = mvcc::key::version(stored) else { continue };
        let put = Record::decode(value).ok().filter(|record| !is_rollback && matches!(record.kind, Kind::Put));
        let Some(put) = put else { return Some(format!("key {key:?} keeps a record at {at} that is no put")) };
        if !keys.insert(key.clone()) {
            return Some(format!("key {key:?} keeps the old version at {at}"));
        }
        long_values.extend(put.value.is_none().then(|| mvcc::key::value(row, put.start_ts)));
    }
    let (key, stored, _) = pairs(ColumnFamily::Default).find(|(_, stored, _)| !long_values.contains(*stored))?;
    Some(format!("key {key:?} keeps a long value without a record: {stored:?}"))
}
