//! The shape of the workspace: which crate may know which, and what each is forbidden to call.
//!
//! The folders of `components/` are the layers; this test holds them against what `cargo metadata` says. Rules on
//! normal and build dependencies keep the product's shape. Dev-dependencies may go sideways too, since a crate's tests
//! may need its neighbour, but never up: a test that needs a crate from above belongs to that crate, or to the root's
//! `tests/`.
//!
//! The checks are functions over a [`Graph`] and over file contents, so that the tests at the end can show that each of
//! them fails when it should.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cargo_metadata::{DependencyKind, MetadataCommand, Package};
use tools::{DETERMINISTIC, FOLDERS, directory_of, root};

/// The layers from the lowest to the highest, each with its crates in ranks. A layer is a folder of `components/`, and
/// the last one is the root of the workspace. An edge may point only to a lower layer, or to a lower rank of the same
/// layer.
const LAYERS: &[(&str, &[&[&str]])] = &[
    ("base", &[&["types"], &["proto", "observe", "engine"], &["runtime"]]),
    (
        "machines",
        &[
            &["lease", "routes", "rights"],
            &["layer"],
            &["region", "apply", "placement", "overview", "mvcc"],
            &["metadata"],
        ],
    ),
    ("drivers", &[&["snapshot", "txn"], &["store", "backup", "etcd"], &["node", "standby"], &["coordinator"]]),
    ("io", &[&["net", "engine_rocks", "folders"], &["transport", "client"]]),
    ("front", &[&["embed", "services", "raftyard_db"], &["server"]]),
    ("testing", &[&["testkit", "tools", "raftyard-proto-generator", "features"], &["sim"], &["raftyard_sim"]]),
    (ROOT, &[&["raftyard"]]),
];

const ROOT: &str = "the root";

/// The tests of every layer may use these, so they use no crate of the workspace.
const FOR_ALL_TESTS: &[&str] = &["testkit", "tools"];

/// Dependencies that only a few crates may name.
struct Reserved {
    dependencies: &'static [&'static str],
    only: &'static [&'static str],
    /// Whether dev-dependencies obey the rule too.
    in_tests: bool,
    why: &'static str,
}

const RESERVED: &[Reserved] = &[
    Reserved {
        dependencies: &["rocksdb", "librocksdb-sys"],
        only: &["engine_rocks"],
        in_tests: true,
        why: "everything above the engines speaks their traits",
    },
    Reserved {
        dependencies: &["raft", "raft-proto", "protobuf"],
        only: &["engine", "region", "apply", "store", "engine_rocks"],
        in_tests: false,
        why: "raft's messages travel as opaque bytes; its protobuf 2 stays where entries are handled",
    },
    Reserved {
        dependencies: &["tonic", "tonic-prost", "tonic-prost-build", "tonic-health", "hyper", "axum", "h2", "tower"],
        only: &["proto", "net", "client", "transport", "services", "server"],
        in_tests: false,
        why: "the network is an outer layer; `proto` needs it for the generated stubs alone",
    },
    Reserved {
        dependencies: &["tokio", "tokio-stream", "tokio-util", "async-std", "smol", "rayon", "threadpool"],
        only: &["runtime", "net", "client", "transport", "services", "server", "folders", "raftyard", "testkit"],
        in_tests: false,
        why: "these start threads",
    },
    Reserved {
        dependencies: &["slog-async"],
        only: &["observe"],
        in_tests: false,
        why: "it starts the one logging thread",
    },
    Reserved {
        dependencies: &["engine_rocks"],
        only: &["embed", "server", "raftyard"],
        in_tests: true,
        why: "the store takes any engine, and the tests of machines and drivers do not wait for RocksDB",
    },
    Reserved {
        dependencies: &["client", "transport"],
        only: &["services", "server", "raftyard_db", "raftyard"],
        in_tests: false,
        why: "a store's data path needs neither",
    },
    Reserved {
        dependencies: &["testkit", "tools", "features"],
        only: &[],
        in_tests: false,
        why: "these serve tests alone",
    },
    Reserved {
        dependencies: &["tikv-client"],
        only: &["raftyard"],
        in_tests: true,
        why: "a foreign client, here to test against",
    },
];

