//! Data and backups of servers that host their coordinator. The servers return at new addresses.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use super::archive::unpack;
use crate::expiry;
use crate::support::process::Process;
use crate::support::{Cluster, ClusterShape, run};

/// The SHA-256 of the released version's export begins so.
const EXPORT_HASH: &str = "b78320567fc742e5";

pub fn export(cluster: &Cluster) -> Vec<String> {
    cluster.ctl(&["export"]).unwrap().lines().filter(|line| line.starts_with('{')).map(str::to_owned).collect()
}

fn check_is_released_export(lines: &[String]) {
    assert_eq!((lines.len(), &*hash(lines)), (1500, EXPORT_HASH));
}

/// The first 16 digits of the SHA-256.
pub fn hash(lines: &[String]) -> String {
    let mut sum = Command::new("sha256sum").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = sum.stdin.take().unwrap();
    lines.iter().for_each(|line| writeln!(input, "{line}").unwrap());
    drop(input);
    String::from_utf8(sum.wait_with_output().unwrap().stdout).unwrap()[..16].to_owned()
}

async fn go_on(kind: &str) {
    let data = unpack(&format!("format-2/hosted-{kind}"));
    for number in 1..=3 {
        fs::rename(data.path().join(number.to_string()), data.path().join(format!("store-{number}"))).unwrap();
    }
    // Without its folder, the backup lies beside the stores.
    let backup = tempfile::tempdir().unwrap();
    for file in fs::read_dir(data.path()).unwrap().map(Result::unwrap).filter(|file| file.path().is_file()) {
        fs::rename(file.path(), backup.path().join(file.file_name())).unwrap();
    }
    let shape = ClusterShape { split_keys: Vec::new(), ..ClusterShape::default() }.hosted();
    let mut cluster = Cluster::resume(shape.clone(), data).await;
    let mut expected = export(&cluster);
    check_is_released_export(&expected);
    assert!(cluster.ctl(&["rule"]).unwrap().contains("logs"));

    cluster.ctl(&["put", "!new", "value"]).unwrap();
    expected.insert(0, r#"{"key":"!new","value":"value"}"#.to_owned());
    cluster.stores.iter_mut().for_each(Process::kill);
    cluster.stores.iter_mut().for_each(Process::start);
    cluster.ready().await;
    assert!(export(&cluster) == expected, "a key is missing, or one has another value");
    if kind == "raw" {
        expiry::turn_on(&mut cluster).await;
        expiry::see_a_key_expire(&cluster).await;
        assert!(export(&cluster) == expected, "a key is missing with TTL, or one has another value or an end");
    }
    cluster.assert_no_panic();
    drop(cluster);

    let cluster = Cluster::start(ClusterShape { stores: 1, ..shape }).await;
    cluster.ctl(&["restore", backup.path().to_str().unwrap()]).unwrap();
    check_is_released_export(&export(&cluster));
}

#[test]
fn a_raw_cluster_goes_on_and_its_backup_is_restored() {
    run(go_on("raw"));
}

#[test]
fn a_transactional_cluster_goes_on_and_its_backup_is_restored() {
    run(go_on("txn"));
}
