//! TiKV's own clients, as a user with one prefix. Each looks for errors in other fields of an answer, and none may take
//! a refusal for an empty range (J11, J12).

use std::fmt::Debug;
use std::process::Command;

use rights::{DENIED, Right};
use tikv_client::{CheckLevel, Config, RawClient, TransactionClient, TransactionOptions};

use super::{Guarded, STORE, prefix, raw, transactional};
use crate::support::{ClusterShape, foreign, run};
use crate::{client_go, client_java};

/// The programs in `tests/client_go` and `tests/client_java` know this user, and these keys.
const USER: &str = "shop";
const OWN: [&str; 2] = ["own/a", "own/x"];
const THEIRS: &str = "theirs/a";

/// The prefix has two regions, and shares the second one with the foreign key.
async fn start(shape: ClusterShape) -> Guarded {
    let guarded = Guarded::start(ClusterShape { split_keys: ["own/m", "z"].map(String::from).to_vec(), ..shape }).await;
    for key in OWN.into_iter().chain([THEIRS]) {
        guarded.ctl(STORE, &["kv", "put", key, "first"]).unwrap();
    }
    guarded.user_with(USER, &[(Right::ReadWrite, prefix("own/"))]).await;
    guarded.enable().await;
    guarded
}

fn assert_unharmed(guarded: &Guarded) {
    assert!(guarded.ctl(STORE, &["kv", "get", THEIRS]).unwrap().contains("first"));
    guarded.cluster.assert_no_panic();
}

async fn check(mut program: Command, user: &str, guarded: &mut Guarded) {
    foreign::secure(&mut program, &guarded.files(user));
    foreign::check(program, &mut guarded.cluster).await;
    assert_unharmed(guarded);
}

#[track_caller]
fn assert_refused<T: Debug>(outcome: tikv_client::Result<T>) {
    let error = format!("{:?}", outcome.unwrap_err());
    assert!(error.contains(DENIED) && error.contains(USER), "{error}");
}

fn config(guarded: &Guarded) -> Config {
    let files = guarded.files(USER);
    Config::default().with_security(files.ca, files.cert, files.key)
}

#[test]
fn client_rust_gets_refusals_of_raw_requests() {
    run(async {
        let guarded = start(raw(1)).await;
        let client = RawClient::new_with_config(guarded.cluster.endpoints(), config(&guarded)).await.unwrap();
        let theirs = || THEIRS.to_owned();
        assert_refused(client.get(theirs()).await);
        assert_refused(client.batch_get([OWN[1].to_owned(), theirs()]).await);
        assert_refused(client.scan("own/".to_owned().."u".to_owned(), 10).await);
        assert_refused(client.batch_scan([theirs().."u".to_owned()], 10).await);
        assert_refused(client.put(theirs(), "changed").await);
        assert_refused(client.delete(theirs()).await);
        assert_refused(client.delete_range(theirs().."u".to_owned()).await);
        client.put("own/b".to_owned(), "new").await.unwrap();
        assert_eq!(client.scan("own/".to_owned().."own0".to_owned(), 10).await.unwrap().len(), 3);
        assert_unharmed(&guarded);
    });
}

#[test]
fn client_rust_gets_refusals_in_transactions() {
    run(async {
        let guarded = start(transactional(1)).await;
        let client = TransactionClient::new_with_config(guarded.cluster.endpoints(), config(&guarded)).await.unwrap();
        let begin = |options: TransactionOptions| client.begin_with_options(options.drop_check(CheckLevel::None));
        let optimistic = TransactionOptions::new_optimistic;
        let theirs = || THEIRS.to_owned();
        for options in [optimistic(), optimistic().use_async_commit(), optimistic().try_one_pc()] {
            let mut txn = begin(options).await.unwrap();
            txn.put("own/y".to_owned(), "half").await.unwrap();
            txn.put(theirs(), "changed").await.unwrap();
            assert_refused(txn.commit().await);
        }
        assert_refused(begin(TransactionOptions::new_pessimistic()).await.unwrap().get_for_update(theirs()).await);

        let mut txn = begin(optimistic()).await.unwrap();
        assert_refused(txn.get(theirs()).await);
        assert_refused(txn.batch_get([OWN[1].to_owned(), theirs()]).await.map(Iterator::count));
        assert_refused(txn.scan("own/".to_owned().."u".to_owned(), 10).await.map(Iterator::count));
        assert_eq!(txn.scan("own/".to_owned().."own0".to_owned(), 10).await.unwrap().count(), 2);
        txn.put("own/b".to_owned(), "new").await.unwrap();
        txn.commit().await.unwrap();
        assert_unharmed(&guarded);
    });
}

#[test]
#[ignore = "make clients runs it"]
fn client_go_gets_refusals_and_commits_without_its_split() {
    let Some(program) = client_go::program::Program::build() else { return };
    run(async {
        let mut guarded = start(raw(1)).await;
        check(program.command(&guarded.cluster.endpoints(), "raw-rights"), USER, &mut guarded).await;
        let mut guarded = start(transactional(1)).await;
        check(program.command(&guarded.cluster.endpoints(), "rights"), USER, &mut guarded).await;
        guarded.audited(&["refused", USER, "SplitRegion"]).await;
    });
}

#[test]
#[ignore = "make clients runs it"]
fn client_java_gets_refusals_and_scans_when_it_is_confined() {
    let Some(program) = client_java::program::Program::build() else { return };
    for (shape, modes) in [(raw(1), ["raw-rights", "raw-confined"]), (transactional(1), ["rights", "confined"])] {
        run(async {
            let mut guarded = start(shape).await;
            guarded.ctl(STORE, &["user", "add", "confined", "--role", USER, "--confine", "own/"]).unwrap();
            for (user, mode) in [USER, "confined"].into_iter().zip(modes) {
                check(program.command(&guarded.cluster.endpoints(), mode), user, &mut guarded).await;
            }
        });
    }
}
