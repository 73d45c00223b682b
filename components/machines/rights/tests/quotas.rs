//! Quotas (J21), and a policy that comes from a backup (J23).

use rights::{Change, MAX_QUOTAS, Policy, Quota, Right, Rules, Scope};
use types::seed::Rng;

use crate::support::{LEASES, Server, add_user, grant, key, right, scope, word};

#[test]
fn a_put_is_refused_exactly_below_the_full_prefixes() {
    for seed in 0..500 {
        let mut rng = Rng::new(seed);
        let quota = |rng: &mut Rng| {
            let quota = Quota { bytes: 1024, is_full: rng.one_in(2), since: 1 + rng.below(3) };
            (key([&b"p"[..], &word(rng)].concat()), quota)
        };
        let policy = Policy { quotas: (0..6).map(|_| quota(&mut rng)).collect(), ..Policy::default() };
        assert_eq!(Policy::decode(&policy.encode()).unwrap(), policy);
        let rules = Rules::new(policy.clone());
        for _ in 0..30 {
            let put = [&b"p"[..], &word(&mut rng), &word(&mut rng)].concat();
            let full = policy.quotas.iter().filter(|(prefix, quota)| quota.is_full && put.starts_with(&prefix.0));
            let since = full.map(|(_, quota)| quota.since).min();
            assert_eq!(rules.full_prefixes().check(&put).is_err(), since.is_some(), "seed {seed}: {put:?}");
            for start in 0..4 {
                let is_refused = rules.full_prefixes().check_begun(&put, start).is_err();
                assert_eq!(is_refused, since.is_some_and(|since| start >= since), "seed {seed}: {put:?} at {start}");
            }
        }
    }
}

#[test]
fn a_refusal_names_a_step_for_its_user_and_the_command_for_its_prefix() {
    let refusal = |prefix: &str, lease_prefix: Option<&str>| {
        let quotas = [(key(prefix), Quota { bytes: 1024, is_full: true, since: 0 })].into();
        let policy = Policy { quotas, lease_prefix: lease_prefix.map(str::to_owned), ..Policy::default() };
        Rules::new(policy).full_prefixes().check(prefix.as_bytes()).unwrap_err()
    };
    for (prefix, lease_prefix, wait, flags) in [
        ("shop/", None, "in a few seconds", "--prefix shop/"),
        ("a b", Some(LEASES), "gc.life-time", "--prefix 'a b'"),
        ("etcd/k//shop/", Some(LEASES), "gc.life-time", "--etcd --prefix /shop/"),
        ("etcd/k/", Some(LEASES), "gc.life-time", "--etcd --prefix ''"),
        (&format!("etcd/k/{}", "a".repeat(4000)), Some(LEASES), "gc.life-time", "--etcd --prefix PREFIX"),
    ] {
        let said = refusal(prefix, lease_prefix);
        assert!(said.contains("delete keys there") && said.contains(wait) && !said.contains("compact"), "{said}");
        assert!(said.contains(&format!("`raftyard ctl quota set {flags} SIZE`")) && said.len() < 1024, "{said}");
    }
}

#[test]
fn a_quota_has_bounds_and_only_a_larger_one_opens_its_prefix() {
    let mut server = Server::new(None);
    let set = |prefix: &str, bytes| Change::SetQuota { prefix: key(prefix), bytes };
    for wrong in
        [set("a", 10), set("", 1 << 20), set(&"a".repeat(1 << 20), 1 << 20), Change::RemoveQuota { prefix: key("a") }]
    {
        server.change(wrong).unwrap_err();
    }
    server.policy.quotas =
        (0..MAX_QUOTAS).map(|at| (key(at.to_string()), Quota { bytes: 4096, is_full: true, since: 0 })).collect();
    server.change(set("a", 4096)).unwrap_err();
    for (bytes, is_full) in [(4096, true), (2048, true), (u64::MAX, false)] {
        server.change(set("7", bytes)).unwrap();
        assert_eq!(server.policy.quotas[&key("7")], Quota { bytes, is_full, since: 0 });
    }
}

#[test]
fn a_restore_gives_the_same_users_and_roles_and_replaces_none() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let mut old = Server::new(Some(LEASES));
        for role in ["a", "b", "a", "b"] {
            let _some_are_refused = old.change(grant(role, right(&mut rng), scope(&mut rng)));
        }
        old.change(grant("a", Right::Read, Scope::All)).unwrap();
        old.change(add_user("shop", &["a", "raftyard:hold"])).unwrap();
        let saved = old.policy.clone().without_tokens();
        let restore = Change::Restore { saved: Box::new(saved.clone()) };
        old.change(restore.clone()).unwrap_err();
        let mut new = Server::new(Some(LEASES));
        new.policy = Policy::default();
        new.change(restore).unwrap();
        assert_eq!(new.policy.without_tokens(), Policy { revision: 1, ..saved }, "seed {seed}");
    }
}
