//! Pins what released clients rely on. Add lines here, but never change one.

use bytes::Bytes;
use layer::{Wire, WireError};
use types::Timestamp;

use crate::{Answer, Request, errors};

#[test]
fn each_tag_keeps_its_meaning() {
    let names = "Get BatchGet Scan Prewrite Commit BatchRollback Cleanup HeartBeat CheckTxnStatus CheckSecondaryLocks \
        ResolveLock ScanLock PessimisticLock PessimisticRollback DeleteRange Validate Gc Detect Waits Changes News \
        Poll RangeLock Command Group Retire Renewal Seal Seat";
    for (tag, name) in (1..).zip(names.split(' ')) {
        let bytes = Bytes::from(vec![tag]);
        for decoded in [format!("{:?}", Request::decode(bytes.clone())), format!("{:?}", Answer::decode(bytes))] {
            assert!(decoded.starts_with(&format!("Ok({name}(")), "{decoded}");
        }
    }
}

#[test]
fn the_texts_that_act_as_codes_stay() {
    assert!(WireError::unknown_kind(None).to_string().ends_with("is unknown to this build"));
    assert_eq!([crate::LOCKS_ONCE_SOURCE, crate::BACKUP_SOURCE], ["raftyard", "raftyard-backup"]);
    let Request::Get(get) = crate::last_known_request("a".into()) else { panic!("the request is no get") };
    assert_eq!(get.context.unwrap().request_source, "raftyard_last_known");
    let lost = errors::pessimistic_lock_not_found(&Bytes::from("a"), Timestamp(1)).abort;
    assert!(lost.contains("PessimisticLockNotFound"), "{lost}");
    assert!(errors::lock_rolled_back().contains("PessimisticLockRolledBack"));
}
