//! A program that embeds stores, with the paths of `raftyard` alone: it sets options, brings a network of its own,
//! shares a page of metrics, and is told when a store fails.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use cargo_metadata::{DependencyKind, MetadataCommand};
use raftyard::parts::region::RegionMessage;
use raftyard::parts::store::{ReadResponder, Shipment};
use raftyard::parts::types::RequestHeader;
use raftyard::request::{RegionRequest, RegionResponder};
use raftyard::{
    ColumnFamily, Compression, Config, Error, ErrorCode, KeyRange, Level, LocalNetwork, LogEngineConfig, Member,
    Network, Registry, RequestError, Role, ScanOptions, Sealed, Settings, StateEngineConfig, Store, StoreConfig,
    StoreFailure, StoreHandle, StoreId, StoreState, TcpNetwork, TcpOptions, WriteBatch, closure_logger, layer,
};

/// A network that counts the requests which it carries.
#[derive(Default)]
struct Counted {
    inner: LocalNetwork,
    calls: AtomicUsize,
}

impl Network for Counted {
    fn join(&self, member: Member) {
        self.inner.join(member);
    }

    fn leave(&self, store: &StoreHandle) {
        self.inner.leave(store);
    }

    fn send(&self, to: StoreId, message: Sealed<RegionMessage>) -> bool {
        self.inner.send(to, message)
    }

    fn carry(&self, to: StoreId, shipment: Sealed<Shipment>) {
        self.inner.carry(to, shipment);
    }

    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.inner.call(to, request, responder);
    }

    fn snapshot(&self, to: StoreId, header: Sealed<RequestHeader>, responder: ReadResponder) {
        self.inner.snapshot(to, header, responder);
    }
}

#[test]
fn a_program_brings_its_own_network_and_settings() {
    const MEMBERS: [StoreId; 3] = [StoreId(1), StoreId(2), StoreId(3)];
    let (data, network, registry) = (tempfile::tempdir().unwrap(), Arc::new(Counted::default()), Registry::new());
    let open = |id: StoreId| {
        let config = Config::new(id, data.path().join(id.to_string()), network.clone());
        let settings = Settings { cache_bytes: 8 << 20, ..Default::default() };
        let config = config.settings(settings).metrics(registry.clone()).members(MEMBERS).split_keys(["m"]);
        Store::open(config.first_start(true)).unwrap()
    };
    let stores = MEMBERS.map(open);
    for store in &stores {
        store.put("fruit", "apple").wait().unwrap();
    }
    // One of them leads the region: the other two had to ask.
    assert!(network.calls.load(Ordering::Relaxed) >= 2);
    let regions = stores[0].regions();
    assert_eq!(regions.len(), 2);
    assert!(stores.iter().any(|store| store.regions()[0].role == Role::Leader));

    // A batch over the border is refused with a code that programs can compare.
    let family = ColumnFamily::Default;
    let across = stores[0].batch(WriteBatch::new().put(family, "a", "1").put(family, "z", "1")).wait().unwrap_err();
    assert_eq!(across.code(), ErrorCode("RY-EMBED-003"));
    let too_long = stores[0].put(vec![b'a'; 1 << 20], "").wait().unwrap_err();
    assert!(matches!(too_long, Error::Refused(RequestError::Invalid { .. })), "{too_long}");
    let found = stores[1].scan(KeyRange::new("a", "z"), ScanOptions { limit: 5, ..Default::default() }).wait().unwrap();
    assert_eq!(found.len(), 1);

    // All stores stand on one page, among the program's own metrics.
    let text = "# HELP fruit_bytes How much fruit there is.\n# TYPE fruit_bytes gauge\nfruit_bytes 3\n".to_owned();
    let page = text + &registry.gather_text();
    for store in 1..=3 {
        let line = format!("raftyard_regions{{store=\"{store}\"}} 2");
        assert!(page.lines().any(|shown| shown == line), "{line} is not in\n{page}");
    }
    check_metrics(&page);
}

