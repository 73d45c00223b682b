//! How the policy reaches all stores and stays there (J2, J5, J6, J8).

use std::fs;

use bytes::Bytes;
use client::admin::AdminClient;
use client::{ClientConfig, PdClient, PdConfig, RawClient};
use proto::cluster::PolicyCopy;
use proto::cluster::policies_client::PoliciesClient;
use proto::pdpb::GetMembersRequest;
use proto::pdpb::pd_client::PdClient as PdStub;
use rights::{Change, ChangeError, DENIED, MONITOR, Policy, ROOT, Right};
use tonic::Code;

use super::outsiders::page;
use super::{ADMIN, Guarded, STORE, hashed, prefix, raw};
use crate::support::wait::{TIMEOUT, until};
use crate::support::{Cluster, ClusterShape, run};

/// Whether a store lets a certificate see its status. The store decides that alone. Waits for its first answer.
async fn admits(guarded: &Guarded, store: usize, name: &str) -> bool {
    let status = page(guarded, store, name, "/status").await;
    assert!([200, 403].contains(&status), "{status}");
    status == 200
}

async fn until_refused(guarded: &Guarded, store: usize, name: &str) {
    until("the store has the revocation", async || {
        if admits(guarded, store, name).await { Err(format!("it admits {name}")) } else { Ok(()) }
    })
    .await;
}

fn delete(user: &str) -> Change {
    Change::DeleteUser { user: user.to_owned() }
}

/// Offers a store a policy with rights off, whose revision is higher than any other.
async fn offer(guarded: &Guarded, name: &str, cluster_id: u64, store_id: u64) -> Result<PolicyCopy, Code> {
    let policy = Some(Policy { revision: 1000, ..Policy::default() }.encode());
    let copy = PolicyCopy { cluster_id, store_id, system_version: 1, revision: 1000, policy, ..PolicyCopy::default() };
    let answer = PoliciesClient::new(guarded.channel(name, guarded.address(0))).compare(copy).await;
    answer.map(tonic::Response::into_inner).map_err(|status| status.code())
}

async fn failed_check(guarded: &mut Guarded, store: usize) -> String {
    let process = &mut guarded.cluster.stores[store];
    process.start_once_with(&["--config-check"]);
    let ended = process.end().await;
    assert!(!ended.status.success(), "{}", ended.log);
    ended.log
}

#[test]
fn rights_are_enabled_with_care_and_hold_at_new_and_restarted_stores() {
    run(async {
        let mut guarded = Guarded::start(raw(1)).await;
        let cluster_id = guarded.cluster.pd().await.cluster_id().0;
        let enable = Change::Enable { force: false };
        guarded.add_user("eye", &[MONITOR], None).await;
        assert_eq!(guarded.try_change(&enable).await, Err(ChangeError::NoRoot));
        let password = Some(hashed("secret"));
        guarded.add_user(ADMIN, &[ROOT], password).await;
        let shown = guarded.admin(STORE).auth().await.unwrap().policy;
        assert!(shown.users[ADMIN].token.is_none() && shown.users[ADMIN].password != password);
        assert_eq!(offer(&guarded, ADMIN, cluster_id, 1).await, Err(Code::FailedPrecondition));

        let mut connected = PdStub::new(guarded.channel("stranger", guarded.address(0)));
        connected.get_members(GetMembersRequest::default()).await.unwrap();
        let said = guarded.try_change(&enable).await.unwrap_err().to_string();
        assert!(said.contains("\"stranger\"") && said.contains("--force"), "{said}");
        guarded.admin(ADMIN).change_auth(&Change::Enable { force: true }).await.unwrap().unwrap();
        guarded.audited(&["rights changed", ADMIN, "turn rights on by force"]).await;
        assert_eq!(offer(&guarded, ADMIN, cluster_id, 1).await, Err(Code::PermissionDenied));
        assert_eq!(offer(&guarded, STORE, cluster_id ^ 1, 1).await, Err(Code::Unavailable));
        let said = guarded.ctl("stranger", &["health"]).unwrap_err();
        assert!(said.contains(DENIED) && !said.contains("does not answer"), "{said}");

        // A renewal with another name.
        let own = guarded.files(STORE);
        let renamed = guarded.authority.issue(guarded.dir.path(), "renamed", |_| {});
        let before = [&own.cert, &own.key].map(|path| (path, fs::read(path).unwrap()));
        fs::copy(&renamed.cert, &own.cert).unwrap();
        fs::copy(&renamed.key, &own.key).unwrap();
        until("health warns", async || {
            let said = guarded.ctl("eye", &["health"]).unwrap_or_else(|said| said);
            assert!(!said.contains(DENIED), "{said}");
            if said.contains("keeps its old certificate") && said.contains("\"renamed\"") { Ok(()) } else { Err(said) }
        })
        .await;
        guarded.cluster.stores[0].kill();
        assert!(failed_check(&mut guarded, 0).await.contains("security.cert-server-cn"));
        before.into_iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());

        guarded.cluster.stores[0].start();
        assert!(!admits(&guarded, 0, "stranger").await, "the first answer after a restart");
        guarded.cluster.ready().await;

        let joined = guarded.cluster.add_store().await;
        assert!(admits(&guarded, joined, "eye").await && !admits(&guarded, joined, "stranger").await);
        guarded.cluster.stores[joined].logged(&["store serves"]).await;
        let log = guarded.cluster.stores[joined].whole_log();
        let before_serving = log.split("store serves").next().unwrap();
        assert!(before_serving.contains("the store has a new policy"), "{log}");
        guarded.change(delete("eye")).await;
        assert!(!admits(&guarded, joined, "eye").await);

        guarded.cluster.stores[joined].kill();
        let [first, second] = [0, joined].map(|store| guarded.cluster.stores[store].data_dir.join("POLICY"));
        assert_eq!(fs::read(first).unwrap(), fs::read(&second).unwrap(), "a confirmed copy is on disk");
        fs::write(second, "damaged").unwrap();
        assert!(failed_check(&mut guarded, joined).await.contains("copy this file from another store"));
    });
}

