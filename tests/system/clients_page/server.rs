//! The server of the page's first command, or a playground.

use std::process::Command;

use tempfile::TempDir;
use testkit::ports::free_address;

use super::page::{blocks, replace_once};
use crate::support::certificates::Authority;
use crate::support::process::Process;
use crate::support::program::{Program, run};
use crate::support::wait::until;

/// The addresses that the page names.
const TIKV: &str = "127.0.0.1:20160";
const ETCD: &str = "127.0.0.1:2479";

/// What the clients say of a timeout.
const TIMEOUTS: [&str; 4] = ["Timeout expired", "Deadline Exceeded", "deadline exceeded", "DEADLINE_EXCEEDED"];

/// A new server, at free ports.
pub struct Server {
    process: Option<Process>,
    _playground: Option<Program>,
    pub address: String,
    pub etcd_address: String,
    /// With TLS: the paths of the CA's certificate, a client's certificate, and its key.
    pub client: Option<[String; 3]>,
    /// Last, because the process must end before its directory goes.
    pub dir: TempDir,
}

impl Server {
    /// A small playground of the kind of `make run`, at the addresses that its greeting prints.
    pub fn playground() -> Self {
        let dir = TempDir::new().unwrap();
        let data = dir.path().to_str().unwrap();
        let words =
            ["playground", "--api", "txn", "--example-ports", "--stores", "1", "--regions", "1", "--data-dir", data];
        let mut playground = Program::start(&words, "");
        let [address, etcd_address] = ["TiKV's clients: ", "etcd's clients: "]
            .map(|line| playground.wait_for(line).rsplit(' ').next().unwrap().to_owned());
        Self { process: None, _playground: Some(playground), address, etcd_address, client: None, dir }
    }

    pub async fn with_tls() -> Self {
        let dir = TempDir::new().unwrap();
        let authority = Authority::new("the cluster's");
        let [own, client] = ["server", "client"].map(|name| authority.issue(dir.path(), name, |_| {}));
        let client = [client.ca, client.cert, client.key].map(|path| path.to_str().unwrap().to_owned());
        Self::start(Process::new("server", "server", dir.path()).secured(&own), Some(client), dir).await
    }

    async fn start(mut process: Process, client: Option<[String; 3]>, dir: TempDir) -> Self {
        let etcd_address = free_address();
        let [command, _] = blocks("sh");
        let command = replace_once(&command, ETCD, &etcd_address);
        let flags = command.strip_prefix("raftyard server ").unwrap();
        process.start_once_with(&Vec::from_iter(flags.split_whitespace()));
        process.ready().await;
        Self { address: process.address.clone(), process: Some(process), _playground: None, etcd_address, client, dir }
    }

    /// A text of the page, with this server's addresses.
    pub fn addressed(&self, text: &str) -> String {
        let addressed = text.replace(ETCD, &self.etcd_address).replace(TIKV, &self.address);
        // A program with another address would write to a server that is not the test's.
        let own = addressed.matches(&self.etcd_address).count() + addressed.matches(&self.address).count();
        assert!(
            own > 0 && own == addressed.matches("127.0.0.1:").count(),
            "only {TIKV} and {ETCD} may stand in:\n{text}"
        );
        addressed
    }

    /// The exit status and the output of `raftyard ctl kv get fruit`.
    pub fn get_fruit(&self) -> (Option<i32>, String) {
        let mut words = vec!["ctl", "--pd", &self.address, "kv", "get", "fruit"];
        if let Some([ca, cert, key]) = &self.client {
            words.extend(["--ca-path", ca, "--cert-path", cert, "--key-path", key]);
        }
        run(&words, "")
    }

    /// Runs a program of the page. It must print `apple` among the lines of its log, and the server must have that
    /// value.
    pub async fn expect_apple(&self, program: impl Fn() -> Command) {
        // The programs keep their clients' default timeouts, which a busy machine can miss. No other failure is
        // repeated.
        let (status, said) = until("the program ends without a timeout", async || {
            let (status, said) = Program::run(program(), "").end();
            let is_late = !status.success() && TIMEOUTS.iter().any(|words| said.contains(words));
            if is_late { Err(said) } else { Ok((status, said)) }
        })
        .await;
        assert!(status.success() && said.lines().any(|line| line == "apple"), "{status}:\n{said}");
        assert_eq!(self.get_fruit(), (Some(0), "apple".to_owned()));
        self.process.iter().for_each(Process::assert_no_panic);
    }
}
