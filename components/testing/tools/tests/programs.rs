//! No test file is left out of the test programs, and a crate's tests need no build of their own.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cargo_metadata::MetadataCommand;
use tools::root;

/// The files and folders beside a `main.rs` or `mod.rs` that it does not declare, and those further down.
fn undeclared(parent: &Path) -> Vec<PathBuf> {
    let text = fs::read_to_string(parent).unwrap();
    let mut lost = Vec::new();
    for entry in parent.parent().unwrap().read_dir().unwrap() {
        let path = entry.unwrap().path();
        let inner = path.join("mod.rs");
        if inner.exists() {
            lost.extend(undeclared(&inner));
        } else if path == parent || path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let declaration = format!("mod {};", path.file_stem().unwrap().display());
        if !text.lines().any(|line| line.trim_start_matches("pub ") == declaration) {
            lost.push(path);
        }
    }
    lost
}

#[test]
fn every_test_file_is_in_a_program() {
    let metadata = MetadataCommand::new().manifest_path(root().join("Cargo.toml")).no_deps().exec().unwrap();
    let targets = metadata.packages.iter().flat_map(|package| &package.targets).filter(|target| target.test);
    let mains = targets.filter(|target| target.is_test()).map(|target| target.src_path.as_std_path());
    let lost: Vec<PathBuf> = mains.flat_map(undeclared).collect();
    assert!(lost.is_empty(), "no test of these files runs: declare them as modules: {lost:#?}");
}

/// Whether a module or one below it has a test. `children` is the directory of the modules that the file declares.
fn has_tests(file: &Path, children: &Path) -> bool {
    let text = fs::read_to_string(file).unwrap();
    let mut modules = text.lines().filter_map(|line| line.split_once("mod ")?.1.strip_suffix(';'));
    text.contains("#[cfg(test)]")
        || modules.any(|name| {
            let (folder, file) = (children.join(name), children.join(name).with_extension("rs"));
            has_tests(&if file.exists() { file } else { folder.join("mod.rs") }, &folder)
        })
}

#[test]
fn a_library_has_a_test_program_exactly_if_it_has_tests() {
    let metadata = MetadataCommand::new().manifest_path(root().join("Cargo.toml")).no_deps().exec().unwrap();
    for library in metadata.packages.iter().flat_map(|package| &package.targets).filter(|target| target.is_lib()) {
        let file = library.src_path.as_std_path();
        assert_eq!(library.test, has_tests(file, file.parent().unwrap()), "`test` in the [lib] of {}", library.name);
    }
}

#[test]
fn a_file_that_no_module_declares_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("inner")).unwrap();
    let files = [
        ("main.rs", "mod a;\npub mod inner;\n// mod b;"),
        ("a.rs", ""),
        ("b.rs", ""),
        ("c.txt", ""),
        ("inner/mod.rs", ""),
        ("inner/d.rs", ""),
    ];
    files.iter().for_each(|(name, text)| fs::write(path(name), text).unwrap());
    assert_eq!(BTreeSet::from_iter(undeclared(&path("main.rs"))), BTreeSet::from(["b.rs", "inner/d.rs"].map(path)));
}

/// Each package that is built for a selection, with its features.
fn features(selection: &[&str]) -> BTreeSet<String> {
    let tree = ["tree", "--locked", "--offline", "--prefix", "none", "--format", "{p} [{f}]"];
    let output = Command::new("cargo").args(tree).args(selection).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_crate_features_asks_for_all_features_of_the_workspace() {
    let (whole, alone) = (features(&["--workspace"]), features(&["--package", "raftyard-features"]));
    assert!(alone.len() > 100, "cargo tree reported almost no packages");
    // `make run` builds the root without the simulator.
    let other: Vec<&String> = alone.difference(&whole).filter(|line| !line.starts_with("raftyard ")).collect();
    assert!(
        other.is_empty(),
        "add the new dev-dependency to components/testing/features; these would be built twice: {other:#?}"
    );
}

#[test]
fn cargo_install_finds_one_program() {
    let metadata = MetadataCommand::new().manifest_path(root().join("Cargo.toml")).no_deps().exec().unwrap();
    let programs = metadata.packages.iter().flat_map(|package| &package.targets).filter(|target| target.is_bin());
    assert_eq!(Vec::from_iter(programs.map(|program| &program.name)), ["raftyard"]);
}

/// A crate at level "s" takes the generic code that its dependencies have compiled already.
#[test]
fn no_optimised_crate_stands_on_one_at_level_0() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let names = manifest.lines().filter_map(|line| line.strip_suffix(".opt-level = 0"));
    let as_in_tree = |name: &str| match name.trim_matches('"').split_once('@') {
        Some((name, version)) => format!("{name} v{version}."),
        None => format!("{name} "),
    };
    let at_level_0: Vec<String> = names.map(as_in_tree).collect();
    assert!(at_level_0.contains(&as_in_tree("raftyard-server")), "the profile was not understood");
    for top in ["raftyard-services", "raftyard-transport", "raftyard-embed", "raftyard-simulator"] {
        let mut below = features(&["--package", top, "--edges", "normal,no-proc-macro"]);
        below.retain(|line| at_level_0.iter().any(|name| line.starts_with(name)));
        assert!(below.is_empty(), "{top} would take unoptimised code from {below:?}");
    }
}
