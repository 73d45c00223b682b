//! Kubernetes through a switchover and a failover between two far sites. `tests/kubernetes/load/sites.go` has the steps
//! and the checks, and this file does what that program asks for.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use net::CertificateFiles;
use tempfile::TempDir;
use testkit::ports::free_address;

use super::{build_load, kubernetes, load};
use crate::chaos::network::Network;
use crate::chaos::plan::Party;
use crate::chaos::proxies::Proxies;
use crate::etcd::PORT;
use crate::standby::parsed;
use crate::support::program::{self, Program};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, foreign, run_within};

const ROUND_TRIP: Duration = Duration::from_millis(50);
/// The sites by their places. The first one is the primary at first.
const NAMES: [&str; 2] = ["east", "west"];
const EAST: usize = 0;
const WEST: usize = 1;

/// The directories of three authorities: one for each site, and one for the apiservers.
struct Authorities(TempDir);

impl Authorities {
    /// Each site trusts the apiservers, and the apiservers trust both sites. No site trusts the other one.
    fn create() -> Self {
        let authorities = Self(TempDir::new().unwrap());
        let create = |directory: PathBuf| {
            let (status, said) = program::run(&["cert", "create", "--certs-dir", directory.to_str().unwrap()], "");
            assert_eq!(status, Some(0), "{said}");
            fs::read_to_string(directory.join("ca.pem")).unwrap()
        };
        let of_apiservers = create(authorities.of_apiservers());
        let of_sites = [EAST, WEST].map(|site| create(authorities.of_site(site)));
        fs::write(authorities.of_apiservers().join("sites.pem"), of_sites.concat()).unwrap();
        for (site, own) in of_sites.into_iter().enumerate() {
            fs::write(authorities.of_site(site).join("ca.pem"), own + &of_apiservers).unwrap();
        }
        authorities
    }

    fn of_site(&self, site: usize) -> PathBuf {
        self.0.path().join(NAMES[site])
    }

    fn of_apiservers(&self) -> PathBuf {
        self.0.path().join("apiservers")
    }
}

/// Three servers with TLS. All processes of a site are one party of the network.
struct Site {
    cluster: Cluster,
    etcd_ports: Vec<String>,
    replicator: Option<Program>,
}

impl Site {
    async fn start(party: Party, certificates: &Path, network: &mut Proxies) -> Self {
        let [ca, cert, key] = ["ca.pem", "server.pem", "server-key.pem"].map(|file| certificates.join(file));
        let files = CertificateFiles { ca, cert, key, allowed_names: Vec::new() };
        let shape = ClusterShape { split_keys: Vec::new(), ..ClusterShape::default().hosted() };
        let etcd_ports = Vec::from_iter((0..shape.stores).map(|_| free_address()));
        let mut cluster = Cluster::launch(shape, |process, at| {
            network.place(party, process).secured(&files).setting(PORT, &etcd_ports[at.unwrap()])
        });
        cluster.certificates = Some(files);
        cluster.ctl(&["init", "--timeout", "100"]).unwrap();
        cluster.ready().await;
        Self { cluster, etcd_ports, replicator: None }
    }
}

/// A primary and its standby, with a replicator at each.
struct Sites {
    sites: [Site; 2],
    network: Proxies,
    authorities: Authorities,
}

impl Sites {
    async fn start() -> Self {
        let authorities = Authorities::create();
        let mut network = Proxies::far(ROUND_TRIP);
        let east = Site::start(Party::Store(EAST), &authorities.of_site(EAST), &mut network).await;
        let west = Site::start(Party::Store(WEST), &authorities.of_site(WEST), &mut network).await;
        let primary = east.cluster.endpoints().join(",");
        let mut sites = Self { sites: [east, west], network, authorities };
        sites.command(WEST, &["create", &primary]);
        for site in [EAST, WEST] {
            sites.sites[site].replicator = Some(sites.start_command(site, &["replicate"]));
        }
        sites.await_copy(WEST).await;
        sites
    }

    /// Starts `ctl standby` at a site, with the certificates of both.
    fn start_command(&self, site: usize, words: &[&str]) -> Program {
        let source = self.authorities.of_site(other(site));
        let words = [&["standby", "--source-certs-dir", source.to_str().unwrap()], words].concat();
        let cluster = &self.sites[site].cluster;
        self.network.start_at(Party::Store(site), || cluster.start_ctl(&cluster.endpoints(), &words))
    }

    fn command(&self, site: usize, words: &[&str]) -> String {
        let (status, said) = self.start_command(site, words).end();
        assert!(status.success(), "{words:?} at {}: {said}", NAMES[site]);
        said
    }

    /// Waits until the standby has all writes that the primary has acknowledged so far.
    async fn await_copy(&self, standby: usize) {
        let primary = client::layer::transactions(self.sites[other(standby)].cluster.pd().await);
        let goal = primary.timestamp().await.unwrap().get();
        until("the standby catches up", async || {
            let status = parsed(&self.command(standby, &["--json"]));
            if status["checkpoint"].as_u64() >= Some(goal) { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }

    /// A request is a verb and the name of a site. `break` ends the copy to a standby, and the other verbs are commands
    /// of `ctl standby`. The failover can still reach the old primary, so the new revisions begin only seconds ahead.
    async fn serve(&mut self, request: &str) {
        let (verb, name) = request.split_once(' ').unwrap();
        let site = NAMES.iter().position(|known| *known == name).unwrap();
        if verb == "break" {
            self.await_copy(site).await;
            self.sites[site].replicator = None;
        } else {
            println!("{}", self.command(site, &[verb]));
        }
    }
}

fn other(site: usize) -> usize {
    1 - site
}

#[test]
#[ignore = "make kubernetes runs it"]
fn caches_equal_the_store_after_a_switchover_and_a_failover() {
    let program = build_load();
    run_within(Duration::from_secs(900), async {
        let mut sites = Sites::start().await;
        let [east, west] = &sites.sites;
        let mut command = load(&program, &east.cluster, &east.etcd_ports);
        command.arg("-manager").arg(kubernetes("kube-controller-manager"));
        command.args(["-standby", &west.etcd_ports.join(",")]).arg("-certs").arg(sites.authorities.of_apiservers());
        foreign::obey(command, async |request| sites.serve(request).await).await;
        sites.sites.iter().for_each(|site| site.cluster.assert_no_panic());
    });
}
