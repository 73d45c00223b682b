//! Users and rights (J1 to J23), on servers with TLS. [`Guarded`] is the cluster of all these tests.

mod bench;
mod ctl;
mod data;
mod database;
mod etcd_changes;
pub mod etcd_port;
mod foreign;
mod lasting;
mod outsiders;
mod own_quotas;
mod policy;
mod quotas;
mod released;
mod secrets;
mod shares;
mod upgrade;
mod walk;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::admin::{AdminClient, AuthState};
use net::{CertificateFiles, Security};
use parking_lot::Mutex;
use rcgen::ExtendedKeyUsagePurpose;
use rights::{Change, ChangeError, Key, Password, ROOT, Right, Scope, Secret};
use tempfile::TempDir;
use testkit::ports::free_address;
use tonic::transport::Channel;
use types::KeyRange;

use crate::support::certificates::{Authority, open};
use crate::support::process::{Process, line_with};
use crate::support::program::Program;
use crate::support::wait::{TIMEOUT, until};
use crate::support::{Cluster, ClusterShape};

/// The name of the servers' certificate. It is root without a user (J2).
pub const STORE: &str = "raftyard";
/// The user with the role root that [`Guarded::enable`] adds.
pub const ADMIN: &str = "admin";

/// So many servers with one region of raw keys. `ClusterShape::setting` adds settings.
pub fn raw(stores: usize) -> ClusterShape {
    ClusterShape { stores, api: Some("raw"), split_keys: Vec::new(), ..ClusterShape::default() }
}

/// The same for transactions. Each server also gets an etcd port.
pub fn transactional(stores: usize) -> ClusterShape {
    raw(stores).transactional()
}

/// The stored keys with a prefix.
pub fn prefix(prefix: &str) -> Scope {
    KeyRange::prefix(prefix).into()
}

/// The keys of the etcd port with a prefix.
pub fn etcd_prefix(prefix: &str) -> Scope {
    Scope::Etcd(Key(Bytes::copy_from_slice(prefix.as_bytes())), Key(KeyRange::prefix(prefix).end))
}

/// Several users may share the result.
pub fn hashed(password: &str) -> Password {
    Password::new(password, Secret([7; 32]))
}

/// Servers with TLS that host their coordinator. Rights are off at first.
pub struct Guarded {
    /// Has the processes. Its own clients and its `ctl` show the certificate of [`STORE`].
    pub cluster: Cluster,
    /// The etcd port of each server. Empty in a raw cluster.
    pub etcd: Vec<String>,
    pub authority: Authority,
    issued: Mutex<BTreeMap<String, CertificateFiles>>,
    /// Last, since it holds what the processes read.
    pub dir: TempDir,
}

impl Guarded {
    pub async fn start(shape: ClusterShape) -> Self {
        Self::start_placed(shape, |process, _| process).await
    }

    /// The same with a change to the process of each server.
    pub async fn start_placed(shape: ClusterShape, fit: impl FnMut(Process, usize) -> Process) -> Self {
        let mut guarded = Self::launch(shape, fit);
        guarded.cluster.ctl(&["init", "--timeout", "100"]).unwrap();
        guarded.cluster.ready().await;
        guarded
    }

    /// Only starts the processes. Servers without data wait for `init`.
    pub fn launch(shape: ClusterShape, mut fit: impl FnMut(Process, usize) -> Process) -> Self {
        let dir = TempDir::new().unwrap();
        let authority = Authority::new("the cluster's");
        let files = authority.issue(dir.path(), STORE, |_| {});
        let ports = if shape.api == Some("txn") { shape.stores + shape.spare_stores } else { 0 };
        let etcd = Vec::from_iter((0..ports).map(|_| free_address()));
        let mut cluster = Cluster::launch(shape.hosted(), |process, at| {
            let at = at.unwrap();
            let mut process = process.secured(&files);
            if let Some(address) = etcd.get(at) {
                process.set("ETCD__ADDR", address);
            }
            fit(process, at)
        });
        cluster.certificates = Some(files.clone());
        Self { cluster, etcd, authority, issued: Mutex::new([(STORE.to_owned(), files)].into()), dir }
    }

    /// The certificate with a common name, made at its first use. All but that of [`STORE`] are only for clients.
    pub fn files(&self, name: &str) -> CertificateFiles {
        let issue = || {
            self.authority.issue(self.dir.path(), name, |params| {
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            })
        };
        self.issued.lock().entry(name.to_owned()).or_insert_with(issue).clone()
    }

