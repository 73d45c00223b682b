//! Tests that a program cannot write or delete the keys in which servers keep their own records (T39).

use types::{ErrorKind, KeyRange};

use super::parked::database;
use super::world::{SECOND, World};
use crate::closed::Closed;

const RECORDS: [&str; 3] = ["etcd/k/a", "raftyard/spaces/shop/l/1", "z/x"];

#[test]
fn each_kind_of_write_is_refused() {
    let mut world = World::new(&[]);
    let db = database(&world).sparing_records();
    for key in RECORDS {
        let insert = world.run(db.transact(async |txn| {
            txn.insert(key, "");
            Ok(())
        }));
        let others = [db.put(key, ""), db.delete(key), db.add(key, 1)].map(|write| world.run(write));
        for error in others.into_iter().chain([insert]).map(Result::unwrap_err) {
            assert!(error.kind() == ErrorKind::Denied && error.to_string().contains(key), "{error}");
        }
        world.run(db.put_for(key, "", SECOND)).unwrap_err();
    }
    assert_eq!(world.data(), "");
    world.run(db.put("raftyard/mine", "")).unwrap();
    world.run(database(&world).put(RECORDS[0], "of a tool")).unwrap();
}

#[test]
fn a_delete_of_all_keys_ends_no_lock() {
    for is_atomic in [false, true] {
        let mut world = World::new(&[]);
        let db = database(&world).sparing_records();
        world.put(&RECORDS, "");
        world.put(&["a", "etcd", "etcd0", "raftyard/mine", "z0"], "");
        let _lock = world.run(db.lock("one", 60 * SECOND)).unwrap();
        let atomic = db.transact(async |txn| txn.delete_range(..).await);
        if is_atomic { world.run(atomic) } else { world.run(db.delete_range(..)) }.unwrap();
        assert!(world.run(db.try_lock("one", SECOND)).unwrap().is_none());
        let left = world.run(db.range(..).all()).unwrap().into_iter().map(|(key, _)| key);
        assert_eq!(Vec::from_iter(left.filter(|key| !key.starts_with(b"z/") || key == "z/x")), RECORDS);
    }
}

#[test]
fn the_calls_of_leases_write_their_records() {
    let mut world = World::new(&[]);
    let db = database(&world).sparing_records();
    let lease = world.run(db.lease(60 * SECOND)).unwrap();
    world.run(db.put_for("a", "", SECOND)).unwrap();
    world.run(db.transact(async |txn| txn.put_leased("a", "", &lease).await)).unwrap();
    world.run(db.transact(async |txn| txn.reserve("a", &lease).await)).unwrap();
    world.run(db.transact(async |txn| txn.acknowledge("a", &lease).await)).unwrap();
    assert_eq!(world.run(lease.revoke()), Ok(true));
}

#[test]
fn a_prefix_may_enclose_others() {
    let parts = Closed::new(Some(&"raftyard/".into())).open_parts(KeyRange::new("f", "s"));
    assert_eq!(parts, [KeyRange::new("f", "raftyard/"), KeyRange::new("raftyard0", "s")]);
    assert_eq!(Closed::new(None).open_parts(KeyRange::prefix("etcd/k/")), []);
}
