//! Members that were created with different settings do not form a cluster, and say why.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use embed::request::{RegionRequest, RegionResponder};
use embed::{Config, Error, LocalNetwork, Member, Network, Sealed, Store};
use parking_lot::Mutex;
use region::RegionMessage;
use slog::Level;
use store::{StoreConfig, StoreHandle};
use tempfile::TempDir;
use testkit::wait::until;
use types::{ClusterId, ErrorCode, RequestHeader, StoreId};

use crate::support::MEMBERS;

const DISAGREEMENT: ErrorCode = ErrorCode("RY-EMBED-008");

type Change = fn(Config) -> Config;

/// The directories, the network and the log of some members.
struct Site {
    data: TempDir,
    network: Arc<dyn Network>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Site {
    fn new() -> Self {
        Self { data: TempDir::new().unwrap(), network: Arc::new(LocalNetwork::new()), log: Arc::default() }
    }

    /// Opens one of three members with the split key `m`, unless `change` says otherwise.
    fn open(&self, id: u64, change: Change) -> Result<Store, Error> {
        let log = Arc::clone(&self.log);
        let logger = observe::closure_logger(Level::Warning, move |_, line| log.lock().push(line.to_owned()));
        let config = Config::new(StoreId(id), self.data.path().join(id.to_string()), Arc::clone(&self.network));
        let config = config.members(MEMBERS).split_keys(["m"]).first_start(true).logger(logger);
        Store::open(change(config.store_config(ticks_of(10))))
    }

    fn logged(&self, part: &str) -> usize {
        self.log.lock().iter().filter(|line| line.contains(part)).count()
    }
}

fn ticks_of(ms: u64) -> StoreConfig {
    StoreConfig { tick: Duration::from_millis(ms), ..StoreConfig::default() }
}

fn same(config: Config) -> Config {
    config
}

fn put(store: &Store, key: &'static str) {
    until("a write", || store.put(key, key).wait());
}

fn refusal(opened: Result<Store, Error>) -> String {
    let error = opened.expect_err("the member is refused");
    assert_eq!(error.code(), DISAGREEMENT, "{error}");
    error.to_string()
}

#[test]
fn new_members_that_differ_refuse_each_other_and_name_the_difference() {
    let cases: [(Change, &str); 4] = [
        (|config| config.split_keys(["h"]), r#"split_keys): store 3 was created with "h", store 1 with "m""#),
        (|config| config.split_keys(["m", "t"]), r#"store 3 was created with "t", store 1 with no further key"#),
        (
            |config| config.members([1, 3].map(StoreId)),
            "members): store 3 was created with [1, 3], store 1 with [1, 2, 3]",
        ),
        (|config| config.cluster(ClusterId(9)), "cluster): store 3 was created with 9, store 1 with 1"),
    ];
    for (change, named) in cases {
        let site = Site::new();
        let waiting = [1, 2].map(|id| site.open(id, same).unwrap());
        let said = refusal(site.open(3, change));
        assert!(said.contains(named), "{said}");
        for (id, store) in (1..).zip(&waiting) {
            assert_eq!(store.failure().map(|failure| failure.code()), Some(DISAGREEMENT), "{named}");
            assert!(matches!(store.put("k", "one").wait(), Err(Error::Disagreement { other: 3, .. })));
            assert_eq!(site.logged(&format!("store {id} and store 3 disagree on")), 1);
        }
    }
}

#[test]
fn the_way_out_of_a_disagreement_works() {
    let site = Site::new();
    let wrong = site.open(3, |config| config.split_keys(["h"])).unwrap();
    refusal(site.open(1, same));
    drop(wrong);
    // The regions on the disk count, not the corrected configuration.
    let wrong = site.open(3, same).unwrap();
    refusal(site.open(1, same));
    drop(wrong);
    std::fs::remove_dir_all(site.data.path().join("3")).unwrap();
    let stores = [1, 2, 3].map(|id| site.open(id, same).unwrap());
    put(&stores[2], "k");
}

#[test]
fn a_cluster_that_serves_goes_on_when_a_member_with_another_list_comes() {
    let lists: [Change; 2] = [|config| config.members([StoreId(1)]), |config| config.members([1, 2].map(StoreId))];
    for (count, list) in (1..).zip(lists) {
        let site = Site::new();
        let stores: Vec<_> = (1..=count).map(|id| site.open(id, list).unwrap()).collect();
        put(&stores[0], "a");
        assert!(refusal(site.open(3, same)).contains("Config::members"));
        put(&stores[0], "b");
        assert_eq!(site.logged("store 1 and store 3 disagree on"), 1);
    }
}

#[test]
fn later_starts_may_name_other_split_keys_and_give_no_id_twice() {
    let site = Site::new();
    let stores = [1, 2, 3].map(|id| site.open(id, |config| config.split_keys(["g", "m", "t"])).unwrap());
    put(&stores[0], "z");
    let ids = |store: &Store| -> Vec<u64> {
        let regions = store.regions().into_iter().map(|view| view.descriptor);
        regions
            .flat_map(|region| region.peers.iter().map(|peer| peer.id.0).chain([region.id.0]).collect::<Vec<_>>())
            .collect()
    };
    let first = ids(&stores[0]);
    drop(stores);
    let later: [Change; 3] = [same, |config| config.split_keys(["h"]), |config| config.split_keys([""; 0])];
    let stores: Vec<_> = (1..).zip(later).map(|(id, change)| site.open(id, change).unwrap()).collect();
    until("the split", || stores[0].split(["c"]).wait());
    until("the new region", || stores[0].regions().len() == 5);
    assert_eq!(BTreeSet::from_iter(ids(&stores[0])).len(), first.len() + 4);
    assert_eq!(until("a read", || stores[2].get("z").wait()).unwrap(), "z");
    assert_eq!(site.logged("disagree"), 0);
}

#[test]
fn another_election_timeout_is_a_warning() {
    let site = Site::new();
    let first = site.open(1, |config| config.store_config(ticks_of(20))).unwrap();
    let _others = [2, 3].map(|id| site.open(id, same).unwrap());
    put(&first, "k");
    assert_eq!(site.logged("Settings::election_timeout is 200ms here and 100ms at store 2"), 1);
}

/// Lets members meet as earlier releases did, by their cards alone. It carries no messages.
#[derive(Default)]
struct Cards(Mutex<Vec<Member>>);

impl Network for Cards {
    fn join(&self, member: Member) {
        let mut members = self.0.lock();
        members.push(member);
        // A member remembers the others in one round, and sees in the next that they remember it.
        for member in members.iter().chain(members.iter()) {
            let told: Vec<_> = members.iter().map(|other| (other.card(), None)).collect();
            member.compare(&told);
            member.meet(&told.into_iter().map(|(card, _)| card).collect::<Vec<_>>());
        }
    }

    fn leave(&self, store: &StoreHandle) {
        self.0.lock().retain(|member| member.id() != store.ident().store);
    }

    fn send(&self, _: StoreId, _: Sealed<RegionMessage>) -> bool {
        false
    }

    fn call(&self, _: StoreId, _: Sealed<(RequestHeader, RegionRequest)>, _: RegionResponder) {
        panic!("no region has a leader without messages");
    }
}

#[test]
fn the_card_of_an_earlier_release_shows_other_members() {
    let site = Site { network: Arc::new(Cards::default()), ..Site::new() };
    let _first = site.open(1, same).unwrap();
    assert!(refusal(site.open(2, |config| config.members([1, 2].map(StoreId)))).contains("Config::members"));
}

#[test]
fn the_majority_goes_on_where_an_earlier_release_let_different_members_meet() {
    let earlier = Site { network: Arc::new(Cards::default()), ..Site::new() };
    let changes: [Change; 3] = [same, same, |config| config.split_keys(["h"])];
    let stores: Vec<_> = (1..).zip(changes).map(|(id, change)| earlier.open(id, change).unwrap()).collect();
    assert_eq!(earlier.logged("store 3 runs an earlier release, which does not tell its split keys"), 2);
    drop(stores);

    let site = Site { data: earlier.data, ..Site::new() };
    let [odd, first, second] = [3, 1, 2].map(|id| site.open(id, same).unwrap());
    assert_eq!(odd.failure().map(|failure| failure.code()), Some(DISAGREEMENT));
    put(&first, "k");
    assert_eq!(until("a read", || second.get("k").wait()).unwrap(), "k");
}

#[test]
fn other_groups_of_keys_are_a_warning() {
    let site = Site::new();
    let _stores = [1, 2].map(|id| site.open(id, |config| config.keep_together("a/")).unwrap());
    assert_eq!(site.logged("Config::keep_together differs"), 0);
    let _third = site.open(3, |config| config.keep_each_together("a/", b'/')).unwrap();
    assert_eq!(site.logged("Config::keep_together differs here and at store 3"), 2);
}

/// A network on which member 3 tells no setup, like an earlier release.
#[derive(Default)]
struct ThirdIsEarlier(LocalNetwork, Mutex<Vec<Member>>);

impl Network for ThirdIsEarlier {
    fn join(&self, member: Member) {
        self.0.join(member.clone());
        if member.id() == StoreId(3) {
            self.1.lock().drain(..).for_each(|other| other.compare(&[(member.card(), None)]));
        } else {
            self.1.lock().push(member);
        }
    }

    fn leave(&self, store: &StoreHandle) {
        self.0.leave(store);
    }

    fn send(&self, to: StoreId, message: Sealed<RegionMessage>) -> bool {
        self.0.send(to, message)
    }

    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder) {
        self.0.call(to, request, responder);
    }
}

#[test]
fn new_requests_are_refused_until_all_members_were_seen_upgraded() {
    let guarded = |store: &Store| store.raw().batch().if_absent("a").put("b", "guarded").commit().wait();
    let assert_refused = |store: &Store| {
        until("a plain batch", || store.raw().batch().put("b", "plain").commit().wait());
        for error in [guarded(store).unwrap_err(), store.raw().get_many(["a"]).wait().unwrap_err()] {
            assert!(matches!(error, Error::NeedsUpgrade { store: StoreId(3), .. }), "{error}");
        }
        assert_eq!(until("a read", || store.get("b").wait()).unwrap(), "plain");
    };
    let mixed = Site { network: Arc::new(ThirdIsEarlier::default()), ..Site::new() };
    let stores = [1, 2, 3].map(|id| mixed.open(id, same).unwrap());
    stores[..2].iter().for_each(assert_refused);
    drop(stores);

    // Member 3 is down, and may come back with the earlier release.
    let site = Site { data: mixed.data, ..Site::new() };
    let stores = [1, 2].map(|id| site.open(id, same).unwrap());
    assert_refused(&stores[0]);
    let third = site.open(3, same).unwrap();
    until("a guarded batch", || guarded(&stores[0]));
    drop((stores, third));

    // From now on a majority is enough, also after a restart.
    for store in &[1, 2].map(|id| site.open(id, same).unwrap()) {
        until("a guarded batch without member 3", || guarded(store));
    }
}
