//! What people do with `raftyard ctl` to a cluster whose stores host the coordinator.

use std::io::Write;

use serde_json::Value;

use super::Cluster;
use super::program::Program;
use super::wait::until;

impl Cluster {
    /// Starts `raftyard ctl` with the cluster's certificates.
    pub fn start_ctl(&self, addresses: &[String], words: &[&str]) -> Program {
        let addresses = addresses.join(",");
        let mut arguments = vec!["ctl", "--pd", &addresses];
        if let Some(files) = &self.certificates {
            for (flag, path) in [("--ca-path", &files.ca), ("--cert-path", &files.cert), ("--key-path", &files.key)] {
                arguments.extend([flag, path.to_str().unwrap()]);
            }
        }
        Program::start(&[&arguments, words].concat(), "")
    }

    /// Runs `raftyard ctl`. Gives its output, which is the error if the command has failed.
    pub fn ctl(&self, words: &[&str]) -> Result<String, String> {
        self.ctl_at(&self.endpoints(), words)
    }

    fn ctl_at(&self, addresses: &[String], words: &[&str]) -> Result<String, String> {
        let (status, said) = self.start_ctl(addresses, words).end();
        if status.success() { Ok(said) } else { Err(said) }
    }

    /// The id of the store at a place.
    pub async fn store_id(&self, store: usize) -> u64 {
        until("the store tells its id", async || {
            let (_, body) = self.stores[store].get("/status").await?;
            serde_json::from_str::<Value>(&body).ok().and_then(|status| status["store_id"].as_u64()).ok_or(body)
        })
        .await
    }

    /// Makes the store at a place the leader of the coordinator.
    pub async fn lead_coordinator(&self, store: usize) {
        self.lead_coordinator_by(&self.endpoints(), store).await;
    }

    /// The same by a command to one of these servers.
    pub async fn lead_coordinator_by(&self, addresses: &[String], store: usize) {
        let id = self.store_id(store).await.to_string();
        let transfer = async || self.ctl_at(addresses, &["coordinator", "transfer", &id]);
        until("the store leads the coordinator", transfer).await;
    }

    /// Says by a rule that one replica of each key is intended. Health warns of it otherwise.
    pub fn accept_one_replica(&self) {
        let mut rule = tempfile::NamedTempFile::new().unwrap();
        rule.write_all(br#"{"id": "all", "replicas": 1}"#).unwrap();
        self.ctl(&["rule", "set", rule.path().to_str().unwrap(), "--yes"]).unwrap();
    }

    /// Waits until `raftyard ctl health` finds no problem.
    pub async fn healthy(&self) {
        until("the cluster is healthy", async || health(|words| self.ctl(words))).await;
    }
}

/// Whether `raftyard ctl health` finds no problem. The disk is the machine's, so the cluster is told to fill it.
pub fn health(ctl: impl Fn(&[&str]) -> Result<String, String>) -> Result<(), String> {
    ctl(&["config", "set", "low-space-ratio", "1"])?;
    let Err(said) = ctl(&["health"]) else { return Ok(()) };
    let problems: Vec<_> = said.lines().filter(|line| line.starts_with(" !") || line.starts_with("!!")).collect();
    if !problems.is_empty() && problems.iter().all(|line| line.contains("is nearly full")) { Ok(()) } else { Err(said) }
}
