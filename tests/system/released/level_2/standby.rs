//! A standby that is behind its primary.

use serde_json::{Value, json};

use super::{Archive, check_keys, check_lease, check_policy, policy, port, read_json};
use crate::rights::{ADMIN, STORE};
use crate::support::run;
use crate::support::wait::until;

#[test]
fn a_standby_catches_up_and_takes_over() {
    run(async {
        let archive = Archive::unpack("standby");
        let (east, west) = tokio::join!(archive.start(&["east"]), archive.start(&["west"]));
        let written_policy = archive.text("east-policy.json");
        let at_the_end = [("shop/1", "coffee"), ("shop/3", "copied"), ("shop/4", "backlog")];
        check_keys(&east, "shop/", &at_the_end).await;
        check_policy(&east, &written_policy).await;
        assert_eq!(port(&east, ADMIN).pairs("/").await, archive.pairs("east-pairs.json"));

        check_keys(&west, "shop/", &[("shop/1", "tea"), ("shop/2", "gone"), ("shop/3", "copied")]).await;
        assert_eq!(policy(&west).await["quotas"].as_array().unwrap().len(), 1);
        let status = read_json(&west, &["standby"]).await;
        let shown = [&status["role"], &status["primary"], &status["is_consistent"]];
        assert_eq!(shown, [&json!("standby"), &json!("127.0.0.1:27161"), &json!(true)], "{status}");
        assert!(west.ctl(ADMIN, &["kv", "put", "shop/1", "milk"]).unwrap_err().contains("RY-TXN-024"));

        // Each cluster of the tests has its own authority.
        let files = east.files(STORE);
        let [ca, cert, key] = [&files.ca, &files.cert, &files.key].map(|path| path.to_str().unwrap());
        let source = ["standby", "--source-ca-path", ca, "--source-cert-path", cert, "--source-key-path", key];
        let standby = |words: &[&'static str]| [&source, words].concat();
        // Without `--replace` this only gives the primary's new address, and keeps the checkpoint.
        west.ctl(STORE, &[&source[..], &["create", east.address(0)]].concat()).unwrap();
        assert_eq!(read_json(&west, &["standby"]).await["checkpoint"], status["checkpoint"]);

        let replicator = west.cluster.start_ctl(&west.cluster.endpoints(), &standby(&["replicate"]));
        until("the backlog has come", async || west.ctl(STORE, &["kv", "get", "shop/4"])).await;
        until("the policy has come", async || {
            let copied = policy(&west).await;
            if copied == written_policy.parse::<Value>().unwrap() { Ok(()) } else { Err(copied.to_string()) }
        })
        .await;
        replicator.terminate();
        let (_, said) = replicator.end();
        assert!(said.contains("the replicator follows") && !said.contains("full sync"), "{said}");

        west.ctl(STORE, &standby(&["switchover"])).unwrap();
        check_keys(&west, "shop/", &at_the_end).await;
        assert_eq!(port(&west, ADMIN).pairs("/").await, archive.pairs("east-pairs.json"));
        check_lease(&west, 3, &["/service/east", "/service/west-3"]).await;
        assert!(east.ctl(ADMIN, &["kv", "put", "shop/1", "milk"]).unwrap_err().contains("RY-TXN-024"));
        east.cluster.assert_no_panic();
        west.cluster.assert_no_panic();
    });
}
