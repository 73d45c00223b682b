//! Reads between their confirmation and the engine: what may happen to the region meanwhile, their bounds, and long
//! ones beside short ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use bytes::Bytes;
use engine::memory::{Fault, FaultPoint, MemDisk};
use observe::metrics::store::{ProposalKind, Queue};
use prost::Message;
use proto::kvrpcpb::RawScanResponse;
use region::Role;
use runtime::spawn::ThreadSpawner;
use store::{Engines, Found, Query, ReadConfig, ReadRequest, Scan, Served, StoreConfig};
use types::{ColumnFamily, KeyRange, MemberChange, RequestError, Responder};

use crate::support::lone::{Read, lone, read, scan, write};
use crate::support::moves::{ask_split, change, config, split, taken};
use crate::support::{Answer, Cluster, SECOND, pairs};

fn get(key: &str) -> Query {
    Query::Get { family: ColumnFamily::Default, key: Bytes::copy_from_slice(key.as_bytes()) }
}

/// Asks the leader of the first region, and lets that confirm the read.
fn ask(cluster: &mut Cluster, query: Query, deadline: Option<types::Instant>) -> Answer<Read> {
    let (answer, leader) = (Answer::default(), cluster.leader(cluster.regions[0].id).unwrap());
    let slot: Answer<Read> = Arc::clone(&answer);
    let responder = Responder::new(move |read| {
        assert!(slot.lock().unwrap().replace(read).is_none(), "answered twice");
    });
    let header = cluster.header("key0000");
    cluster.handle(leader).query(ReadRequest { replica_read: false, header, query, deadline, budget: None }, responder);
    cluster.settle();
    answer
}

/// Three stores with one region, whose reads are confirmed and not served.
fn held(config: StoreConfig) -> (Cluster, usize) {
    let mut cluster = Cluster::with_config(3, 1, config);
    cluster.elect_all();
    cluster.put_all(&pairs(200, "before"));
    cluster.holds_reads = true;
    let leader = cluster.leader(cluster.regions[0].id).unwrap();
    (cluster, leader)
}

fn waiting(cluster: &Cluster, at: usize) -> usize {
    cluster.nodes[at].stepper.as_ref().unwrap().waiting_reads()
}

fn release(cluster: &mut Cluster) {
    cluster.holds_reads = false;
    cluster.settle();
}

#[test]
fn every_query_finds_what_is_there() {
    let (mut cluster, leader) = held(config());
    cluster.holds_reads = false;
    let mut found = |query| taken(&ask(&mut cluster, query, None)).unwrap().found;
    assert_eq!(found(get("key0050")).into_value().unwrap(), "before-1");
    assert_eq!(found(get("none")).into_value(), None);
    let keys = ["key0100", "none", "key0000"].map(Bytes::from).to_vec();
    let (several, _) = found(Query::MultiGet { family: ColumnFamily::Default, keys }).into_pairs();
    assert_eq!(several, [("key0100".into(), "before-2".into()), ("key0000".into(), "before-0".into())]);
    let all: Vec<(Bytes, Bytes)> =
        pairs(200, "before").into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    // More than one slice.
    assert_eq!(found(scan(1000)).into_pairs(), (all.clone(), true));
    assert_eq!(found(scan(200)).into_pairs(), (all.clone(), false));
    let sum = found(Query::Checksum { ranges: vec![KeyRange::all()] }).into_checksum();
    let bytes = all.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
    assert_eq!((sum.pairs, sum.bytes), (200, bytes));
    let halves = [KeyRange::new("key5", ""), KeyRange::new("", "key5")];
    assert_eq!(found(Query::Checksum { ranges: halves.to_vec() }).into_checksum(), sum, "in any order");
    let Found::Snapshot(snapshot) = found(Query::Snapshot) else { panic!("no snapshot") };
    assert_eq!(store::reads::get(&snapshot, ColumnFamily::Default, &all[7].0).unwrap().as_ref(), Some(&all[7].1));

    let metrics = cluster.nodes[leader].metrics.as_ref().unwrap();
    assert_eq!(metrics.request_duration[ProposalKind::Read].get_sample_count(), 8);
    assert_eq!(metrics.read_index_pending.get(), 0);
}