/// A network without any knowledge of layers carries their calls.
#[test]
fn a_programs_own_network_carries_a_layer() {
    use crate::queue::{Command, Queues, call};

    let (data, network, members) = (tempfile::tempdir().unwrap(), Arc::new(Counted::default()), [1, 2].map(StoreId));
    let config = |id: StoreId| Config::new(id, data.path().join(id.to_string()), network.clone()).members(members);
    let stores = members.map(|id| Store::open(config(id).layer(Queues).first_start(true)).unwrap());
    for host in stores.iter().map(|store| store.host().unwrap()) {
        let push = || futures::executor::block_on(call(&host, "q", Command::Push("tea".into())));
        testkit::wait::until("a push", || push().is_ok());
    }
    assert!(network.calls.load(Ordering::Relaxed) >= 1);
}

/// The example `queue` names the other types of `raftyard::layer`. This compiles if the rest of the signatures have
/// paths there too.
#[expect(dead_code, reason = "the compiler is the test")]
fn a_layer_needs_no_other_module<L: layer::Layer>(
    host: &layer::Host<L>,
    turn: &layer::Turn<'_>,
    error: layer::ReadError,
) {
    let _: (Vec<layer::Led>, &Arc<dyn layer::Executor>) = (host.led(b"", 1), host.executor());
    let _sleep: layer::BoxFuture<'static, ()> = host.sleep(Duration::ZERO);
    let _: Result<layer::Cursor<'_>, layer::ReadError> = turn.iter(ColumnFamily::Write, layer::IterRange::default());
    let _: Vec<layer::Mutation> = layer::WriteBatch::marked(layer::Growth::Frees).mutations;
    if let layer::ReadError::Engine(layer::EngineError::Record { source, .. }) = error {
        let _: layer::DecodeError = source;
    }
}

