//! What all processes of a drill share: the program, the fast clocks, the network and the certificate authority.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use net::{CertificateFiles, Security};

use super::authority::Authority;
use super::clock::Clock;
use super::http::Http;
use super::network::{Host, Network};
use crate::support::certificates::open;
use crate::support::preload::Preload;
use crate::support::process::{Process, this_version};

/// The name in the certificate of the operator, the application and the probe.
pub const OPERATOR: &str = "operator";

/// A user without any right.
pub const STRANGER: &str = "stranger";

/// A certificate with this name is a server's, and so has all rights.
const SERVER: &str = "raftyard";

pub struct Equipment {
    pub clock: Clock,
    pub network: Network,
    /// It has the logs, the certificates and the mount points of the disks.
    pub dir: PathBuf,
    /// `None` without TLS, like the next field.
    authority: Option<Authority>,
    pub operator: Option<CertificateFiles>,
    fast_clocks: Preload,
    bad_reads: Preload,
}

impl Equipment {
    pub fn new(clock: Clock, network: Network, dir: &Path, has_tls: bool) -> Self {
        let authority = has_tls.then(|| Authority::new(dir));
        Self {
            clock,
            network,
            dir: dir.to_owned(),
            operator: authority.as_ref().map(|authority| authority.issue(OPERATOR, OPERATOR, None)),
            authority,
            fast_clocks: Preload::compile("drills/fast_clocks.c"),
            bad_reads: Preload::compile("drills/bad_reads.c"),
        }
    }

    /// A client with the operator's certificate.
    pub fn http(&self) -> Http {
        Http::new(self.operator.as_ref().map_or_else(Security::plain, open))
    }

    /// A client with the stranger's certificate. The drill must have TLS.
    pub fn stranger(&self) -> Http {
        let authority = self.authority.as_ref().expect("rights need TLS");
        Http::new(open(&authority.issue(STRANGER, STRANGER, None)))
    }

    /// Issues a server's certificate for a host, if the drill has TLS. The files begin with `name`.
    pub fn certify(&self, name: &str, host: &Host) -> Option<CertificateFiles> {
        Some(self.authority.as_ref()?.issue(name, SERVER, Some(host.address())))
    }

    /// A server with fast clocks. `bad_reads` is the file that controls `bad_reads.c`.
    pub fn server(&self, name: &str, bad_reads: &Path) -> Process {
        let libraries = [&self.fast_clocks, &self.bad_reads].map(|preload| preload.library().display().to_string());
        let process = Process::new(name, "server", &self.dir)
            .of_version(&program())
            .variable("LD_PRELOAD", &libraries.join(":"))
            .variable("DRILL_BAD_READS", bad_reads.to_str().unwrap());
        self.clock.variables().iter().fold(process, |process, (name, value)| process.variable(name, value))
    }

    /// `raftyard ctl` with fast clocks, for the servers with these addresses.
    pub fn ctl(&self, addresses: &[&str], certificate: Option<&CertificateFiles>) -> Command {
        let mut command = Command::new(program());
        command.args(["ctl", "--pd", &addresses.join(",")]);
        if let Some(CertificateFiles { ca, cert, key, .. }) = certificate {
            command.arg("--ca-path").arg(ca).arg("--cert-path").arg(cert).arg("--key-path").arg(key);
        }
        command.env("LD_PRELOAD", self.fast_clocks.library()).envs(self.clock.variables());
        command
    }
}

/// `DRILL_PROGRAM` names another program than the one that was built with the tests.
fn program() -> PathBuf {
    env::var_os("DRILL_PROGRAM").map_or_else(this_version, Into::into)
}