#[test]
fn reads_count_as_load_of_their_region() {
    let (mut cluster, leader) = held(config());
    cluster.holds_reads = false;
    let region = cluster.regions[0].id;
    let before = cluster.handle(leader).region_flow(region).unwrap();
    let served = cluster.handle(leader).served(region);
    assert!(served.puts > 0, "{served:?}");
    for query in [get("key0050"), get("none"), scan(150), Query::Snapshot] {
        taken(&ask(&mut cluster, query, None)).unwrap();
    }
    let flow = cluster.handle(leader).region_flow(region).unwrap().since(before);
    assert_eq!((flow.requests, flow.read_keys), (4, 151), "a snapshot is a request, without keys");
    let passed = cluster.handle(leader).served(region).since(served);
    assert_eq!(passed, Served { gets: 2, scans: 1, ..Served::default() });
}

#[test]
fn a_read_that_meets_a_split_is_told_whose_the_keys_are() {
    let (mut cluster, leader) = held(config());
    let reads =
        [get("key0050"), get("key9900"), scan(1000), Query::Snapshot].map(|query| ask(&mut cluster, query, None));
    assert_eq!(waiting(&cluster, leader), 4);
    split(&mut cluster, "key0000", &[("key3", 2)]);
    cluster.put_all(&pairs(200, "after"));
    assert!(reads.iter().all(|read| read.lock().unwrap().is_none()));
    release(&mut cluster);
    for read in reads {
        let Err(RequestError::EpochNotMatch { current, .. }) = taken(&read) else { panic!("served by the parent") };
        assert_eq!(current.len(), 2);
    }
}

/// No region owns the keys yet: the read waits, as one does that comes now.
#[test]
fn a_read_waits_for_a_split_that_is_on_its_way_through_apply() {
    let (mut cluster, leader) = held(config());
    let early = ask(&mut cluster, get("key0050"), None);
    cluster.holds_apply = true;
    let region = cluster.regions[0].clone();
    let divided = ask_split(&cluster, leader, &region, &[("key3", 2)]);
    cluster.settle();
    cluster.holds_reads = false;
    let late = ask(&mut cluster, get("key0050"), None);
    assert_eq!(waiting(&cluster, leader), 0);
    assert!(early.lock().unwrap().is_none() && late.lock().unwrap().is_none());
    cluster.holds_apply = false;
    cluster.settle();
    assert_eq!(taken(&divided).unwrap().len(), 2);
    for read in [early, late] {
        assert!(matches!(taken(&read), Err(RequestError::EpochNotMatch { .. })));
    }
}

/// A snapshot of the engine is enough: what happens behind it does not concern the read.
#[test]
fn a_long_read_goes_on_where_its_region_was_split() {
    let (mut cluster, leader) = held(config());
    let read = ask(&mut cluster, scan(1000), None);
    assert!(cluster.nodes[leader].stepper.as_mut().unwrap().step_reads());
    assert!(read.lock().unwrap().is_none() && waiting(&cluster, leader) == 1, "it was not over in one slice");
    split(&mut cluster, "key0000", &[("key3", 2)]);
    cluster.put_all(&pairs(200, "after"));
    release(&mut cluster);
    let answer = taken(&read).unwrap();
    let seen: BTreeMap<Bytes, Bytes> = answer.found.into_pairs().0.into_iter().collect();
    assert_eq!(answer.region.epoch.version, cluster.regions[0].epoch.version - 1);
    assert!(seen.len() == 200 && seen.values().all(|value| value.starts_with(b"before")));
}

#[test]
fn a_read_does_not_see_its_region_removed() {
    let (mut cluster, leader) = held(config());
    let reads = [get("key0050"), scan(1000)].map(|query| ask(&mut cluster, query, None));
    let region = cluster.regions[0].clone();
    let peer = *region.peer_on(cluster.nodes[leader].id).unwrap();
    change(&mut cluster, region.id, &[MemberChange::remove(peer.id, peer.store_id)]);
    cluster.tick_until("an empty store", |cluster| cluster.content(leader).is_empty());
    assert_eq!(waiting(&cluster, leader), 2);
    release(&mut cluster);
    for read in reads {
        let refused = taken(&read).unwrap_err();
        let elsewhere = matches!(refused, RequestError::RegionNotFound { .. } | RequestError::NotLeader { .. });
        assert!(elsewhere, "{refused}");
    }
}