/// Has Prometheus' own linter look at a page, where it is installed.
fn check_metrics(page: &str) {
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let Ok(mut promtool) = promtool.spawn() else {
        println!("skipped: promtool is not installed, and did not check the metrics");
        return;
    };
    promtool.stdin.take().unwrap().write_all(page.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn store_and_network_share_a_registry() {
    let (data, metrics, me) = (tempfile::tempdir().unwrap(), Registry::new(), StoreId(1));
    let options = TcpOptions { metrics: metrics.clone(), ..Default::default() };
    let network = TcpNetwork::start([(me, "127.0.0.1:0")], options).unwrap();
    let config = Config::new(me, data.path(), network).metrics(metrics.clone()).first_start(true);
    let store = Store::open(config).unwrap();
    let page = store.metrics().gather_text();
    for name in ["raftyard_regions{", "raftyard_grpc_connections{"] {
        assert!(page.contains(name), "{name} is not in\n{page}");
    }
    check_metrics(&page);
}

/// A store of its own in `data`. Its memtables are small: it needs new files soon.
fn lone(data: &Path) -> Config {
    let log = LogEngineConfig { memtable_bytes: 256 << 10, ..Default::default() };
    let state = StateEngineConfig { memtable_bytes: 256 << 10, compression: Compression::None, ..Default::default() };
    Config::new(StoreId(1), data.join("store"), Arc::new(LocalNetwork::new()))
        .store_config(StoreConfig { upkeep_interval: Duration::from_millis(50), ..Default::default() })
        .engines(log, state)
        .first_start(true)
}

/// Takes a store's directory away, and writes until the store notices.
fn lose_disk(store: &Store, data: &Path) {
    std::fs::rename(data.join("store"), data.join("gone")).unwrap();
    let value = vec![7; 64 << 10];
    let noticed = |key: u64| store.put(format!("{key:04}"), value.clone()).wait().is_err() && store.failure().is_some();
    assert!((0..1000).any(noticed), "the store goes on without a disk");
}

#[test]
fn a_store_that_fails_tells_its_program() {
    let data = tempfile::tempdir().unwrap();
    let ((tell, told), (log, logged)) = (channel::<StoreFailure>(), channel());
    let logger = closure_logger(Level::Critical, move |_, line| log.send(line.to_owned()).unwrap());
    let config = lone(data.path()).logger(logger).on_failure(move |failure| tell.send(failure.clone()).unwrap());
    let store = Store::open(config).unwrap();
    store.put("fruit", "apple").wait().unwrap();
    assert_eq!((store.state(), store.failure()), (StoreState::Serving, None));
    assert!(told.try_recv().is_err());

    lose_disk(&store, data.path());
    let failure = told.recv_timeout(Duration::from_secs(30)).unwrap();
    assert_eq!(failure.code(), ErrorCode("RY-ENGINE-001"), "{failure}");
    assert_eq!((store.state(), store.failure()), (StoreState::Failed, Some(failure.clone())));
    let refused = store.put("fruit", "pear").wait().unwrap_err();
    assert!(matches!(&refused, Error::Stopped(cause) if *cause == failure), "{refused}");
    assert_eq!(refused.code(), failure.code());
    // The log has the code, too: for programs that only log.
    assert!(logged.try_iter().any(|line: String| line.contains(failure.code().0)));
    assert_eq!(store.events().wait().next(), None);
    // Once, however much fails behind the first error.
    assert!(told.try_recv().is_err());
}

#[test]
fn a_failure_without_a_logger_is_on_standard_error() {
    const IN_CHILD: &str = "FAIL_WITHOUT_A_LOGGER";
    if std::env::var_os(IN_CHILD).is_some() {
        let data = tempfile::tempdir().unwrap();
        lose_disk(&Store::open(lone(data.path())).unwrap(), data.path());
        return;
    }
    let mut program = Command::new(std::env::current_exe().unwrap());
    program.args(["--exact", "public_api::a_failure_without_a_logger_is_on_standard_error"]);
    let output = program.env(IN_CHILD, "1").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    let line = said.lines().find(|line| line.starts_with("raftyard: [FATAL]"));
    assert!(line.is_some_and(|line| line.contains("RY-ENGINE-001")), "{said}");
}

/// Every type that a signature names has a path in its own crate, says rustc's lint `unnameable_types`. So all types
/// have one in `raftyard::parts` if all crates are there whose types may stand in signatures.
#[test]
fn every_crate_behind_the_api_is_exported() {
    /// Crates that only bodies of functions name, or whose names `raftyard::table` has.
    const INSIDE: &[&str] = &[
        "base64",
        "bcrypt",
        "crc32fast",
        "crossbeam-channel",
        "fail",
        "farmhash",
        "foundationdb-tuple",
        "futures",
        "humantime",
        "libc",
        "librocksdb-sys",
        "mvcc",
        "object_store",
        "parking_lot",
        "postcard",
        "prost",
        "protobuf",
        "raft",
        "reqwest",
        "rights",
        "ring",
        "rocksdb",
        "rustc-hash",
        "rustix",
        "rustls",
        "semver",
        "serde",
        "serde_json",
        "slog-async",
        "subtle",
        "thiserror",
        "tokio",
        "tonic",
        "tonic-prost",
        "xxhash-rust",
        "zstd-safe",
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let source = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    // Third-party crates are exported by the crate that uses them in its signatures.
    let exports: Vec<String> = ["front/embed/src/parts.rs", "base/observe/src/lib.rs", "machines/region/src/lib.rs"]
        .iter()
        .map(|path| source(&format!("components/{path}")))
        .flat_map(|text| {
            text.split("\npub use ")
                .skip(1)
                .filter_map(|rest| Some(rest.split_once(';')?.0.to_owned()))
                .collect::<Vec<_>>()
        })
        .collect();
    let is_exported = |name: &str| {
        let name = name.replace('-', "_");
        exports.iter().any(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == name))
    };
    let metadata = MetadataCommand::new().manifest_path(root.join("Cargo.toml")).no_deps().exec().unwrap();
    let packages = metadata.workspace_packages();
    // Our packages have longer names than their libraries.
    let library = |package: &str| {
        package.strip_prefix("raftyard-").map_or_else(|| package.to_owned(), |name| name.replace('-', "_"))
    };
    let (mut open, mut seen) = (vec!["embed".to_owned()], vec!["embed".to_owned()]);
    while let Some(name) = open.pop() {
        let Some(package) = packages.iter().find(|package| library(package.name.as_str()) == name) else { continue };
        for dependency in package.dependencies.iter().filter(|found| found.kind == DependencyKind::Normal) {
            let name = library(&dependency.name);
            if !seen.contains(&name) {
                seen.push(name.clone());
                open.push(name);
            }
        }
    }
    assert!(seen.iter().any(|name| name == "engine_rocks"), "{seen:?}");
    seen.retain(|name| name != "embed" && !INSIDE.contains(&name.as_str()) && !is_exported(name));
    assert!(seen.is_empty(), "raftyard::parts lacks {seen:?}; those that no public signature names belong into INSIDE");
}