/// What a deterministic crate may not depend on outside its tests.
const UNDETERMINED: &[&str] = &["rand", "fastrand", "getrandom", "uuid", "ahash", "chrono", "time", "tempfile"];

/// The machines that perform no IO, and what would let them.
const SANS_IO: &[&str] = &["types", "routes", "rights", "region", "apply", "placement", "overview", "metadata"];
const IO: &[&str] = &["runtime", "crossbeam-channel", "parking_lot", "libc", "rustix", "engine_rocks"];

/// Transactions stand on the public seam alone, as an embedder's own layer does. So they, and their tests, use none of
/// the store's inner crates.
const ON_THE_SEAM: &[&str] = &["mvcc", "txn", "backup", "etcd", "standby"];
const BEHIND_THE_SEAM: &[&str] = &["region", "apply", "snapshot", "store"];

/// Crates in which threads start.
const THREADED: &[&str] = &["runtime", "transport", "server", "tools"];

/// What [`DETERMINISTIC`] crates must have banned at the least, beside the root's bans.
const DETERMINISTIC_BANS: &[&str] = &[
    "std::time::Instant::now",
    "std::time::Instant::elapsed",
    "std::time::SystemTime::now",
    "std::hash::RandomState",
    "std::env::var",
    "std::collections::HashMap",
    "std::collections::HashSet",
];

/// What the root must have banned at the least; the first are what [`THREADED`] crates are free of.
const THREAD_BANS: &[&str] =
    &["std::thread::spawn", "std::thread::scope", "std::thread::Builder::spawn", "std::thread::Builder::spawn_scoped"];
const COMMON_BANS: &[&str] = &[
    "std::thread::sleep",
    "rocksdb::DBCommon::flush",
    "rocksdb::DBCommon::flush_opt",
    "rocksdb::DBCommon::flush_cf",
    "rocksdb::DBCommon::flush_cf_opt",
];

/// A feature that no build for users may have, and the only crate whose tests may ask for it.
struct TestFeature {
    name: &'static str,
    in_tests_of: &'static str,
    what: &'static str,
}

const TEST_FEATURES: &[TestFeature] = &[
    TestFeature { name: "planted", in_tests_of: "sim", what: "planted bugs" },
    TestFeature { name: "failpoints", in_tests_of: "raftyard", what: "fail points" },
];

/// One dependency as a manifest declares it.
struct Edge {
    from: String,
    to: String,
    /// A dev-dependency.
    test: bool,
    /// What it asks for.
    features: Vec<String>,
}

/// A feature of a crate, and what it switches on.
struct Feature {
    of: String,
    name: String,
    enables: Vec<String>,
}

/// The workspace's crates and everything that they declare, third-party crates included.
struct Graph {
    /// Each crate with the folder in which it lies.
    crates: BTreeMap<String, String>,
    edges: Vec<Edge>,
    features: Vec<Feature>,
}

impl Graph {
    /// The workspace that this test belongs to. Manifests suffice: nothing is resolved, so no network is needed.
    fn of_workspace() -> Self {
        let metadata = MetadataCommand::new().manifest_path(root().join("Cargo.toml")).no_deps().exec().unwrap();
        let mut graph = Self { crates: BTreeMap::new(), edges: Vec::new(), features: Vec::new() };
        // Code knows a crate of ours by the name of its library; its package has a longer one, for a registry.
        let packages = metadata.workspace_packages();
        let library =
            |package: &Package| package.targets.iter().find(|target| target.is_lib()).map(|lib| lib.name.clone());
        let names: BTreeMap<String, String> = packages
            .iter()
            .map(|package| (package.name.to_string(), library(package).unwrap_or_else(|| package.name.to_string())))
            .collect();
        for package in packages {
            let from = names[package.name.as_str()].clone();
            let directory = package.manifest_path.as_std_path().strip_prefix(root().join("components"));
            let folder = directory.map_or(ROOT, |directory| directory.iter().next().unwrap().to_str().unwrap());
            graph.crates.insert(from.clone(), folder.to_owned());
            // It repeats the dev-dependencies of the other crates, and nothing is built from it.
            if from == "features" {
                continue;
            }
            graph.edges.extend(package.dependencies.iter().map(|dependency| Edge {
                from: from.clone(),
                to: names.get(&dependency.name).unwrap_or(&dependency.name).clone(),
                test: dependency.kind == DependencyKind::Development,
                features: dependency.features.clone(),
            }));
            let feature = |(name, enables): (&String, &Vec<String>)| Feature {
                of: from.clone(),
                name: name.clone(),
                enables: enables.clone(),
            };
            graph.features.extend(package.features.iter().map(feature));
        }
        graph
    }