    pub fn security(&self, name: &str) -> Security {
        open(&self.files(name))
    }

    /// The main port of a server.
    pub fn address(&self, store: usize) -> &str {
        &self.cluster.stores[store].address
    }

    /// A channel to a main port or an etcd port. Its first call connects.
    pub fn channel(&self, name: &str, address: &str) -> Channel {
        net::grpc::connect_lazily(address, TIMEOUT, &self.security(name)).unwrap()
    }

    pub fn admin(&self, name: &str) -> AdminClient {
        AdminClient::new(self.cluster.endpoints(), Duration::from_secs(30)).secured(self.security(name))
    }

    /// Runs `raftyard ctl` with the certificate of a name. Gives its output, which is the error if it has failed.
    pub fn ctl(&self, name: &str, words: &[&str]) -> Result<String, String> {
        self.ctl_with_input(name, words, "")
    }

    pub fn ctl_with_input(&self, name: &str, words: &[&str], input: &str) -> Result<String, String> {
        let addresses = self.cluster.endpoints().join(",");
        let files = self.files(name);
        let mut arguments = vec!["ctl", "--pd", &addresses];
        for (flag, path) in [("--ca-path", &files.ca), ("--cert-path", &files.cert), ("--key-path", &files.key)] {
            arguments.extend([flag, path.to_str().unwrap()]);
        }
        let (status, said) = Program::start(&[&arguments, words].concat(), input).end();
        if status.success() { Ok(said) } else { Err(said) }
    }

    /// Waits until the output of a store's `ctl` has a text, and gives that output.
    pub async fn says(&self, words: &[&str], text: &str) -> String {
        until(text, async || {
            let (Ok(said) | Err(said)) = self.ctl(STORE, words);
            if said.contains(text) { Ok(said) } else { Err(said) }
        })
        .await
    }

    /// Asks for a change once, as a store. Some servers may be late.
    pub async fn try_change(&self, change: &Change) -> Result<AuthState, ChangeError> {
        self.admin(STORE).change_auth(change).await.unwrap()
    }

    /// Makes a change, and waits until all servers authorize requests by it. All of them must run.
    pub async fn change(&self, change: Change) {
        let state = until("the policy changes", async || match self.try_change(&change).await {
            // The servers of a new cluster may not know of each other yet (J5, J8).
            Err(ChangeError::Invalid(why)) => Err(format!("{change}: {why}")),
            outcome => Ok(outcome.unwrap_or_else(|error| panic!("{change}: {error}"))),
        })
        .await;
        if !state.late_stores.is_empty() {
            until("all servers have the policy", async || {
                let late = self.admin(STORE).auth().await.map_err(|error| error.to_string())?.late_stores;
                if late.is_empty() { Ok(()) } else { Err(format!("the stores {late:?} are late")) }
            })
            .await;
        }
    }

    /// Adds a user with roles that exist.
    pub async fn add_user(&self, name: &str, roles: &[&str], password: Option<Password>) {
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        self.change(Change::AddUser { user: name.to_owned(), password, roles, confine: None }).await;
    }

    /// Adds the role if it is missing.
    pub async fn grant(&self, role: &str, right: Right, scope: Scope) {
        self.change(Change::Grant { role: role.to_owned(), scope, right, add_role: true }).await;
    }

    pub async fn revoke(&self, role: &str, scope: Scope) {
        self.change(Change::Revoke { role: role.to_owned(), scope }).await;
    }

    /// Adds a user without a password, and a role of the same name with at least one grant.
    pub async fn user_with(&self, name: &str, grants: &[(Right, Scope)]) {
        for (right, scope) in grants {
            self.grant(name, *right, scope.clone()).await;
        }
        self.add_user(name, &[name], None).await;
    }

    /// Turns rights on by force. Adds the user [`ADMIN`] if it is missing.
    pub async fn enable(&self) {
        if !self.admin(STORE).auth().await.unwrap().policy.users.contains_key(ADMIN) {
            self.add_user(ADMIN, &[ROOT], None).await;
        }
        self.change(Change::Enable { force: true }).await;
    }

    /// The logs of all servers, over all of their starts.
    pub fn logs(&self) -> String {
        self.cluster.stores.iter().map(Process::whole_log).collect()
    }

    /// Waits for a line of the audit with all of these parts, and gives it.
    pub async fn audited(&self, parts: &[&str]) -> String {
        let parts = [&["audit: "], parts].concat();
        until("the audit has the line", async || line_with(&self.logs(), &parts)).await
    }
}