#[test]
fn a_joining_store_gets_the_record_from_a_leader_that_cannot_replace_its_old_copy() {
    run(async {
        let mut guarded = Guarded::start(raw(1)).await;
        let cluster_id = guarded.cluster.pd().await.cluster_id().0;
        guarded.add_user("eye", &[MONITOR], None).await;
        let file = guarded.cluster.stores[0].data_dir.join("POLICY");
        let old = fs::read(&file).unwrap();
        guarded.enable().await;
        guarded.cluster.stores[0].kill();
        fs::write(&file, &old).unwrap();
        // Each write of the copy fails, as on a full disk.
        fs::create_dir(file.with_extension("tmp")).unwrap();
        guarded.cluster.stores[0].start();

        let first = until("the leader answers a store that joins", async || {
            let mut leader = PoliciesClient::new(guarded.channel(STORE, guarded.address(0)));
            leader.compare(PolicyCopy { cluster_id, ..PolicyCopy::default() }).await.map_err(|error| error.to_string())
        })
        .await;
        assert!(Policy::decode(&first.into_inner().policy.unwrap()).unwrap().enabled);
        let joined = guarded.cluster.add_store().await;
        assert!(admits(&guarded, joined, "eye").await && !admits(&guarded, joined, "stranger").await);
        assert_eq!(fs::read(&file).unwrap(), old);
    });
}

#[test]
fn a_single_coordinator_refuses_users() {
    run(async {
        let cluster = Cluster::start(raw(1)).await;
        for address in [&cluster.coordinator.address, &cluster.stores[0].address] {
            let answer = AdminClient::new(vec![address.clone()], TIMEOUT).change_auth(&delete("one")).await;
            let said = answer.unwrap().unwrap_err().to_string();
            assert!(said.contains("move-in"), "{said}");
        }
    });
}

#[test]
#[ignore = "waits 3 s for a late store, three times"]
fn a_revocation_reaches_a_restarted_store_and_passes_a_cut_link() {
    run(async {
        let mut guarded = Guarded::start(raw(3).setting("SECURITY__CERT_SERVER_CN", "raftyard,left,right")).await;
        guarded.add_user("one", &[MONITOR], None).await;
        guarded.add_user("two", &[MONITOR], None).await;
        guarded.enable().await;
        guarded.cluster.healthy().await;
        guarded.cluster.lead_coordinator(0).await;
        let late = guarded.cluster.store_id(2).await;
        guarded.cluster.stores[2].kill();
        assert_eq!(guarded.try_change(&delete("one")).await.unwrap().late_stores, [late]);
        let said = guarded.try_change(&Change::Enable { force: true }).await.unwrap_err().to_string();
        assert!(said.contains(&format!("store {late}")), "{said}");
        guarded.cluster.restart(2).await;
        assert!(!admits(&guarded, 2, "one").await, "it serves only after it has asked the others");

        // Two stores refuse each other's certificates, which cuts only their link.
        for (store, name) in [(2, "right"), (0, "left")] {
            let files = guarded.authority.issue(guarded.dir.path(), name, |_| {});
            let process = &mut guarded.cluster.stores[store];
            process.stop_in_order().await;
            process.set("SECURITY__CERT_PATH", files.cert.to_str().unwrap());
            process.set("SECURITY__KEY_PATH", files.key.to_str().unwrap());
            process.set("SECURITY__CERT_ALLOWED_CN", &format!("{STORE},two,{name}"));
            process.start();
            assert!(admits(&guarded, store, "two").await);
        }
        // Each store may lead after the stops. A transfer across the cut goes by the store that reaches both.
        let middle = [guarded.cluster.stores[1].address.clone()];
        for store in [1, 2, 1, 0] {
            guarded.cluster.lead_coordinator_by(&middle, store).await;
        }
        assert_eq!(guarded.try_change(&delete("two")).await.unwrap().late_stores, [late]);
        until_refused(&guarded, 2, "two").await;
    });
}

