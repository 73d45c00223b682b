use std::time::Duration;

use proto::kvrpcpb::{ResolveLockRequest, ScanLockRequest};
use types::Term;

use super::*;
use crate::observation::txn::TenureId;

fn tenure(term: u64) -> TenureId {
    TenureId { region: RegionId(1), term: Term(term), version: 1, number: term }
}

impl Script {
    fn keep(&mut self, term: u64, locks: &[(&'static str, u64)]) -> Checked {
        let locks = locks.iter().map(|(key, start_ts)| (Bytes::from(*key), Timestamp(*start_ts))).collect();
        self.tell(TxnEvent::Keeps { tenure: tenure(term), locks })
    }
}

/// In the first tenure, transaction 10 has key `a`.
fn one_lock() -> Script {
    let mut script = Script::default();
    script.keep(1, &[("a", 10)]).fine();
    script
}

#[test]
fn only_another_tenure_gives_a_kept_lock_to_another_transaction() {
    one_lock().keep(2, &[("a", 20)]).fine();
    one_lock().keep(1, &[("a", 20)]).violates("versions", "replaces the lock of 10");
}

#[test]
fn scans_and_resolves_meet_the_kept_locks_of_their_tenure() {
    let scan = Request::from(ScanLockRequest { max_version: 10, ..Default::default() });
    let resolve = Request::from(ResolveLockRequest { start_version: 10, ..Default::default() });
    for (request, answer, what) in [
        (scan, Answer::ScanLock(Default::default()), "misses the lock of 10"),
        (resolve, Answer::ResolveLock(Default::default()), "keeps its lock"),
    ] {
        let mut script = one_lock();
        script.serve(request.clone(), answer.clone()).violates("versions", what);
        script.keep(2, &[]).and(script.serve(request, answer)).fine();
    }
}

#[test]
fn a_handover_leaves_no_kept_lock() {
    let mut script = one_lock();
    script.tell(TxnEvent::HandedOver { tenure: tenure(1) }).violates("versions", "leaves the lock of 10");
    script.keep(1, &[]).and(script.tell(TxnEvent::HandedOver { tenure: tenure(1) })).fine();
}

#[test]
fn a_cycle_of_waits_for_kept_locks_ends_soon() {
    let mut script = Script::default();
    script.keep(1, &[("a", 10), ("b", 20)]).and(script.tell(TxnEvent::Faults(false))).fine();
    let waited = (0..4).try_for_each(|_| {
        script.now = script.now + Duration::from_secs(1);
        script.wait(10, "b").and(script.wait(20, "a"))
    });
    waited.violates("waits", "a cycle has lasted");
}
