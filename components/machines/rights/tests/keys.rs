//! The authorizer against the model (J11, J14).

use std::collections::BTreeMap;

use rights::{DENIED, Keys, Need, Port, Right, Rights, Rules, Scope};
use types::KeyRange;
use types::seed::Rng;

use crate::model::Model;
use crate::support::{LEASES, Server, add_user, caller, grant, pick, right, scope, stored_key, word};

/// The rules and the model of the user "u".
fn random_user(rng: &mut Rng) -> (Rules, Model) {
    let mut server = Server::new((!rng.one_in(4)).then_some(LEASES));
    let mut grants = BTreeMap::new();
    for _ in 0..rng.below(24) {
        let role = pick(rng, &["one", "two", "foreign"]);
        let (right, scope) = (right(rng), scope(rng));
        let outcome = server.change(grant(role, right, scope.clone()));
        if outcome.is_ok() && role != "foreign" {
            grants.insert((role, scope), right);
        }
    }
    server.change(add_user("u", &Vec::from_iter(grants.keys().map(|(role, _)| *role)))).unwrap();
    // A new prefix of leases may lie in a range that is granted already.
    server.lease_prefix = server.lease_prefix.map(|old| pick(rng, &[old, "m/"]));
    server.enable();
    let grants = grants.into_iter().map(|((_, scope), right)| (right, scope)).collect();
    (Rules::new(server.policy), Model { grants, lease_prefix: server.lease_prefix })
}

/// A record of a lease, which may name another record.
fn record(rng: &mut Rng) -> Vec<u8> {
    let space = pick(rng, &[LEASES, "m/", "raftyard/spaces/s/", "raftyard/spaces/s/", "raftyard/spaces/st/"]);
    let kind = pick(rng, &["o/", "o/", "k/12345678", "k/////////", "k/123", "q/", "r/", "l/"]);
    let named = if rng.one_in(3) { record(rng) } else { stored_key(rng) };
    [space.as_bytes(), kind.as_bytes(), &named].concat()
}

#[test]
fn the_authorizer_agrees_with_the_model_on_random_keys_ranges_and_records() {
    let mut counts = BTreeMap::<&str, [u32; 2]>::new();
    for seed in 0..1000 {
        let rng = &mut Rng::new(seed);
        let (rules, model) = random_user(rng);
        let [main, etcd] = [Port::Main, Port::Etcd].map(|port| rules.rights_of(&caller(port, "u")));
        let mut check = |kind: &'static str, rights: &Rights, need: Need<'_>, expected: Option<bool>| {
            let verdict = rights.authorize(need);
            let Some(expected) = expected else { return };
            assert_eq!(verdict.is_ok(), expected, "seed {seed}, {kind}: {need:?} under {model:?}");
            counts.entry(kind).or_default()[usize::from(expected)] += 1;
        };
        for _ in 0..40 {
            let key = stored_key(rng);
            check("get", &main, Need::Read(Keys::One(&key)), Some(model.gets(&key)));
            check("put", &main, Need::Write(Keys::One(&key)), Some(model.writes(&key)));
            check("etcd's put", &etcd, Need::Write(Keys::One(&key)), Some(model.writes_at_etcd(&key)));

            let record = record(rng);
            check("get of a record", &main, Need::Read(Keys::One(&record)), Some(model.gets(&record)));
            check("put of a record", &main, Need::Write(Keys::One(&record)), Some(model.writes(&record)));

            let start = if rng.one_in(4) { record } else { key };
            let stem = &start[..start.len().saturating_sub(1)];
            let end = if rng.one_in(2) { stored_key(rng) } else { [stem, &word(rng)].concat() };
            let keys = Keys::Range(&start, &end);
            check("scan", &main, Need::Read(keys), model.all(&start, &end, Model::reads));
            check("etcd's range", &etcd, Need::Read(keys), model.all(&start, &end, Model::reads));
            check("range delete", &main, Need::Write(keys), model.all(&start, &end, Model::clears));
            check("etcd's delete", &etcd, Need::Write(keys), model.all(&start, &end, Model::writes_at_etcd));
        }
    }
    assert!(counts.values().flatten().all(|count| *count >= 100), "an outcome is rare: {counts:?}");
}

fn rights_on(scopes: &[Scope]) -> Rights {
    let mut server = Server::new(Some(LEASES));
    for scope in scopes {
        server.change(grant("r", Right::ReadWrite, scope.clone())).unwrap();
    }
    server.change(add_user("u", &["r"])).unwrap();
    server.enable();
    Rules::new(server.policy).rights_of(&caller(Port::Main, "u"))
}

#[test]
fn no_record_makes_a_reaper_write_another_record() {
    let rights = rights_on(&[Scope::All, Scope::Leases("default".into()), Scope::Leases("s".into())]);
    for (leased, is_allowed) in [
        ("key", true),
        ("raftyard/leases/q/lock", true),
        ("raftyard/leases/o/key", false),
        ("raftyard/leases/k/12345678key", false),
        ("raftyard/leases/r/12345678", false),
        ("raftyard/spaces/s/q/lock", false),
        ("raftyard/spaces/s", false),
        ("etcd/k/key", false),
    ] {
        for kind in ["o/", "k/12345678"] {
            let record = format!("{LEASES}{kind}{leased}");
            assert_eq!(rights.allows(Need::Write(Keys::One(record.as_bytes()))), is_allowed, "{record}");
        }
    }
}

#[test]
fn a_range_without_keys_passes_only_at_a_grant() {
    let rights = rights_on(&[KeyRange::new("b", "c").into()]);
    for (bound, is_allowed) in [("a", false), ("b", true), ("c", true), ("d", false)] {
        assert_eq!(rights.allows(Need::Read(Keys::Range(bound.as_bytes(), bound.as_bytes()))), is_allowed, "{bound}");
    }
    assert!(!rights.allows(Need::Read(Keys::Range(b"d", b"b"))));
}

#[test]
fn a_refusal_names_the_user_the_right_and_the_keys_and_is_short() {
    let rights = rights_on(&[KeyRange::prefix("b/").into()]);
    for (need, words) in [
        (Need::Read(Keys::Range(b"a/", b"a0")), "may not read the prefix 'a/'"),
        (Need::Read(Keys::Range(b"b/", b"")), "may not read all keys from 'b/'"),
        (Need::Write(Keys::One(b"a")), "may not write the key 'a'"),
        (Need::Write(Keys::One(b"raftyard/spaces/s/o/b/")), "in the space of leases 's'"),
        (Need::Write(Keys::One(&[b'x'; 4096])), "…"),
        (Need::Read(Keys::ALL), "--all"),
        (Need::Root, "with a server's certificate is always root"),
    ] {
        let text = rights.authorize(need).unwrap_err().to_string();
        assert!(text.starts_with(&format!("{DENIED}the user \"u\" ")), "{text}");
        assert!(text.contains(words) && text.len() < 500, "{text}");
    }
}