#[test]
#[ignore = "a recovery waits 10 s for the failed stores"]
fn rights_hold_without_a_coordinator_and_through_a_recovery() {
    run(async {
        let mut guarded = Guarded::start(ClusterShape { spare_stores: 2, ..raw(1) }).await;
        guarded.cluster.ctl(&["config", "set", "coordinator-replicas", "3"]).unwrap();
        guarded.cluster.accept_one_replica();
        guarded.user_with("shop", &[(Right::ReadWrite, prefix("shop/"))]).await;
        guarded.add_user("eye", &[MONITOR], None).await;
        guarded.enable().await;
        guarded.cluster.healthy().await;
        let holder = guarded.cluster.route(b"shop/a").await.1;
        guarded.cluster.stores.swap(0, holder);
        let config = PdConfig { security: guarded.security("shop"), ..PdConfig::new(guarded.cluster.endpoints()) };
        let pd = PdClient::connect(config, observe::discard_logger()).await.unwrap();
        let cluster_id = pd.cluster_id().0;
        let shop = RawClient::new(pd, ClientConfig::default());
        shop.put("shop/a", Bytes::from("before")).await.unwrap();
        let policy = guarded.admin(ADMIN).auth().await.unwrap().policy;

        let lost = [guarded.cluster.store_id(1).await, guarded.cluster.store_id(2).await];
        guarded.cluster.stores[1..].iter_mut().for_each(|store| store.kill());
        until("the coordinator is gone", async || match guarded.admin(ADMIN).auth().await {
            Ok(_) => Err("it answers".to_owned()),
            Err(_) => Ok(()),
        })
        .await;
        shop.put("shop/a", Bytes::from("meanwhile")).await.unwrap();
        let said = shop.put("bank/a", Bytes::from("meanwhile")).await.unwrap_err().to_string();
        assert!(said.contains(DENIED), "{said}");

        let failed = format!("{},{}", lost[0], lost[1]);
        let recover = ["recover", "--failed", &failed, "--accept", "newest"];
        guarded.ctl("eye", &recover).unwrap_err();
        guarded.ctl(ADMIN, &recover).unwrap();
        let answer = offer(&guarded, STORE, cluster_id, lost[0]).await.unwrap();
        assert_eq!(answer.revision, policy.revision, "a banned store is not heard");
        assert_eq!(guarded.admin(ADMIN).auth().await.unwrap().policy, policy);
        guarded.change(delete("eye")).await;
        let answer = offer(&guarded, STORE, cluster_id, 99).await.unwrap();
        assert_eq!(answer.revision, policy.revision + 1, "no revision of the lost coordinator is newer");
        assert!(!admits(&guarded, 0, "eye").await);
    });
}

#[test]
#[ignore = "a recovery waits 10 s for the failed store"]
fn rights_outlive_the_last_replica_of_their_record() {
    run(async {
        let mut guarded = Guarded::start(raw(1)).await;
        guarded.cluster.ctl(&["config", "set", "coordinator-replicas", "1"]).unwrap();
        guarded.cluster.accept_one_replica();
        guarded.add_user("eye", &[MONITOR], None).await;
        guarded.enable().await;
        let survivor = guarded.cluster.add_store().await;
        guarded.cluster.healthy().await;
        let policy = guarded.admin(ADMIN).auth().await.unwrap().policy;
        let lost = guarded.cluster.store_id(0).await.to_string();
        // Clients know only the first place.
        guarded.cluster.stores.swap(0, survivor);
        until("the survivor has a membership list", async || guarded.ctl(ADMIN, &["auth", "show"])).await;
        guarded.cluster.stores[1].kill();

        let said = guarded.ctl(ADMIN, &["recover", "--failed", &lost, "--accept", "all"]).unwrap();
        assert!(said.contains("ALL settings and rules"), "{said}");
        assert_eq!(guarded.admin(ADMIN).auth().await.unwrap().policy, policy);
        assert!(admits(&guarded, 0, "eye").await && !admits(&guarded, 0, "stranger").await);
        guarded.change(delete("eye")).await;
        assert!(!admits(&guarded, 0, "eye").await);
    });
}

#[test]
fn the_coordinator_goes_on_from_a_copy_that_is_newer_than_its_record() {
    run(async {
        let guarded = Guarded::start(ClusterShape { spare_stores: 1, ..raw(1) }).await;
        let cluster_id = guarded.cluster.pd().await.cluster_id().0;
        offer(&guarded, STORE, cluster_id, 2).await.unwrap();
        guarded.add_user("one", &[], None).await;
        assert_eq!(guarded.admin(STORE).auth().await.unwrap().policy.revision, 1001);
    });
}
