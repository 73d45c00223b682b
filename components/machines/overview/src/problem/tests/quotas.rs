//! The remedies for prefixes at the end of their quotas.

use ::rights::{Key, Quota, QuotaUsage, Used};

use super::*;

const MIB: u64 = 1 << 20;

/// A prefix with a quota of 4 MiB. The life time is a minute, and the GC safe point has this age.
fn with_quota(prefix: &'static [u8], used: Used, age_seconds: u64) -> Poll {
    let mut poll = poll(regions([7, 9]));
    let quota = Quota { bytes: 4 * MIB, is_full: used.bytes >= 4 * MIB, since: 0 };
    let leader = poll.probes.answers.get_mut(&StoreId(1)).unwrap();
    leader.quotas = vec![QuotaUsage::new(Key(prefix.into()), quota, Some(used))];
    let age_seconds = Some(age_seconds);
    leader.collection = Some(Collection { walks: true, life_time_seconds: 60, age_seconds, ..Collection::default() });
    poll
}

fn remedies(poll: &Poll) -> Value {
    json!(find(poll).remove(0).remedies)
}

#[test]
fn a_prefix_gets_a_quota_that_is_large_enough_or_loses_keys() {
    let used = |bytes| Used { bytes, waiting_bytes: 0 };
    let raise = |args: &[&str]| json!({ "do": "run", "args": ([&["quota", "set"], args].concat()) });
    let mut delete = json!({ "do": "delete-keys", "prefix": "/shop/", "if": "not-wanted", "irreversible": true });
    let nearly_full = with_quota(b"/shop/", used(3500 << 10), 90);
    assert_eq!(remedies(&nearly_full), json!([raise(&["--prefix", "/shop/", "8MiB"]), delete]));
    delete["etcd"] = true.into();
    let overshot = with_quota(b"etcd/k//shop/", used(30 * MIB), 90);
    assert_eq!(remedies(&overshot), json!([raise(&["--etcd", "--prefix", "/shop/", "40MiB"]), delete]));
    let binary = with_quota(b"-\xff\\", used(4 * MIB), 90);
    assert_eq!(remedies(&binary), json!([raise(&["--prefix", r"\x2d\xff\x5c", "8MiB"])]));
}

#[test]
fn a_wait_comes_first_only_if_gc_will_open_the_prefix() {
    let first = |waiting_bytes, age_seconds| {
        remedies(&with_quota(b"shop/", Used { bytes: 5 * MIB, waiting_bytes }, age_seconds))[0].clone()
    };
    let wait = json!({ "do": "wait", "for": "GC, counted in KiB", "left": 2048, "within_seconds": 210 });
    assert_eq!(first(2 * MIB, 90), wait);
    assert_eq!([first(MIB, 90)["do"].clone(), first(2 * MIB, 600)["do"].clone()], ["run", "run"]);
}