    /// A small graph for the tests of the checks: `from -> to`, or `from ~> to` for a dev-dependency; `to` may ask for
    /// a feature, as in `types/planted`.
    fn parse(edges: &[&str]) -> Self {
        let edges: Vec<Edge> = edges
            .iter()
            .map(|edge| {
                let parts: Vec<&str> = edge.split(' ').collect();
                let (to, feature) = parts[2].split_once('/').map_or((parts[2], None), |(to, name)| (to, Some(name)));
                let features = feature.into_iter().map(str::to_owned).collect();
                Edge { from: parts[0].to_owned(), to: to.to_owned(), test: parts[1] == "~>", features }
            })
            .collect();
        let crates = positions().map(|at| (at.name.to_owned(), at.folder.to_owned())).collect();
        Self { crates, edges, features: Vec::new() }
    }

    /// Every workspace crate that `start` is built from, itself included.
    fn built_from(&self, start: &str) -> BTreeSet<&str> {
        let mut reached = BTreeSet::new();
        let mut open = vec![self.crates.get_key_value(start).unwrap().0.as_str()];
        while let Some(name) = open.pop() {
            if reached.insert(name) {
                let built = self.edges.iter().filter(|edge| edge.from == name && !edge.test);
                open.extend(built.map(|edge| edge.to.as_str()).filter(|to| self.crates.contains_key(*to)));
            }
        }
        reached
    }
}

/// Where [`LAYERS`] has a crate.
struct Position {
    name: &'static str,
    folder: &'static str,
    /// Layer and rank; `None` is below all others.
    height: Option<(usize, usize)>,
}

fn positions() -> impl Iterator<Item = Position> {
    LAYERS.iter().enumerate().flat_map(|(layer, &(folder, ranks))| {
        let names = ranks.iter().enumerate().flat_map(|(rank, names)| names.iter().map(move |name| (rank, *name)));
        names.map(move |(rank, name)| Position {
            name,
            folder,
            height: (!FOR_ALL_TESTS.contains(&name)).then_some((layer, rank)),
        })
    })
}

fn position(name: &str) -> Option<Position> {
    positions().find(|at| at.name == name)
}

/// What is wrong with the graph; one sentence for each fault.
fn faults(graph: &Graph) -> Vec<String> {
    let mut faults = misplaced_crates(graph);
    faults.extend(graph.edges.iter().filter_map(upward_edge));
    faults.extend(graph.edges.iter().flat_map(reserved_edge));
    faults.extend(graph.edges.iter().filter_map(undetermined_edge));
    faults.extend(graph.edges.iter().filter_map(edge_past_the_seam));
    faults.extend(network_below_embed(graph));
    faults.extend(graph.edges.iter().flat_map(test_feature_edge));
    faults.extend(graph.features.iter().flat_map(hidden_test_feature));
    faults
}

/// A dependency that brings a test's feature into what users run, or into the tests of others.
fn test_feature_edge(edge: &Edge) -> Vec<String> {
    let Edge { from, to, test, features } = edge;
    let asked = TEST_FEATURES.iter().filter(|feature| features.iter().any(|asked| asked == feature.name));
    let forbidden = asked.filter(|feature| !(*test && from == feature.in_tests_of));
    forbidden
        .map(|TestFeature { in_tests_of, what, .. }| {
            format!("{from} asks {to} for {what}; only {in_tests_of}'s tests may")
        })
        .collect()
}

/// A feature that switches a test's feature on under another name: by default, or in passing.
fn hidden_test_feature(feature: &Feature) -> Vec<String> {
    let Feature { of, name, enables } = feature;
    let enabled = |test: &&TestFeature| enables.iter().any(|enabled| enabled.rsplit('/').next() == Some(test.name));
    let hidden = TEST_FEATURES.iter().filter(enabled).filter(|test| name != test.name);
    hidden.map(|test| format!("{of}'s feature {name} switches on {}: only {:?} may", test.what, test.name)).collect()
}

