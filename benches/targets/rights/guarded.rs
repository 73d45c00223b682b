//! One server with TLS, and a user with many grants.

use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use client::admin::AdminClient;
use client::{PdClient, PdConfig};
use net::Security;
use rights::{Change, Key, Password, ROOT, Right, Scope, Secret};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use types::KeyRange;
use types::seed::Rng;

use crate::harness::options::Options;
use crate::harness::wait;
use crate::sides::batched::Batched;
use crate::sides::certificates::{run_with, security};
use crate::sides::children::{Process, free_addresses};
use crate::sides::etcd_client::EtcdClient;
use crate::sides::service::this_build;
use crate::sides::{first_key, key};
use crate::targets::turns::directory;

pub const USER: &str = "shop";
pub const PASSWORD: &str = "right";
/// Longest that a request or a start may take; only a hang meets it.
pub const LIMIT: Duration = Duration::from_secs(90);
/// With transactions, half of them are at the etcd port.
const GRANTS: usize = 1000;

/// A key that the user may write at both ports. Consecutive numbers fall into different grants.
pub fn granted_key(number: u64) -> Bytes {
    key(2 * (number as usize * 31 % (GRANTS / 2)), number)
}

pub struct Guarded {
    pub api: &'static str,
    /// The one server.
    pub processes: Vec<Process>,
    /// The main port, the status port and the etcd port.
    addresses: Vec<String>,
    admin: AdminClient,
    user: Security,
    directory: TempDir,
}

impl Guarded {
    /// Rights are off at first.
    pub fn start(api: &'static str, options: &Options, runtime: &Runtime) -> Result<Self, String> {
        let directory = directory(options)?;
        let certificates = directory.path().join("certs");
        run_with(&["cert", "create"], &certificates)?;
        run_with(&["cert", "client", USER], &certificates)?;
        let addresses = free_addresses(3);
        let admin = AdminClient::new(addresses[..1].to_vec(), LIMIT).secured(security(&certificates)?);
        let user = security(&certificates.join(USER))?;
        let mut server = Self { api, processes: Vec::new(), addresses, admin, user, directory };
        server.restart(&[])?;
        run_with(&["ctl", "--pd", &server.addresses[0], "init", "--timeout", "60"], &certificates)?;
        for number in 0..GRANTS {
            // Only each second prefix, or the authorizer would merge them into one range.
            let prefix = |number: usize| KeyRange::prefix(first_key(2 * number));
            let scope = match number.checked_sub(GRANTS / 2).filter(|_| api == "txn").map(prefix) {
                Some(range) => Scope::Etcd(Key(range.start), Key(range.end)),
                None => prefix(number).into(),
            };
            let grant = Change::Grant { role: USER.to_owned(), scope, right: Right::ReadWrite, add_role: true };
            server.change(&grant, runtime)?;
        }
        let password = Some(Password::new(PASSWORD, Secret::default()));
        for (user, role) in [("admin", ROOT), (USER, USER)] {
            let roles = vec![role.to_owned()];
            server.change(&Change::AddUser { user: user.to_owned(), password, roles, confine: None }, runtime)?;
        }
        println!("  the {api} server has {GRANTS} grants");
        Ok(server)
    }

    /// `wrapper` is a program that runs the server, with its arguments; empty for none.
    pub fn restart(&mut self, wrapper: &[String]) -> Result<(), String> {
        Process::stop_all(std::mem::take(&mut self.processes))?;
        let home = self.directory.path();
        let mut command = Command::new("env");
        command.args(wrapper).arg(this_build()).args(["server", "--api", self.api, "--log-level", "warn"]);
        command.args(["--addr", &self.addresses[0], "--join", &self.addresses[0], "--status-addr", &self.addresses[1]]);
        command.args((self.api == "txn").then(|| format!("--etcd-addr={}", self.addresses[2])));
        command.arg("--data-dir").arg(home.join("store")).arg("--certs-dir").arg(home.join("certs"));
        command.env("RAFTYARD__COORDINATOR__REPLICAS", "1").env("RAFTYARD__COORDINATOR__INITIAL_REGIONS", "1");
        self.processes.push(Process::start("store", &mut command, home)?);
        Ok(())
    }

    /// Turns rights on or off.
    pub fn turn(&self, on: bool, runtime: &Runtime) -> Result<(), String> {
        self.change(&if on { Change::Enable { force: true } } else { Change::Disable }, runtime)
    }

    /// Fills the quota of a prefix that the user does not write, so each put is checked by it. Rights must be off.
    pub fn fill_a_quota(&self, runtime: &Runtime) -> Result<(), String> {
        let prefix = Bytes::from_static(b"full");
        // A quota counts compressed bytes.
        let mut rng = Rng::new(1);
        let value = Bytes::from_iter((0..64 << 10).map(|_| rng.next_u64() as u8));
        let client = runtime.block_on(self.batched())?;
        wait::until("the put of the quota", LIMIT, || match self.api {
            "txn" => runtime.block_on(client.put(prefix.clone(), value.clone())),
            _ => runtime.block_on(client.raw_put(prefix.clone(), value.clone())),
        })?;
        self.change(&Change::SetQuota { prefix: Key(prefix), bytes: rights::MIN_QUOTA_BYTES }, runtime)?;
        wait::until("a full quota", LIMIT, || {
            runtime.block_on(self.admin.auth()).is_ok_and(|state| state.quotas.iter().any(|usage| usage.quota.is_full))
        })
    }

    /// Waits for a server that starts.
    fn change(&self, change: &Change, runtime: &Runtime) -> Result<(), String> {
        let mut late = None;
        let waited = wait::until(&change.to_string(), LIMIT, || {
            let answer = runtime.block_on(self.admin.change_auth(change));
            late = Some(answer.map(|outcome| outcome.map(|state| state.late_stores.len())));
            matches!(late, Some(Ok(Ok(0))))
        });
        waited.map_err(|error| format!("{error}: {late:?}"))
    }

    /// The user's client of the main port.
    pub async fn batched(&self) -> Result<Batched, String> {
        let plain = PdConfig::new(self.addresses[..1].to_vec());
        let config = PdConfig { security: self.user.clone(), request_timeout: LIMIT, ..plain };
        let pd = PdClient::connect(config, observe::discard_logger()).await.map_err(|error| error.to_string())?;
        let oracle = (self.api == "txn").then(|| client::layer::transactions(pd.clone()));
        Batched::connect(pd, oracle).await
    }

    /// The user's client of the etcd port. Its first call connects.
    pub fn etcd(&self, runtime: &Runtime) -> Result<EtcdClient, String> {
        let _in_runtime = runtime.enter();
        let channel = net::grpc::connect_lazily(&self.addresses[2], LIMIT, &self.user);
        Ok(EtcdClient::over([channel.ok_or("the address of the etcd port makes no sense")?].into(), 0))
    }
}
