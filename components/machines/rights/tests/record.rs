//! The bytes of a policy. Each later version must read them.

use rights::{Change, Keys, Need, Policy, Port, Right, Rules, Scope, Secret};
use types::seed::Rng;

use crate::support::{LEASES, caller, damaged, grant, key, stored_key};

/// The hash is that of "sesame", by Python's `hashlib.pbkdf2_hmac`.
const RECORD: &str = concat!(
    r#"{"revision":7,"enabled":true,"users":{"admin":{"roles":["root"]},"u":{"roles":["r"],"password":{"#,
    r#""salt":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc","hash":"7LijTOP-cJyRxprMkW6Cs_D4axtoVzsR8zwsu57pz8g"},"#,
    r#""token":"CQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQk","confine":"YS8="}},"roles":{"r":["#,
    r#"{"scope":"all","right":"read"},{"scope":{"range":["YS8=","YTA="]},"right":"write"},"#,
    r#"{"scope":{"etcd":["/w==","AA=="]},"right":"readwrite"},{"scope":{"leases":"s"},"right":"readwrite"}]},"#,
    r#""spaces":["s"],"lease_prefix":"raftyard/leases/"}"#,
);

#[test]
fn a_policy_its_passwords_and_its_tokens_keep_their_bytes() {
    let policy = Policy::decode(RECORD.as_bytes()).unwrap();
    assert_eq!(policy.encode(), RECORD);
    let scopes = Vec::from_iter(policy.roles["r"].iter().map(|grant| grant.scope.clone()));
    let range = Scope::Range(key("a/"), key("a0"));
    assert_eq!(scopes, [Scope::All, range, Scope::Etcd(key(b"\xff"), key("\0")), Scope::Leases("s".into())]);
    assert_eq!(policy.token_of("u").unwrap(), "CQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQl1");
    let password = policy.users["u"].password.unwrap();
    assert!(password.fits("sesame") && !password.fits("Sesame"));
}

#[test]
fn no_text_for_people_has_a_secret() {
    let policy = Policy::decode(RECORD.as_bytes()).unwrap();
    let change = Change::SetPassword { user: "u".into(), password: policy.users["u"].password };
    let public = policy.clone().without_secrets();
    assert!(public.users["u"].password.is_some() && public.token_of("u").is_none());
    let texts = format!("{policy:?} {change:?} {change} {:?}", public.encode());
    for secret in ["BwcH", "7, 7", "CQkJ", "9, 9", "7LijTOP-"] {
        assert!(!texts.contains(secret), "{secret} is in {texts}");
    }
}

#[test]
fn damaged_bytes_are_an_error_or_a_policy_that_works() {
    assert!(
        Policy::decode(b"").is_err() && Policy::decode(b"{}").is_err(),
        "a lost record never means that rights are off"
    );
    assert!(Policy::decode(&[b'['; 10_000]).is_err());
    let rng = &mut Rng::new(1);
    let mut decoded = 0;
    for _ in 0..20_000 {
        let Ok(policy) = Policy::decode(&damaged(rng, RECORD.as_bytes())) else { continue };
        decoded += 1;
        let _either = policy.changed(grant("r", Right::Read, Scope::All), Some(LEASES), &mut Secret::default);
        let rights = Rules::new(policy).rights_of(&caller(Port::Main, "u"));
        let (start, end) = (stored_key(rng), stored_key(rng));
        for need in [Need::Read(Keys::Range(&start, &end)), Need::Write(Keys::One(&start)), Need::Monitor] {
            assert_eq!(rights.authorize(need).is_ok(), rights.allows(need));
        }
    }
    assert!(decoded > 1000, "{decoded}");
}
