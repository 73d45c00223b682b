//! TiKV's client for Go against a cluster of real processes: what the program in `tests/client_go` checks. Where there
//! is no Go, or the program's modules cannot be fetched, these tests print that they are skipped. Each builds the
//! program before its time begins: the first build on a machine takes as long as it takes.

pub mod program;

use std::process::Stdio;

use net::CertificateFiles;
use program::Program;

use crate::support;
use crate::support::foreign;
use crate::support::lookups::Lookups;
use crate::support::placement::Placement;
use crate::support::process::{DIFFERS, Process};
use crate::support::secured::Secured;
use crate::support::settings::seed;
use crate::support::{Cluster, ClusterShape};

/// How much the memory of a store may grow by a transaction of 100 MB, when its engines keep little.
const LARGE_GROWTH_BYTES: u64 = 100_000_000;

/// Every raw request, and then a load during which the store that leads the coordinator is killed and comes back.
#[test]
fn raw_requests_over_the_kill_of_a_store() {
    let Some(program) = Program::build() else { return };
    support::run(async { check(&program, "raw", &mut Cluster::start(cut_evenly().hosted()).await).await });
}

/// Every raw request of a client that compresses its messages.
#[test]
fn compressed_requests() {
    let Some(program) = Program::build() else { return };
    support::run(async { check(&program, "compressed", &mut Cluster::start(cut_evenly()).await).await });
}

/// Messages as large as the client makes them, with its largest page of pairs and with many large values at once.
#[test]
fn large_messages() {
    let Some(program) = Program::build() else { return };
    support::run(async { check(&program, "sizes", &mut Cluster::start(cut_evenly()).await).await });
}

/// Timestamps over a kill of the coordinator, which gives them.
#[test]
fn timestamps_over_the_kill_of_the_coordinator() {
    let Some(program) = Program::build() else { return };
    support::run(async { check(&program, "timestamps", &mut Cluster::start(cut_evenly()).await).await });
}

/// Splits and moves in every way that clients and people have, under a load, over the kill of one of four stores.
#[test]
#[ignore = "make test-long runs it"]
fn regions_split_and_move_over_the_kill_of_a_store() {
    let Some(program) = Program::build() else { return };
    support::run(async {
        // Operators go on with the next report of their region.
        let shape = ClusterShape::default()
            .setting("RAFTSTORE__PD_HEARTBEAT_INTERVAL_MS", 500)
            .setting("RAFTSTORE__PD_STORE_HEARTBEAT_INTERVAL_MS", 300)
            .setting("RAFTSTORE__CONSISTENCY_CHECK_INTERVAL_MS", 1000);
        let mut cluster = Cluster::start(shape).await;
        cluster.add_store().await;
        let lookups = Lookups::start(&cluster.coordinator.address, seed()).await;
        check(&program, "moves", &mut cluster).await;
        println!("{} look-ups by newer requests", lookups.finish().await);
        let placement = Placement::of(&cluster).await;
        placement.settled_on(&placement.ids(&cluster.stores).await).await;
        cluster.stores.iter().for_each(|store| store.assert_never_told(DIFFERS));
    });
}

/// Every way to use transactions, as the first client of a cluster that has no kind yet.
#[test]
fn transactions_in_every_style() {
    let Some(program) = Program::build() else { return };
    support::run(async {
        let shape = ClusterShape { split_keys: Vec::new(), ..ClusterShape::default() }
            .setting("RAFTSTORE__PD_HEARTBEAT_INTERVAL_MS", 500);
        let mut cluster = Cluster::start(shape).await;
        // The program puts leaders where it needs them.
        Placement::of(&cluster).await.pause_schedulers().await;
        check(&program, "transactions", &mut cluster).await;
    });
}

/// Reads at followers, and then stale reads at the timestamps of commits and at the one that the stores propose.
#[test]
fn followers_serve_transactions() {
    let Some(program) = Program::build() else { return };
    support::run(async {
        // The keys of the program's one-phase commits must share a region.
        let shape = ClusterShape { split_keys: vec!["m".to_owned()], ..ClusterShape::default() };
        let mut cluster = Cluster::start(shape.transactional()).await;
        let mut before = 0.0;
        for mode in ["followers", "stale"] {
            check(&program, mode, &mut cluster).await;
            let mut served = 0.0;
            for store in 0..cluster.stores.len() {
                served += cluster.metric(store, r#"raftyard_txn_replica_reads_total{type="served""#).await;
            }
            println!("in the mode {mode}, followers have served {} reads", served - before);
            assert!(served > before, "no follower has served a read in the mode {mode}");
            before = served;
        }
    });
}

/// No store holds a whole transaction in its memory.
#[test]
#[ignore = "make test-long runs it"]
fn a_transaction_of_100_mb_commits_with_bounded_memory() {
    let Some(program) = Program::build() else { return };
    support::run(async {
        // The engines' memory has bounds of its own. Small ones leave the requests' memory to be seen.
        let shape = (cut_evenly().transactional())
            .setting("RAFTSTORE__ENTRY_CACHE_BYTES", 256 << 10)
            .setting("LOG_ENGINE__MEMTABLE_BYTES", 4 << 20)
            .setting("LOG_ENGINE__BLOCK_CACHE_BYTES", 4 << 20)
            .setting("STATE_ENGINE__MEMTABLE_BYTES", 4 << 20)
            .setting("STATE_ENGINE__BLOCK_CACHE_BYTES", 4 << 20);
        // Else jemalloc keeps freed pages for ten seconds, and they count as used.
        let place = |process: Process, _| process.variable("MALLOC_CONF", "dirty_decay_ms:0");
        let mut cluster = Cluster::start_placed(shape, place).await;
        let before: Vec<_> = cluster.stores.iter().map(Process::peak_memory).collect();
        check(&program, "large", &mut cluster).await;
        for (store, before) in cluster.stores.iter().zip(before) {
            let peak = store.peak_memory();
            println!("{}: {} MB before, {} MB at the peak", store.name, before / 1_000_000, peak / 1_000_000);
            assert!(peak - before < LARGE_GROWTH_BYTES, "{} has grown too much", store.name);
        }
    });
}

/// Encrypted connections, with certificates that are good, bad or missing.
#[test]
fn client_go_speaks_tls_and_shows_certificates() {
    let Some(program) = Program::build() else { return };
    support::run(async {
        let cluster = Secured::start().await;
        let client = |files: &CertificateFiles| {
            let mut command = program.command(&cluster.endpoints(), "secured");
            foreign::secure(&mut command, files);
            command.stdin(Stdio::null()).output().unwrap()
        };
        let served = client(&cluster.client);
        assert!(served.status.success(), "{}", String::from_utf8_lossy(&served.stderr));
        let none = CertificateFiles { ca: cluster.client.ca.clone(), ..Default::default() };
        let missing = [("missing", none, "certificate")];
        for (name, files, reason) in cluster.refused().into_iter().chain(missing) {
            let output = client(&files);
            let told = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(!output.status.success() && told.contains("the client cannot be made"), "{name}: {told}");
            // The client keeps the cause to itself.
            cluster.assert_told_why(reason).await;
        }
    });
}

/// Borders of regions all over the alphabet.
fn cut_evenly() -> ClusterShape {
    ClusterShape { split_keys: ('b'..='z').step_by(2).map(String::from).collect(), ..ClusterShape::default() }
}

/// Runs the program in a mode.
async fn check(program: &Program, mode: &str, cluster: &mut Cluster) {
    foreign::check(program.command(&cluster.endpoints(), mode), cluster).await;
}
