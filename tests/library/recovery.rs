//! Embedded members that have lost their quorum: on real disks, and in the simulator.

use std::sync::Arc;
use std::time::Duration;

use raftyard::recovery::{Loss, RecoverError};
use raftyard::testing::Scenario;
use raftyard::{Config, KeyRange, LocalNetwork, Network, Settings, Store, StoreId, TcpNetwork, TcpOptions};
use tempfile::TempDir;
use testkit::ports::{free_address, when_free};
use testkit::wait::until;

const FAILED: [StoreId; 2] = [StoreId(2), StoreId(3)];
/// A key of each region.
const KEYS: [&str; 3] = ["a", "k", "x"];

/// The disks and the network of a cluster.
struct Yard {
    data: TempDir,
    /// Without it, the members use TCP.
    local: Option<Arc<LocalNetwork>>,
    addresses: Vec<String>,
    replicas: Option<usize>,
}

impl Yard {
    fn new(replicas: Option<usize>, local: Option<LocalNetwork>) -> Self {
        let addresses = (0..5).map(|_| free_address()).collect();
        Self { data: TempDir::new().unwrap(), local: local.map(Arc::new), addresses, replicas }
    }

    fn network(&self, id: u64, members: &[u64]) -> Arc<dyn Network> {
        if let Some(local) = &self.local {
            return local.clone();
        }
        let address = |id: u64| self.addresses[id as usize - 1].clone();
        let options = TcpOptions { listen: when_free(address(id)), ..TcpOptions::default() };
        TcpNetwork::start(members.iter().map(|id| (StoreId(*id), address(*id))), options).unwrap()
    }

    fn config(&self, id: u64, members: &[u64]) -> Config {
        let config = Config::new(StoreId(id), self.data.path().join(id.to_string()), self.network(id, members))
            .members(members.iter().copied().map(StoreId))
            .split_keys(["h", "p"])
            .settings(Settings { election_timeout: Duration::from_millis(500), ..Settings::default() })
            .reserve(1, 1 << 20);
        self.replicas.into_iter().fold(config, Config::replicas)
    }

    /// Founds a cluster of three members, loses two of them, and recovers. Gives the survivor.
    fn recovered(&self) -> Store {
        let [one, two, three] = [1, 2, 3].map(|id| Store::open(self.config(id, &[1, 2, 3]).first_start(true)).unwrap());
        write(&one, "early");
        assert_eq!(one.recover(FAILED, Loss::All).wait(), Err(RecoverError::Alive(StoreId(2))));
        // Each later write needs the survivor.
        drop(three);
        write(&one, "late");
        // A new process has never heard the failed members, so it does not wait for their silence.
        drop((one, two));
        let one = Store::open(self.config(1, &[1, 2, 3])).unwrap();

        assert!(matches!(
            one.recovery_plan([StoreId(3)]).wait(),
            Err(RecoverError::Survivor { store: StoreId(2), .. })
        ));
        let plan = one.recovery_plan(FAILED).wait().unwrap();
        let lost = Vec::from_iter(plan.lost.iter().map(|lost| (&lost.range, lost.source.store, lost.source.loss)));
        assert_eq!(lost, [(&KeyRange::all(), Some(StoreId(1)), Loss::Newest)]);
        assert_eq!((plan.coordinator.is_some(), plan.recovered.len()), (self.replicas.is_some(), 0));

        let done = one.recover(FAILED, Loss::Newest).wait().unwrap();
        assert_eq!((done.lost, done.recovered, done.stores_to_add), (plan.lost, vec![KeyRange::all()], 2));
        check(&one, "late");
        write(&one, "recovered");
        assert_eq!(one.recover(FAILED, Loss::Newest).wait().unwrap().loss(), None);

        // The second start fails by the mark on the disk.
        for _ in 0..2 {
            let code = match Store::open(self.config(2, &[1, 2, 3])) {
                Ok(banned) => until("the refusal", || banned.failure()).code(),
                Err(error) => error.code(),
            };
            assert_eq!(code.0, "RY-STORE-008");
            assert!(self.data.path().join("2/BANNED").exists());
        }
        one
    }
}

fn write(store: &Store, value: &'static str) {
    KEYS.into_iter().for_each(|key| until("a write", || store.put(key, value).wait()));
}

fn check(store: &Store, value: &str) {
    for key in KEYS {
        assert_eq!(until("a read", || store.get(key).wait()).unwrap(), value, "{key}");
    }
}