/// Crates without a layer or in the folder of another layer, and layers without a crate.
fn misplaced_crates(graph: &Graph) -> Vec<String> {
    let misplaced = graph.crates.iter().filter_map(|(name, folder)| match position(name) {
        None => Some(format!("{name} has no layer: add it to LAYERS here and to ARCHITECTURE.md")),
        Some(at) => (at.folder != folder).then(|| format!("{name} lies in {folder}, and its layer is {}", at.folder)),
    });
    let gone = positions().filter(|at| !graph.crates.contains_key(at.name));
    misplaced.chain(gone.map(|at| format!("{} is in LAYERS but not in the workspace", at.name))).collect()
}

fn upward_edge(edge: &Edge) -> Option<String> {
    let (from, to) = (position(&edge.from)?, position(&edge.to)?);
    let allowed = if edge.test { to.height <= from.height } else { to.height < from.height };
    let direction = if edge.test { "upwards" } else { "upwards or sideways" };
    (!allowed).then(|| format!("{} ({}) depends {direction} on {} ({})", from.name, from.folder, to.name, to.folder))
}

fn reserved_edge(edge: &Edge) -> Vec<String> {
    RESERVED
        .iter()
        .filter(|rule| rule.in_tests || !edge.test)
        .filter(|rule| rule.dependencies.contains(&edge.to.as_str()) && !rule.only.contains(&edge.from.as_str()))
        .map(|rule| format!("{} names {}; only {:?} may: {}", edge.from, edge.to, rule.only, rule.why))
        .collect()
}

fn undetermined_edge(edge: &Edge) -> Option<String> {
    let is = |names: &[&str], name: &String| names.contains(&name.as_str());
    let undetermined = is(DETERMINISTIC, &edge.from) && is(UNDETERMINED, &edge.to);
    let performs_io = is(SANS_IO, &edge.from) && is(IO, &edge.to);
    (!edge.test && (undetermined || performs_io))
        .then(|| format!("{} is a pure machine and must not depend on {}", edge.from, edge.to))
}

fn edge_past_the_seam(Edge { from, to, .. }: &Edge) -> Option<String> {
    let is_past = ON_THE_SEAM.contains(&from.as_str()) && BEHIND_THE_SEAM.contains(&to.as_str());
    is_past.then(|| format!("{from} names {to}, which lies behind the seam: use `layer`"))
}

/// A program that embeds a store links no server: what `embed` is built from names no gRPC, and asks `proto` for no
/// services, which alone bring it there.
fn network_below_embed(graph: &Graph) -> Vec<String> {
    let network = ["tonic", "hyper", "axum", "client", "transport", "services", "server"];
    let embedded = graph.built_from("embed");
    graph
        .edges
        .iter()
        .filter(|edge| !edge.test && edge.from != "proto" && embedded.contains(edge.from.as_str()))
        .filter(|edge| network.contains(&edge.to.as_str()) || edge.features.iter().any(|feature| feature == "services"))
        .map(|edge| format!("embed knows the network through {}, which names {}", edge.from, edge.to))
        .collect()
}

/// The paths that a clippy.toml bans: one `path = "…"` a line.
fn bans(clippy_toml: &str) -> BTreeSet<&str> {
    let entries = clippy_toml.lines().map(str::trim_start).filter(|line| !line.starts_with('#'));
    entries.filter_map(|line| line.split_once("path = \"")?.1.split('"').next()).collect()
}

/// The bans of the clippy.toml that clippy reads for a crate: its own, else the root's.
fn bans_of(name: &str) -> String {
    let own = directory_of(name).map(|directory| directory.join("clippy.toml"));
    read(own.as_deref().filter(|own| root().join(own).exists()).unwrap_or(Path::new("clippy.toml")))
}

fn read(path: &Path) -> String {
    let path = root().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

/// Bans that a crate's clippy.toml lacks, and thread bans that it has lost without being one of [`THREADED`].
fn missing_bans<'a>(name: &str, root_bans: &BTreeSet<&'a str>, own_bans: &BTreeSet<&str>) -> Vec<&'a str> {
    let excused = |ban: &str| THREADED.contains(&name) && THREAD_BANS.contains(&ban);
    let deterministic: &[&str] = if DETERMINISTIC.contains(&name) { DETERMINISTIC_BANS } else { &[] };
    let required = root_bans.iter().chain(deterministic);
    required.copied().filter(|ban| !own_bans.contains(ban) && !excused(ban)).collect()
}

