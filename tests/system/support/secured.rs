//! A cluster whose connections are all encrypted.

use std::process::{Command, Output};
use std::time::Duration;

use client::http::{Answer, HttpError, Method, request};
use client::{ClientConfig, PdClient, PdConfig, RawClient};
use net::{CertificateFiles, Security};
use rcgen::date_time_ymd;
use tempfile::TempDir;

use crate::support::certificates::{Authority, open};
use crate::support::process::{Process, this_version};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Three stores and a coordinator, and the certificates of their clients.
pub struct Secured {
    pub coordinator: Process,
    pub stores: Vec<Process>,
    authority: Authority,
    pub client: CertificateFiles,
    /// Last, since it holds what the processes read.
    dir: TempDir,
}

impl Secured {
    pub async fn start() -> Self {
        let (dir, authority) = (TempDir::new().unwrap(), Authority::new("the cluster's"));
        let server = authority.issue(dir.path(), "server", |_| {});
        let client = authority.issue(dir.path(), "client", |_| {});
        let coordinator = Process::new("coordinator", "coordinator", dir.path()).flag("--split-keys", "g,p");
        let mut coordinator = coordinator.secured(&server);
        coordinator.start();
        let store = |number| {
            let store = Process::new(&format!("store-{number}"), "server", dir.path());
            store.flag("--pd-endpoints", &coordinator.address).secured(&server)
        };
        let mut stores: Vec<_> = (1..=3).map(store).collect();
        stores.iter_mut().for_each(Process::start);
        let mut cluster = Self { coordinator, stores, authority, client, dir };
        for process in cluster.stores.iter_mut().chain([&mut cluster.coordinator]) {
            process.ready().await;
        }
        cluster
    }

    pub async fn ask(&self, address: &str, method: Method, path: &str) -> Result<Answer, HttpError> {
        request(address, method, path, None, TIMEOUT, &open(&self.client)).await
    }

    pub fn endpoints(&self) -> Vec<String> {
        vec![self.coordinator.address.clone()]
    }

    pub async fn raw_client(&self, security: Security) -> Result<RawClient, client::PdError> {
        let config = PdConfig { security, request_timeout: Duration::from_secs(3), ..PdConfig::new(self.endpoints()) };
        let pd = PdClient::connect(config, observe::discard_logger()).await?;
        Ok(RawClient::new(pd, ClientConfig::default()))
    }

    /// # Panics
    /// When the coordinator's log does not say that a connection was refused, and why.
    pub async fn assert_told_why(&self, reason: &str) {
        self.coordinator.logged(&["a connection is refused", reason]).await;
    }

    pub fn ctl(&self, files: Option<&CertificateFiles>) -> Output {
        let mut ctl = Command::new(this_version());
        ctl.args(["ctl", "store", "--timeout", "5", "--pd", &self.coordinator.address]);
        if let Some(files) = files {
            ctl.arg("--ca-path").arg(&files.ca).arg("--cert-path").arg(&files.cert).arg("--key-path").arg(&files.key);
        }
        ctl.output().unwrap()
    }

    /// Clients with bad certificates, and what each is told at the least.
    pub fn refused(&self) -> [(&'static str, CertificateFiles, &'static str); 2] {
        let dir = self.dir.path();
        let expired = self.authority.issue(dir, "expired", |params| params.not_after = date_time_ymd(2020, 2, 29));
        // It trusts the cluster; the cluster does not trust it.
        let foreign = Authority::new("another").issue(dir, "foreign", |_| {});
        let foreign = CertificateFiles { ca: self.client.ca.clone(), ..foreign };
        [("expired", expired, "expired"), ("of another authority", foreign, "authority")]
    }
}
