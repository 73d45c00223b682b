use std::time::Duration;

use engine::Family;
use proto::deadlock::WaitForEntry;
use proto::kvrpcpb::{Deadlock, KeyError, PessimisticLockRequest, PessimisticLockResponse};
use types::{ClusterKind, RegionDescriptor, StoreId};

use super::*;
use crate::check::testing::{LOW, descriptor};
use crate::check::txn::{garbage, kinds::Kinds, tenures};

impl Script {
    pub(super) fn wait(&mut self, start_ts: u64, key: &'static str) -> Checked {
        self.tell(TxnEvent::Waits { start_ts: Timestamp(start_ts), keys: vec![key.into()] })
    }

    fn garbage(&self) -> Option<String> {
        let pairs =
            self.stored.iter().map(|((family, key), value)| ((Family::User(*family), key.clone()), value.clone()));
        garbage::left_in(&pairs.collect())
    }
}

/// Transaction 10 holds `a`, and 20 holds `b`.
fn two_holders() -> Script {
    let mut script = Script::default();
    script.lock("a", 10).and(script.lock("b", 20)).fine();
    script
}

#[test]
fn a_cycle_ends_soon_without_faults() {
    let waited = |seconds, has_faults, is_cycle| {
        let mut script = two_holders();
        script.tell(TxnEvent::Faults(has_faults)).fine();
        (0..=seconds).try_for_each(|_| {
            script.now = script.now + Duration::from_secs(1);
            script.wait(10, "b").and(if is_cycle { script.wait(20, "a") } else { Ok(()) })
        })
    };
    waited(2, false, true).and(waited(9, true, true)).and(waited(9, false, false)).fine();
    waited(3, false, true).violates("waits", "10 waits for 20 at key b\"b\"");
}

#[test]
fn a_reported_wait_has_existed() {
    let edge = |txn, wait_for_txn, key: &'static str| WaitForEntry {
        txn,
        wait_for_txn,
        key: key.into(),
        ..Default::default()
    };
    let report = |script: &mut Script, wait_chain| {
        let deadlock = Some(Deadlock { wait_chain, ..Deadlock::default() });
        let errors = vec![KeyError { deadlock, ..KeyError::default() }];
        let answer = Answer::PessimisticLock(PessimisticLockResponse { errors, ..Default::default() });
        script.serve(PessimisticLockRequest::default(), answer)
    };
    let mut script = two_holders();
    let cycle = vec![edge(10, 20, "b"), edge(20, 10, "a")];
    script.wait(10, "b").fine();
    report(&mut script, cycle.clone()).violates("waits", "20 waits for 10 at key b\"a\", and it never did");
    script.wait(20, "a").and(report(&mut script, cycle)).fine();
    report(&mut script, vec![edge(10, 20, "b")]).violates("waits", "is no cycle");
}

#[test]
fn garbage_is_all_but_the_newest_put() {
    let left = |batch: &[Mutation]| {
        let mut script = one_version();
        script.prewrite(batch).fine();
        script.garbage().unwrap_or_default()
    };
    assert_eq!(left(&[record("b", Kind::Put, 20, 25)]), "");
    assert!(left(&[lock("b", &lock_of(Kind::Put, 20))]).contains("keeps the lock"));
    assert!(left(&[record("a", Kind::Put, 20, 25)]).contains("keeps the old version at 15"));
    assert!(left(&[record("b", Kind::Delete, 20, 25)]).contains("at 25 that is no put"));
    assert!(left(&[rollback("b", 20)]).contains("at 20 that is no put"));
    let orphan = Mutation::Put(ColumnFamily::Default, key::value(&row("a"), Timestamp(20)), text(20));
    assert!(left(&[orphan]).contains("a long value without a record"));
}

#[test]
fn a_border_is_a_row() {
    let from = |start: Bytes| RegionDescriptor { range: KeyRange::new(start, ""), ..descriptor(LOW) };
    tenures::check_border(&from(Bytes::new())).and(tenures::check_border(&from(row("a")))).fine();
    tenures::check_border(&from(key::commit(&row("a"), Timestamp(15)))).violates("tenures", "inside of the row");
}

#[test]
fn all_stores_have_one_kind() {
    let mut kinds = Kinds::default();
    let put = [rollback("a", 10)];
    kinds.seen(StoreId(1), ClusterKind::Open).fine();
    kinds.written(&put).violates("kinds", "before a store has a kind");
    kinds.seen(StoreId(1), ClusterKind::TXN).and(kinds.seen(StoreId(2), ClusterKind::Open)).fine();
    kinds.written(&put).fine();
    kinds
        .seen(StoreId(2), ClusterKind::Raw)
        .violates("kinds", "store 2 has the kind raw, and store 1 had the kind txn");
}