#[test]
fn a_read_does_not_see_a_snapshot_in_the_place_of_its_region() {
    let mut config = config();
    config.region.max_log_bytes = 16 << 10;
    let (mut cluster, old) = held(config);
    let region = cluster.regions[0].id;
    let reads = [get("key0050"), scan(1000)].map(|query| ask(&mut cluster, query, None));
    cluster.isolate(old);
    cluster.tick_until("another leader", |cluster| cluster.leader(region).is_some_and(|at| at != old));
    let value = "v".repeat(2 << 10);
    for round in 0..40 {
        cluster.put_all(&BTreeMap::from([(format!("key{round:04}"), value.clone())]));
        cluster.tick();
    }
    let installed = |cluster: &Cluster| cluster.content(old).iter().any(|(_, value)| value.len() == 2 << 10);
    assert!(!installed(&cluster));
    let shipped = cluster.network.shipped();
    cluster.heal();
    cluster.tick_until("what the others have", |cluster| installed(cluster));
    assert!(cluster.network.shipped() > shipped, "the log was enough");
    assert_eq!(waiting(&cluster, old), 2);
    release(&mut cluster);
    for read in reads {
        assert!(matches!(taken(&read), Err(RequestError::NotLeader { .. })));
    }
}

#[test]
fn a_full_queue_is_busy_and_room_returns() {
    let reads = ReadConfig { max_quick: 2, max_long: 1, ..ReadConfig::default() };
    let (mut cluster, leader) = held(StoreConfig { reads, ..config() });
    let first = [(); 2].map(|()| ask(&mut cluster, get("key0050"), None));
    let busy = taken(&ask(&mut cluster, get("key0050"), None)).unwrap_err();
    assert!(matches!(busy, RequestError::ServerIsBusy { .. }) && busy.is_retryable(), "{busy}");
    let metrics = Arc::clone(cluster.nodes[leader].metrics.as_ref().unwrap());
    assert_eq!((metrics.queue_length[Queue::QuickRead].get(), metrics.channel_full[Queue::QuickRead].get()), (2, 1));
    release(&mut cluster);
    assert!(first.iter().all(|read| taken(read).is_ok()));

    cluster.holds_reads = true;
    let long = [(); 2].map(|()| ask(&mut cluster, scan(1000), None));
    // Each has its first slice; then one finds a place in the queue of long reads, and the other does not.
    let stepper = cluster.nodes[leader].stepper.as_mut().unwrap();
    assert!(stepper.step_reads() && stepper.step_reads());
    assert!(matches!(taken(&long[1]), Err(RequestError::ServerIsBusy { .. })));
    release(&mut cluster);
    assert!(taken(&long[0]).is_ok());
}

#[test]
fn a_read_ends_with_the_timeout_of_whoever_asked() {
    let (mut cluster, leader) = held(config());
    let deadline = Some(cluster.handle(leader).now() + SECOND);
    let (short, long) = (ask(&mut cluster, get("key0050"), deadline), ask(&mut cluster, scan(1000), deadline));
    let patient = ask(&mut cluster, get("key0050"), deadline.map(|deadline| deadline + 2 * SECOND));
    cluster.clock.advance(SECOND);
    release(&mut cluster);
    assert!(taken(&short).unwrap_err().to_string().contains("deadline") && taken(&patient).is_ok());
    assert!(taken(&long).is_err());

    cluster.holds_reads = true;
    let deadline = Some(cluster.handle(leader).now() + SECOND);
    let long = ask(&mut cluster, scan(1000), deadline);
    assert!(cluster.nodes[leader].stepper.as_mut().unwrap().step_reads());
    assert!(long.lock().unwrap().is_none());
    cluster.clock.advance(SECOND);
    release(&mut cluster);
    assert!(taken(&long).unwrap_err().to_string().contains("deadline"), "it had begun in time");
}

/// A store that is its own quorum, so it has a lease. Its workers do no reads.
fn leased() -> Cluster {
    let mut cluster = Cluster::with_config(1, 1, config());
    cluster.elect_all();
    cluster.put_all(&pairs(200, "before"));
    cluster.holds_reads = true;
    cluster
}

fn page(limit: usize) -> Scan {
    let Query::Scan(page) = scan(limit) else { unreachable!("`scan` gives a scan") };
    page
}

/// Whether the calling thread has answered a query.
fn is_inline(cluster: &mut Cluster, query: Query) -> bool {
    ask(cluster, query, None).lock().unwrap().is_some()
}

#[test]
fn a_forward_scan_of_one_range_begins_on_the_calling_thread() {
    let mut cluster = leased();
    assert!(is_inline(&mut cluster, scan(50)) && is_inline(&mut cluster, Query::EncodedScan(page(50))));
    let long = ask(&mut cluster, scan(1000), None);
    assert!(long.lock().unwrap().is_none());
    assert!(cluster.nodes[0].stepper.as_mut().unwrap().step_reads());
    assert_eq!(taken(&long).unwrap().found.into_pairs().0.len(), 200, "the worker had only the second slice");
    assert!(!is_inline(&mut cluster, Query::Scan(Scan { reverse: true, ..page(1) })));
    assert!(!is_inline(&mut cluster, Query::Scan(Scan { ranges: vec![KeyRange::all(); 2], ..page(1) })));
}

