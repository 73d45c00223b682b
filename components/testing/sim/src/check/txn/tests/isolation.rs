use super::*;
use crate::check::txn::{End, Level, Op, Purpose, numbers_of, value_of};

fn get(key: &'static str, start_ts: Option<u64>) -> Op {
    Op::Get { key: key.into(), value: start_ts.map(text) }
}

fn put(key: &'static str, start_ts: u64) -> Op {
    Op::Put { key: key.into(), value: text(start_ts) }
}

fn committed(commit_ts: u64) -> End {
    End::Committed(Some(Timestamp(commit_ts)))
}

impl Script {
    fn begin(&mut self, txn: u64, level: Level, ops: &[Op]) -> Checked {
        self.tell(TxnEvent::Begins { txn, purpose: Purpose::Other, level })?;
        self.tell(TxnEvent::Started { txn, start_ts: Timestamp(txn) })?;
        ops.iter().try_for_each(|op| self.tell(TxnEvent::Did { txn, op: op.clone() }))
    }

    fn end(&mut self, txn: u64, end: End) -> Checked {
        self.tell(TxnEvent::Commits { txn })?;
        self.tell(TxnEvent::Ended { txn, end })
    }

    /// A transaction whose number is its start timestamp.
    fn run(&mut self, txn: u64, level: Level, ops: &[Op], end: End) -> Checked {
        self.begin(txn, level, ops).and_then(|()| self.end(txn, end))
    }

    /// A committed transaction without timestamps.
    fn mean(&mut self, purpose: Purpose, ops: &[Op]) -> Checked {
        let txn = self.number();
        self.tell(TxnEvent::Begins { txn, purpose, level: Level::Foreign })?;
        ops.iter().try_for_each(|op| self.tell(TxnEvent::Did { txn, op: op.clone() }))?;
        self.end(txn, End::Committed(None))
    }
}

#[test]
fn reads_are_those_of_the_snapshot_or_own_writes() {
    one_version().run(20, Level::Snapshot, &[get("a", Some(10)), put("a", 20), get("a", Some(20))], End::Failed).fine();
    one_version()
        .run(20, Level::Snapshot, &[get("a", None)], End::Failed)
        .violates("isolation", "reads nothing in key");
    one_version().begin(20, Level::Snapshot, &[put("a", 20), get("a", Some(10))]).violates("isolation", "has written");
}

#[test]
fn an_update_is_not_lost() {
    let overwritten = |ops: &[Op]| {
        let mut script = one_version();
        script.put("a", 12, 20).fine();
        script.run(12, Level::Snapshot, ops, committed(20))
    };
    overwritten(&[get("a", None), put("a", 12)]).violates("isolation", "overwrites a write that it has not seen");
    let lock = |value: Option<u64>| Op::GetForUpdate { key: "a".into(), value: value.map(text) };
    overwritten(&[lock(Some(10)), put("a", 12)]).fine();
    overwritten(&[lock(None), put("a", 12)]).violates("isolation", "has locked nothing");
    overwritten(&[lock(Some(10)), Op::Insert { key: "a".into(), value: text(12) }])
        .violates("isolation", "inserts key");
}

#[test]
fn write_skew_is_not_serializable() {
    let skewed = |level, read| {
        let mut script = one_version();
        script.put("b", 12, 20).fine();
        script.run(12, level, &[read, put("b", 12)], committed(20))
    };
    let scan = Op::Scan { range: KeyRange::new("", "b"), pairs: Vec::new() };
    skewed(Level::Snapshot, get("a", None)).fine();
    skewed(Level::Serializable, get("a", None)).violates("isolation", "is not serializable");
    skewed(Level::Serializable, scan).violates("isolation", "is not serializable");
}

#[test]
fn timestamps_follow_real_time() {
    let mut script = one_version();
    script.run(10, Level::Foreign, &[put("a", 10)], committed(15)).and(script.begin(15, Level::Foreign, &[])).fine();
    script.begin(14, Level::Foreign, &[]).violates("isolation", "starts below the commit at 15");

    let called_late = |level| {
        let mut script = one_version();
        script.begin(10, level, &[put("a", 10)]).and(script.begin(16, Level::Snapshot, &[])).fine();
        script.end(10, committed(15))
    };
    called_late(Level::Foreign).fine();
    called_late(Level::Snapshot).violates("isolation", "the snapshot at 16 had begun");
}

#[test]
fn a_client_is_told_the_true_end() {
    let ops = [put("a", 10)];
    one_version().run(10, Level::Snapshot, &ops, End::Failed).violates("isolation", "is misinformed");
    Script::default().run(10, Level::Snapshot, &ops, committed(15)).violates("isolation", "is lost");
    let told = |end| {
        let mut script = Script::default();
        script.lock("a", 10).and(script.run(10, Level::Snapshot, &ops, end)).fine();
        script
    };
    told(End::Failed).commit("a", 10, 15).violates("versions", "its client is told that it is rolled back");
    told(committed(15)).roll_back("a", 10).violates("versions", "its client is told that it is committed");
}

#[test]
fn an_unknown_end_is_judged_by_the_history() {
    let mut script = one_version();
    script.begin(12, Level::Snapshot, &[put("a", 12)]).fine();
    script.checkers.isolation.finish(&script.checkers.history).fine();
    script.put("a", 12, 20).fine();
    script.checkers.isolation.finish(&script.checkers.history).violates("isolation", "overwrites");
}

#[test]
fn values_keep_their_meaning() {
    assert_eq!(numbers_of(&value_of(&[1, 20], 300)), [1, 20]);
    let mut script = Script::default();
    let audit = Purpose::Audit { total: 10 };
    script.mean(audit, &[get("a", None)]).and(script.mean(audit, &[get("a", Some(3)), get("b", Some(7))])).fine();
    script.mean(audit, &[get("a", Some(3)), get("b", Some(8))]).violates("isolation", "counts 11 in a bank of 10");

    let insert = [Op::Insert { key: "c".into(), value: text(1) }];
    script.mean(Purpose::Insert, &insert).fine();
    script.mean(Purpose::Insert, &insert).violates("isolation", "inserts key b\"c\", like");

    script.mean(Purpose::Increment, &[put("d", 1)]).and(script.mean(Purpose::Increment, &[put("d", 2)])).fine();
    script.mean(Purpose::Increment, &[put("d", 2)]).violates("isolation", "counts key b\"d\" to [2]");

    let append = |list: &[u64]| [Op::Put { key: "e".into(), value: value_of(list, 0) }];
    script.mean(Purpose::Append, &append(&[1, 2])).and(script.mean(Purpose::Append, &[get("e", Some(1))])).fine();
    script.mean(Purpose::Append, &append(&[1, 3])).violates("isolation", "has 3 at place 1 of list");
}
