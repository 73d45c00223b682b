//! Users and passwords of an etcd snapshot (M5, M6), and of a standby's primary (M14).

use rights::{Change, Password, Policy, Right, Scope, Secret};
use types::seed::Rng;

use crate::support::{LEASES, Server, add_user, damaged, grant, key};

/// The hash of "sesame", by libxcrypt.
const FOREIGN: &str = "$2a$04$abcdefghijklmnopqrstuuinwY/tkBVrn3xrxQI/TgnMHhkvl85RW";

#[test]
fn a_foreign_hash_fits_its_password_and_keeps_its_text() {
    let password = Password::from_text(FOREIGN.as_bytes()).unwrap();
    assert!(password.fits("sesame") && !password.fits("sesam") && !password.fits(""));
    assert_eq!(password.to_text(), FOREIGN);
    assert_eq!(Password::from_text(FOREIGN.replace("$2a$", "$2y$").as_bytes()), Ok(password));
    assert!(Password::from_text(FOREIGN.replace("$04$", "$15$").as_bytes()).unwrap_err().contains("cost 15"));
    // A record may have been edited. Such a login would never end.
    let record = serde_json::to_string(&password).unwrap().replace(r#""bcrypt_cost":4"#, r#""bcrypt_cost":31"#);
    assert!(!serde_json::from_str::<Password>(&record).unwrap().fits("sesame"));
}

#[test]
fn only_a_password_that_bcrypt_reads_whole_gets_it() {
    let [short, long] = [71, 72].map(|bytes| "p".repeat(bytes));
    for (level, text, is_bcrypt) in [(2, &*short, true), (1, &short, false), (2, &long, false), (2, "a\0a", false)] {
        let password = Password::at_level(level, text, Secret([3; 32]));
        assert_eq!(password.is_bcrypt(), is_bcrypt, "{text:?}");
        assert!(password.fits(text) && !password.fits(&format!("{text}p")), "{text:?}");
        assert_eq!(Password::from_text(password.to_text().as_bytes()), Ok(password));
    }
}

#[test]
fn any_text_is_refused_or_is_a_hash_that_can_be_written_again() {
    let rng = &mut Rng::new(6);
    let texts = [FOREIGN.to_owned(), Password::default().to_text()];
    let mut count = 0;
    for at in 0..20_000 {
        if let Ok(password) = Password::from_text(&damaged(rng, texts[at % 2].as_bytes())) {
            assert_eq!(Password::from_text(password.to_text().as_bytes()), Ok(password));
            count += 1;
        }
    }
    assert!(count > 100, "{count}");
}

#[test]
fn an_import_keeps_present_users_and_gives_no_right_by_a_name() {
    let of_port = |prefix: &str| grant("r", Right::Read, Scope::Etcd(key(prefix), key("")));
    let cluster = |changes: Vec<Change>| {
        let mut server = Server::new(Some(LEASES));
        server.policy = Policy::default();
        changes.into_iter().for_each(|change| server.change(change).unwrap());
        server
    };
    let saved = Box::new(cluster(vec![of_port("a"), add_user("u", &["r"])]).policy.without_tokens());
    let of_main_port = grant("r", Right::Read, Scope::All);
    for (present, roles_of_user) in [
        (vec![], Some(1)),
        (vec![of_port("a")], Some(1)),
        (vec![add_user("u", &[])], Some(0)),
        (vec![of_port("a"), of_main_port.clone(), add_user("u", &["r"])], Some(1)),
        (vec![of_port("a"), of_main_port], None),
        (vec![of_port("b"), add_user("u", &[])], None),
    ] {
        let mut server = cluster(present.clone());
        let outcome = server.change(Change::Import { saved: saved.clone() });
        assert_eq!(outcome.ok().map(|()| server.policy.users["u"].roles.len()), roles_of_user, "{present:?}");
    }
}

#[test]
fn a_copy_replaces_users_and_quotas_and_keeps_the_switch_and_the_logins() {
    let quota = |prefix: &str| Change::SetQuota { prefix: key(prefix), bytes: 1 << 30 };
    let [mut primary, mut standby] = [(); 2].map(|()| Server::new(Some(LEASES)));
    for (server, name) in [(&mut primary, "shop"), (&mut standby, "guest")] {
        server.change(grant(name, Right::Read, Scope::All)).unwrap();
        server.change(add_user(name, &[name])).unwrap();
        server.change(quota(name)).unwrap();
    }
    standby.enable();
    let before = standby.policy.clone();
    let mut copy = |primary: &Server| {
        standby.change(Change::Copy { saved: Box::new(primary.policy.clone().without_tokens()) }).unwrap();
        standby.policy.clone()
    };
    let copied = copy(&primary);
    assert!(copied.users.keys().eq(["admin", "shop"]) && copied.roles == primary.policy.roles);
    assert_eq!((&copied.quotas, copied.enabled), (&primary.policy.quotas, true));
    assert_eq!(copied.users["admin"].token, before.users["admin"].token);

    let password = Some(Password::at_level(1, "new", Secret([7; 32])));
    primary.change(Change::SetPassword { user: "admin".into(), password }).unwrap();
    assert_ne!(copy(&primary).users["admin"].token, before.users["admin"].token);
}
