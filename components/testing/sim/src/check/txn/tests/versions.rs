use super::*;

#[test]
fn all_keys_of_a_transaction_end_alike() {
    let prewritten = || {
        let mut script = Script::default();
        script.lock("a", 10).and(script.lock("b", 10)).fine();
        script
    };
    let mut script = prewritten();
    script.commit("a", 10, 15).and(script.commit("b", 10, 15)).fine();
    let mut script = prewritten();
    script.commit("a", 10, 15).and(script.commit("b", 10, 16)).violates("versions", "transaction 10 has two ends");
    let mut script = prewritten();
    script.commit("a", 10, 15).and(script.roll_back("b", 10)).violates("versions", "key b\"b\" is rolled back");
    let mut script = prewritten();
    script.roll_back("a", 10).and(script.commit("b", 10, 15)).violates("versions", "key b\"b\" is committed at 15");
}

#[test]
fn a_key_has_a_record_or_a_rollback() {
    one_version().write(&[rollback("a", 10)]).violates("versions", "is rolled back, and has a record at 15");
    let mut script = Script::default();
    script.write(&[rollback("a", 10)]).fine();
    script.put("a", 10, 15).violates("versions", "was rolled back here");
}

#[test]
fn a_commit_is_above_its_start_and_all_versions() {
    Script::default().put("a", 10, 10).violates("versions", "not after its start");
    one_version().put("a", 11, 15).violates("versions", "not above the record of 10 at 15");
    one_version().put("a", 11, 16).fine();
}

#[test]
fn a_pessimistic_lock_commits_nothing() {
    let mut script = Script::default();
    script.write(&[lock("a", &lock_of(Kind::Pessimistic, 10))]).fine();
    script.commit("a", 10, 15).violates("versions", "without a prewritten lock");
}

#[test]
fn a_lock_replaces_no_other_and_follows_no_end() {
    one_version().lock("a", 10).violates("versions", "locks the key again");
    let mut script = one_version();
    script.lock("a", 20).fine();
    script.lock("a", 21).violates("versions", "replaces the lock of 20");
}

#[test]
fn a_put_keeps_its_long_value() {
    let long = Lock { value: None, ..lock_of(Kind::Put, 10) };
    let place = key::value(&row("a"), Timestamp(10));
    Script::default().prewrite(&[lock("a", &long)]).violates("versions", "has no value");
    let mut script = Script::default();
    script.prewrite(&[lock("a", &long), Mutation::Put(ColumnFamily::Default, place.clone(), text(10))]).fine();
    script.write(&[Mutation::Delete(ColumnFamily::Default, place)]).violates("versions", "its lock or record stays");
}

#[test]
fn gc_removes_only_what_the_safe_point_hides() {
    let deleted = |safe_point| {
        let mut script = one_version();
        script.prewrite(&[record("a", Kind::Delete, 20, 25)]).and(script.safe_point(safe_point)).fine();
        script
    };
    let mut script = deleted(25);
    script.gc("a", 15).and(script.gc("a", 25)).fine();
    deleted(14).gc("a", 15).violates("versions", "above the GC safe point 14");
    deleted(24).gc("a", 15).violates("versions", "from Some(15) to None");
    deleted(25).gc("a", 25).violates("versions", "from None to Some(15)");
}

#[test]
fn a_batch_meets_the_rows_of_its_snapshot() {
    let late = [lock("a", &lock_of(Kind::Put, 12))];
    let mut script = Script::default();
    script.evaluate(PrewriteRequest::default(), &late);
    script.put("b", 10, 15).and(script.apply(&late)).fine();
    script.apply(&late).violates("tenures", "that no evaluation has left");

    let mut script = Script::default();
    script.evaluate(PrewriteRequest::default(), &late);
    script.put("a", 10, 15).fine();
    script.apply(&late).violates("tenures", "key b\"a\" has changed");

    let mut script = one_version();
    script.evaluate(PrewriteRequest::default(), &late);
    script.prewrite(&[record("a", Kind::Delete, 16, 17)]).and(script.safe_point(20)).fine();
    script.gc("a", 15).and(script.gc("a", 17)).fine();
    script.apply(&late).violates("tenures", "key b\"a\" has changed");
}