#[test]
fn a_request_finds_its_region_only_in_its_own_version() {
    let mut cluster = leased();
    let range = |cluster: &Cluster, header| Some(cluster.handle(0).addressed_region(&header)?.range.clone());
    let before = cluster.header("key0150");
    assert_eq!(range(&cluster, before), Some(cluster.region_of("key0150").range.clone()));
    split(&mut cluster, "key0150", &[("key0100", 50)]);
    let after = cluster.header("key0150");
    assert_eq!([before, after].map(|header| range(&cluster, header)), [None, Some(KeyRange::new("key0100", ""))]);
}

#[test]
fn scans_go_to_the_workers_until_a_deleted_range_is_flushed() {
    let mut cluster = leased();
    let delete = apply::build::delete_range(ColumnFamily::Default, KeyRange::new("", "key5"));
    let deleted = cluster.write(0, "key0000", apply::build::batch(vec![delete]));
    cluster.settle();
    taken(&deleted).unwrap();
    cluster.nodes[0].stepper.as_mut().unwrap().run_upkeep();
    assert!(!is_inline(&mut cluster, scan(1)) && is_inline(&mut cluster, get("key0050")));
    cluster.nodes[0].stepper.as_mut().unwrap().flush();
    assert!(is_inline(&mut cluster, scan(1)));
}

#[test]
fn an_encoded_scan_has_the_pairs_of_a_plain_one() {
    let mut cluster = leased();
    cluster.holds_reads = false;
    let mut found = |query| taken(&ask(&mut cluster, query, None)).unwrap().found;
    let backward = Scan { reverse: true, key_only: true, ..page(100) };
    for page in [page(0), page(50), page(1000), Scan { max_bytes: 100, ..page(50) }, backward] {
        let encoded_kvs = found(Query::EncodedScan(page.clone())).into_encoded();
        let sent = RawScanResponse { encoded_kvs, ..RawScanResponse::default() }.encode_to_vec();
        let received = RawScanResponse::decode(&sent[..]).unwrap().kvs.into_iter().map(|pair| (pair.key, pair.value));
        assert_eq!(received.collect::<Vec<_>>(), found(Query::Scan(page)).into_pairs().0);
    }
}

/// However many scans stand still, or wait for their turn.
#[test]
fn a_get_waits_for_no_long_read() {
    const TIMEOUT: Duration = Duration::from_secs(60);
    let disk = MemDisk::default();
    // Nothing else looks at the state engine.
    let (tick, never) = (Duration::from_millis(2), Duration::from_secs(3600));
    let mut config = StoreConfig { tick, upkeep_interval: never, ..StoreConfig::default() };
    config.split.check_interval = never;
    let long_threads = config.reads.long_threads;
    let (store, header) = lone(Engines::in_memory(&disk).unwrap(), config);
    let running = store.start(&ThreadSpawner).unwrap();
    let handle = running.handle();
    testkit::wait::until("a leader", || handle.region(header.region_id).unwrap().role == Role::Leader);
    let puts = (0..200).map(|number| apply::build::put(ColumnFamily::Default, format!("{number:03}"), "value"));
    write(&handle, header, puts.collect()).recv_timeout(TIMEOUT).unwrap();

    let (mut scans, mut stalls) = (Vec::new(), Vec::new());
    for _ in 0..long_threads {
        let ((stalled, stands), (release, released)) = (channel(), channel::<()>());
        let stall = move || {
            stalled.send(()).unwrap();
            // Until the other end is dropped.
            let _ = released.recv();
        };
        // A scan reads for the second time when a long worker has taken it over.
        disk.inject(FaultPoint::StateRead, 2, Fault::Stall(Box::new(stall)));
        scans.push(read(&handle, header, scan(1000)));
        stands.recv_timeout(TIMEOUT).unwrap();
        stalls.push(release);
    }
    scans.extend((0..20).map(|_| read(&handle, header, scan(1000))));
    for _ in 0..20 {
        let value = read(&handle, header, get("007")).recv_timeout(TIMEOUT).unwrap().unwrap().found;
        assert_eq!(value.into_value().unwrap(), "value");
    }
    assert!(scans.iter().all(|scan| scan.try_recv().is_err()));
    drop(stalls);
    for scan in scans {
        assert_eq!(scan.recv_timeout(TIMEOUT).unwrap().unwrap().found.into_pairs().0.len(), 200);
    }
    running.stop(&mut |_| {}).unwrap();
}