#[test]
#[ignore = "make test-long runs it"]
fn fixed_members_are_recovered_and_replaced_in_one_process() {
    fixed_members(&Yard::new(None, Some(LocalNetwork::new())));
}

#[test]
fn fixed_members_are_recovered_and_replaced_over_tcp() {
    fixed_members(&Yard::new(None, None));
}

#[test]
fn members_with_replicas_are_recovered_and_joined_in_one_process() {
    members_with_replicas(&Yard::new(Some(3), Some(LocalNetwork::new())));
}

#[test]
#[ignore = "make test-long runs it"]
fn members_with_replicas_are_recovered_and_joined_over_tcp() {
    members_with_replicas(&Yard::new(Some(3), None));
}

fn fixed_members(yard: &Yard) {
    let one = yard.recovered();
    let mut members = vec![1];
    let [four, _five] = [(2, 4), (3, 5)].map(|(failed, new)| {
        members.push(new);
        let store = Store::open(yard.config(new, &members).joins(true)).unwrap();
        until("a replacement", || one.replace(StoreId(failed), StoreId(new)).wait());
        store
    });
    until("a split with new ids", || one.split(["m"]).wait());
    drop(one);
    check(&four, "recovered");
    write(&four, "without the survivor");
}

fn members_with_replicas(yard: &Yard) {
    let one = yard.recovered();
    until("a setting", || one.cluster().set("schedule.low-space-ratio", 1).wait());
    let joined = [4, 5].map(|id| Store::open(yard.config(id, &[id, 1]).joins(true)).unwrap());
    until("a replica of each region at each member", || {
        let regions = joined.iter().flat_map(Store::regions);
        let is_whole =
            |peers: &[raftyard::Peer]| peers.iter().filter(|peer| peer.role == raftyard::PeerRole::Voter).count() == 3;
        regions.filter(|region| is_whole(&region.descriptor.peers)).count() == 2 * KEYS.len()
    });
    drop(one);
    check(&joined[0], "recovered");
    write(&joined[1], "without the survivor");
}

/// Member 4 joins while the survivor is closed. One id is as large as a hash.
#[test]
fn a_lost_member_that_no_survivor_knew_stops_when_it_returns() {
    const LARGE: u64 = 0x9e37_79b9_7f4a_7c15;
    let yard = Yard::new(Some(3), Some(LocalNetwork::new()));
    let founder = |id| yard.config(id, &[1, 2, LARGE]);
    let [one, two, three] = [1, 2, LARGE].map(|id| Store::open(founder(id).first_start(true)).unwrap());
    let is_known = |at: &Store| at.cluster().stores().wait().is_ok_and(|stores| stores.len() >= 3);
    until("a coordinator", || [&one, &two, &three].into_iter().all(is_known));
    write(&one, "early");
    drop(one);
    let newcomer = || Store::open(yard.config(4, &[4, 1, 2]).joins(true));
    let four = newcomer().unwrap();
    check(&four, "early");
    drop((two, three, four));

    let one = Store::open(founder(1)).unwrap();
    one.recover([StoreId(2), StoreId(LARGE)], Loss::All).wait().unwrap();
    let four = newcomer().unwrap();
    assert_eq!(until("the refusal", || four.failure()).code().0, "RY-STORE-008");
    assert!(one.cluster().stores().wait().unwrap().iter().all(|store| store.id != StoreId(4)));
}

/// The simulator has no time of day for the new coordinator. A scenario cannot lose stores for good, so an error ends
/// the run.
#[test]
fn a_simulated_member_recovers_its_coordinator() {
    let outcome = Scenario::new(1).replicas(3).run(|cluster| {
        cluster.on(StoreId(1), |node| async move { node.store().put("k", "v").await })?;
        cluster.run_for(Duration::from_secs(5))?;
        FAILED.into_iter().try_for_each(|store| cluster.pause(store, Duration::from_secs(3600)))?;
        let done = cluster.on(StoreId(1), |node| async move { node.store().recover(FAILED, Loss::Newest).await })?;
        assert!(done.coordinator.is_some());
        let value = cluster.on(StoreId(1), |node| async move { node.store().get("k").await })?;
        Err(format!("recovered with {value:?}"))
    });
    assert_eq!(outcome.unwrap_err().what, r#"recovered with Some(b"v")"#);
}