#[test]
fn the_workspace_keeps_its_layers() {
    let graph = Graph::of_workspace();
    assert!(graph.edges.len() > positions().count(), "cargo metadata reported almost no dependencies");
    let faults = faults(&graph);
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

/// Cargo's own view, because features decide it.
#[test]
fn the_client_builds_without_raft_and_rocksdb() {
    let words = "tree --offline --package raftyard-db --edges normal,build --prefix none".split(' ');
    let output =
        std::process::Command::new(env!("CARGO")).args(words).current_dir(root()).output().expect("cargo runs");
    let tree = String::from_utf8_lossy(&output.stdout);
    let names = BTreeSet::from_iter(tree.lines().filter_map(|line| line.split(' ').next()));
    assert!(names.contains("raftyard-txn"), "{output:?}");
    for unwanted in ["raft", "raft-proto", "protobuf", "librocksdb-sys", "bindgen"] {
        assert!(!names.contains(unwanted), "the client needs {unwanted}");
    }
}

#[test]
fn no_crate_lost_a_ban() {
    let root_toml = read(Path::new("clippy.toml"));
    let root_bans = bans(&root_toml);
    let known = COMMON_BANS.iter().chain(THREAD_BANS);
    let lost: Vec<_> = known.filter(|ban| !root_bans.contains(*ban)).collect();
    assert!(lost.is_empty(), "the root's clippy.toml lacks {lost:?}");

    let members = positions().map(|at| at.name).filter(|name| *name != "raftyard");
    let missing: BTreeMap<_, _> = members
        .map(|name| (name, bans_of(name)))
        .map(|(name, own)| (name, missing_bans(name, &root_bans, &bans(&own)).join(", ")))
        .filter(|(_, missing)| !missing.is_empty())
        .collect();
    assert!(missing.is_empty(), "bans missing from components/*/*/clippy.toml: {missing:#?}");
}

#[test]
fn deterministic_crates_share_one_list_of_bans() {
    let shared = bans_of("types");
    for name in DETERMINISTIC {
        assert!(bans_of(name) == shared, "the clippy.toml of {name} is not the one of `types`: link it");
    }
}

/// A bare machine builds everything: no crate of the lock file looks for a TLS library there.
#[test]
fn nothing_needs_a_tls_library_on_the_machine() {
    let lock = read(Path::new("Cargo.lock"));
    let packages: BTreeSet<&str> = lock.lines().filter_map(|line| line.strip_prefix("name = ")).collect();
    assert!(packages.contains("\"rocksdb\""), "Cargo.lock was not understood");
    for unwanted in ["\"openssl\"", "\"openssl-sys\"", "\"native-tls\""] {
        assert!(!packages.contains(unwanted), "{unwanted} is in Cargo.lock: see who brings it with `cargo tree -i`");
    }
}

#[test]
fn a_sound_graph_has_no_faults() {
    let graph = Graph::parse(&[
        "proto -> types",
        "proto -> tonic",
        "region -> proto",
        "region -> raft",
        "region ~> apply",
        "engine_rocks -> rocksdb",
        "store -> region",
        "store ~> testkit",
        "store ~> tempfile",
        "transport -> node",
        "embed -> store",
        "server -> embed",
        "server -> tokio",
    ]);
    assert_eq!(faults(&graph), Vec::<String>::new());
}

#[test]
fn each_bad_edge_is_a_fault() {
    for (edge, expected) in [
        ("types -> engine", "types (base) depends upwards or sideways on engine (base)"),
        ("region -> apply", "region (machines) depends upwards or sideways on apply (machines)"),
        ("store ~> server", "store (drivers) depends upwards on server (front)"),
        ("overview -> client", "overview (machines) depends upwards or sideways on client (io)"),
        ("store ~> sim", "store (drivers) depends upwards on sim (testing)"),
        ("testkit -> types", "testkit (testing) depends upwards or sideways on types (base)"),
        ("store -> rocksdb", "store names rocksdb"),
        ("store ~> rocksdb", "store names rocksdb"),
        ("server -> raft", "server names raft"),
        ("store -> tonic", "store names tonic"),
        ("coordinator -> tokio", "coordinator names tokio"),
        ("store -> engine_rocks", "store names engine_rocks"),
        ("snapshot ~> engine_rocks", "snapshot names engine_rocks"),
        ("store -> testkit", "store names testkit"),
        ("store -> client", "store names client"),
        ("txn -> region", "txn names region, which lies behind the seam"),
        ("txn -> store", "txn names store, which lies behind the seam"),
        ("mvcc ~> region", "mvcc names region, which lies behind the seam"),
        ("region -> rand", "region is a pure machine and must not depend on rand"),
        ("apply -> runtime", "apply is a pure machine and must not depend on runtime"),
    ] {
        let faults = faults(&Graph::parse(&[edge]));
        assert!(faults.iter().any(|fault| fault.starts_with(expected)), "{edge}: {faults:?}");
    }
}

#[test]
fn a_network_far_below_embed_is_a_fault() {
    let graph = Graph::parse(&["embed -> store", "store -> runtime", "runtime -> axum"]);
    let expected = "embed knows the network through runtime, which names axum";
    assert!(faults(&graph).iter().any(|fault| fault == expected));

    let services = Graph::parse(&["embed -> store", "store -> proto/services"]);
    assert_eq!(faults(&services), ["embed knows the network through store, which names proto"]);

    let tests_only = Graph::parse(&["embed -> store", "store -> runtime", "runtime ~> axum"]);
    assert_eq!(faults(&tests_only), Vec::<String>::new());
}

#[test]
fn features_of_tests_stay_in_tests() {
    for (edge, what) in [
        ("store -> types/planted", "planted bugs"),
        ("raftyard ~> types/planted", "planted bugs"),
        ("raftyard -> sim/planted", "planted bugs"),
        ("raftyard -> server/failpoints", "fail points"),
        ("server ~> store/failpoints", "fail points"),
    ] {
        let faults = faults(&Graph::parse(&[edge]));
        assert!(faults.iter().any(|fault| fault.contains(what)), "{edge}: {faults:?}");
    }
    let sound = ["sim -> types", "sim ~> types/planted", "raftyard ~> server/failpoints"];
    assert_eq!(faults(&Graph::parse(&sound)), Vec::<String>::new());

    let faults = |of: &str, name: &str, enables: &str| {
        let (of, name, enables) = (of.to_owned(), name.to_owned(), vec![enables.to_owned()]);
        hidden_test_feature(&Feature { of, name, enables }).len()
    };
    assert_eq!(faults("sim", "default", "planted"), 1);
    assert_eq!(faults("store", "fast", "types/planted"), 1);
    assert_eq!(faults("server", "default", "failpoints"), 1);
    assert_eq!(faults("sim", "planted", "types/planted"), 0);
    assert_eq!(faults("server", "failpoints", "store/failpoints"), 0);
}

#[test]
fn crates_and_layers_must_match() {
    let mut graph = Graph::parse(&[]);
    graph.crates.remove("apply");
    graph.crates.insert("helpers".to_owned(), "base".to_owned());
    let faults = faults(&graph);
    assert_eq!(faults.len(), 2);
    assert!(faults[0].starts_with("helpers has no layer") && faults[1].starts_with("apply is in LAYERS"));
}

#[test]
fn a_crate_must_lie_in_the_folder_of_its_layer() {
    let mut graph = Graph::parse(&[]);
    graph.crates.insert("apply".to_owned(), "io".to_owned());
    assert_eq!(faults(&graph), ["apply lies in io, and its layer is machines"]);
    assert_eq!(LAYERS.iter().map(|(folder, _)| *folder).collect::<Vec<_>>(), [FOLDERS, &[ROOT]].concat());
}

#[test]
fn a_lost_ban_is_noticed() {
    let root_bans = BTreeSet::from(["std::thread::sleep", "std::thread::spawn"]);
    let own = bans("{ path = \"std::thread::sleep\", reason = \"\" },\n# { path = \"std::thread::spawn\" }");
    assert_eq!(own, BTreeSet::from(["std::thread::sleep"]));
    assert_eq!(missing_bans("embed", &root_bans, &own), ["std::thread::spawn"]);
    assert_eq!(missing_bans("server", &root_bans, &own), [""; 0]);
    assert!(missing_bans("region", &root_bans, &own).contains(&"std::time::Instant::now"));
}
