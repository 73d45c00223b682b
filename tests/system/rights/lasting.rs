//! Rights never end in silence: not by a restore (J23), and not by a start without certificates (J22).

use rights::Right::Read;
use rights::Scope;

use super::etcd_port::{PASSWORD, token};
use super::shares::{etcd, two_applications};
use super::{ADMIN, Guarded, STORE, hashed, raw, transactional};
use crate::support::process::line_with;
use crate::support::run;

const RIGHTS_ARE_OFF: &str = "warning: rights were on in the backup's cluster, and are OFF here";

#[test]
fn a_restore_brings_the_users_back_or_warns() {
    run(async {
        let old = two_applications(transactional(1)).await;
        old.add_user("keeper", &[], Some(hashed(PASSWORD))).await;
        old.user_with("saver", &[(Read, Scope::All)]).await;
        old.ctl(ADMIN, &["quota", "set", "--prefix", "shop/", "1GiB"]).unwrap();
        old.ctl("blog", &["kv", "put", "blog/draft", "private"]).unwrap();
        let of_keeper = token(&etcd(&old, ADMIN), "keeper", PASSWORD).await;
        let [whole, plain] = ["whole", "plain"].map(|name| old.dir.path().join(name).display().to_string());
        assert!(
            old.ctl(ADMIN, &["backup", "create", &whole])
                .unwrap()
                .contains("rights were on; users: 5, roles: 3, quotas: 1")
        );
        assert!(old.ctl("saver", &["backup", "create", &plain]).unwrap().contains("only in root's backup"));
        let file = std::fs::read_to_string(format!("{whole}/users.jsonl")).unwrap();
        assert!(
            !file.contains(&of_keeper[..40]) && line_with(&old.logs(), &["audit: refused", "/raftyard/auth"]).is_err()
        );

        let mut new = Guarded::start_placed(transactional(1), |mut process, _| {
            process.unset("ETCD__ADDR");
            process
        })
        .await;
        let restore = |new: &Guarded, words: &[&str]| {
            new.ctl(STORE, &[&["restore", "--replace", "--yes"], words].concat()).unwrap()
        };
        for words in [&[&*plain][..], &[&whole, "--no-users"], &[&whole, "--prefix", "blog/"]] {
            assert!(restore(&new, words).contains(RIGHTS_ARE_OFF), "{words:?}");
            assert_eq!(new.admin(STORE).auth().await.unwrap().policy.revision, 0);
        }
        new.ctl(STORE, &["restore", &whole]).unwrap_err();
        assert_eq!(new.admin(STORE).auth().await.unwrap().policy.revision, 0, "a refused restore changes nothing");
        // The restored rights give this certificate no root.
        let said = new.ctl("saver", &["restore", &whole, "--replace", "--yes"]).unwrap();
        assert!(said.contains("users and roles are restored") && said.contains("rights are on"), "{said}");
        assert!(new.ctl("shop", &["kv", "get", "blog/draft"]).unwrap_err().contains("permission denied"));
        assert!(new.ctl("blog", &["kv", "get", "blog/draft"]).unwrap().contains("private"));
        assert_eq!(new.ctl(ADMIN, &["auth", "show", "--script"]), old.ctl(ADMIN, &["auth", "show", "--script"]));

        new.ctl(ADMIN, &["user", "delete", "shop", "--yes"]).unwrap();
        assert!(restore(&new, &[&whole]).contains("the cluster's own ones stay"));
        assert!(!new.admin(STORE).auth().await.unwrap().policy.users.contains_key("shop"));

        let server = &mut new.cluster.stores[0];
        server.stop_in_order().await;
        server.set("ETCD__ADDR", &new.etcd[0]);
        server.start();
        new.cluster.ready().await;
        assert_ne!(token(&etcd(&new, ADMIN), "keeper", PASSWORD).await, of_keeper);

        std::fs::write(format!("{whole}/users.jsonl"), file.replace("keeper", "keepex")).unwrap();
        assert!(old.ctl(ADMIN, &["backup", "verify", &whole]).unwrap_err().contains("users.jsonl"));
    });
}

#[test]
fn a_server_with_rights_on_opens_no_port_without_tls() {
    run(async {
        let mut guarded = Guarded::start(raw(1)).await;
        guarded.enable().await;
        let server = &mut guarded.cluster.stores[0];
        server.stop_in_order().await;
        ["CA_PATH", "CERT_PATH", "KEY_PATH"].iter().for_each(|name| server.unset(&format!("SECURITY__{name}")));
        // An address for documentation: the refusal comes before any port is opened.
        let local = std::mem::replace(&mut server.status_address, "192.0.2.1:20180".to_owned());
        server.start();
        let ended = server.end().await;
        assert!(ended.status.code() == Some(2) && ended.log.contains("RY-SERVER-017"), "{}", ended.log);
        server.status_address = local;
        server.start();
        server.logged(&["rights are on, but this server has no TLS"]).await;
    });
}
