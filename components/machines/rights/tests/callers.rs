//! Who a caller is: certificates, tokens and passwords (J1, J2, J16, J17).

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use rights::{
    Caller, Certificate, Change, HOLD, Identity, Keys, MONITOR, Need, Password, Port, Refusal, Rules, Secret,
};
use types::range::copied;
use types::seed::Rng;

use crate::support::{LEASES, Server, add_user, caller, certificate, damaged};

const ALL: &str = "user writer read write monitor hold root";

/// The needs that a caller meets.
fn met(rules: &Rules, caller: &Caller) -> String {
    let rights = rules.rights_of(caller);
    let key = Keys::One(b"key");
    let needs = [Need::User, Need::Writer, Need::Read(key), Need::Write(key), Need::Monitor, Need::Hold, Need::Root];
    let met = ALL.split(' ').zip(needs).filter(|(_, need)| rights.authorize(*need).is_ok());
    let met = Vec::from_iter(met.map(|(name, _)| name)).join(" ");
    assert!(rights.allows(Need::Nothing));
    assert_eq!(
        rights.authorize(Need::MonitorKeys),
        rights.authorize(Need::Monitor).and(rights.authorize(Need::Read(Keys::ALL)))
    );
    assert_eq!(rights.is_root(), met == ALL);
    met
}

#[test]
fn each_kind_of_caller_meets_its_needs_with_rights_off_and_on() {
    let mut server = Server::new(Some(LEASES));
    for change in [add_user("u", &[]), add_user("m", &[MONITOR]), add_user("h", &[HOLD])] {
        server.change(change).unwrap();
    }
    let off = Rules::new(server.policy.clone());
    server.enable();
    let on = Rules::new(server.policy);
    let named = |name: &str| Identity::Certificate(certificate(name));
    let marked = |name: &str| Identity::Certificate(Certificate { is_read_only: true, ..certificate(name) });
    let store = Identity::Certificate(Certificate { is_store: true, ..certificate("raftyard") });
    let reading = "user read monitor";
    for (port, identity, login, when_off, when_on) in [
        (Port::Main, Identity::Plain, None, ALL, ALL),
        (Port::Status, Identity::Plain, None, ALL, ALL),
        (Port::Etcd, Identity::Plain, None, ALL, ""),
        (Port::Status, Identity::Anonymous, None, "", ""),
        (Port::Main, store.clone(), None, ALL, ALL),
        (Port::Main, named("raftyard"), None, ALL, ""),
        (Port::Main, named(""), None, ALL, ""),
        (Port::Main, named("Admin"), None, ALL, ""),
        (Port::Main, named("admin"), None, ALL, ALL),
        (Port::Main, named("u"), None, ALL, "user writer"),
        (Port::Main, named("m"), None, ALL, "user writer monitor"),
        (Port::Main, named("h"), None, ALL, "user writer hold"),
        (Port::Main, marked("admin"), None, reading, reading),
        (Port::Main, marked("h"), None, reading, "user"),
        (Port::Main, marked("raftyard-read-only:admin"), None, reading, ""),
        (Port::Etcd, Identity::Anonymous, Some("admin"), "", ALL),
        (Port::Etcd, Identity::Plain, Some("u"), ALL, "user writer"),
        (Port::Etcd, marked("u"), Some("admin"), reading, reading),
        (Port::Etcd, store.clone(), Some("u"), ALL, "user writer"),
        (Port::Etcd, store, Some("unknown"), ALL, ""),
    ] {
        let what = format!("{identity:?} with the login {login:?} at {port:?}");
        for (rules, expected) in [(&off, when_off), (&on, when_on)] {
            let token = login.map(|user| copied(rules.policy().token_of(user).unwrap_or_default()));
            let caller = Caller { port, identity: identity.clone(), token, address: None };
            assert_eq!(met(rules, &caller), expected, "{what}");
        }
    }
}

/// Shows a token beside root's certificate, to which it must never fall back.
fn show(server: &Server, token: impl AsRef<[u8]>) -> Result<(), Refusal> {
    let caller = Caller { token: Some(copied(token)), ..caller(Port::Etcd, "admin") };
    Rules::new(server.policy.clone()).rights_of(&caller).authorize(Need::User)
}

#[test]
fn a_token_ends_with_a_new_password_a_new_user_or_a_new_enabling() {
    let password = |password| Change::SetPassword { user: "u".into(), password };
    for (changes, lasts) in [
        (vec![add_user("v", &[]), Change::GrantRole { user: "u".into(), role: HOLD.into() }], true),
        (vec![Change::Enable { force: true }], true),
        (vec![password(Some(Password::default()))], false),
        (vec![password(None)], false),
        (vec![Change::DeleteUser { user: "u".into() }, add_user("u", &[])], false),
        (vec![Change::Disable, Change::Enable { force: false }], false),
    ] {
        let mut server = Server::new(Some(LEASES));
        server.change(add_user("u", &[])).unwrap();
        server.enable();
        let token = server.policy.token_of("u").unwrap();
        changes.iter().for_each(|change| server.change(change.clone()).unwrap());
        assert_eq!(show(&server, token).is_ok(), lasts, "{changes:?}");
    }
}

#[test]
fn no_other_bytes_are_a_token() {
    let mut server = Server::new(Some(LEASES));
    server.change(add_user("u", &[])).unwrap();
    server.change(Change::AddUser { user: "v".into(), password: None, roles: Vec::new(), confine: None }).unwrap();
    server.enable();
    assert_eq!(server.policy.token_of("v"), None);
    let secret = server.policy.users["u"].token.unwrap();
    let made = |secret: Secret, name: &str| BASE64_URL_SAFE_NO_PAD.encode([&secret.0[..], name.as_bytes()].concat());
    let token = made(secret, "u");
    assert_eq!(show(&server, &token), Ok(()));
    for other in [made(secret, "admin"), made(secret, ""), made(Secret::default(), "v"), "A".repeat(1 << 20)] {
        assert_eq!(show(&server, other), Err(Refusal::BadToken));
    }
    let rng = &mut Rng::new(1);
    for _ in 0..10_000 {
        let other = damaged(rng, token.as_bytes());
        assert!(other == token.as_bytes() || show(&server, &other) == Err(Refusal::BadToken), "{other:?}");
    }
}
