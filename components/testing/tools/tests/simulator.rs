//! The simulator's faults, profiles and checkers borrow its world. They add no method to `Simulation` or `World`.

use std::fs;

use tools::{files, root};

/// The files of the simulator that give methods to a type.
fn files_with_methods_of(name: &str) -> Vec<String> {
    let src = root().join("components/testing/sim/src");
    let opens_block = |line: &str| line.trim_start().starts_with("impl") && line.ends_with(&format!(" {name} {{"));
    files(&src)
        .into_iter()
        .filter(|file| fs::read_to_string(src.join(file)).unwrap().lines().any(opens_block))
        .collect()
}

#[test]
fn the_methods_of_the_simulation_are_in_one_file() {
    assert_eq!(files_with_methods_of("Simulation"), ["simulation.rs"]);
}

#[test]
fn the_methods_of_the_world_are_in_its_folder() {
    let files = files_with_methods_of("World");
    assert!(!files.is_empty() && files.iter().all(|file| file.starts_with("world/")), "{files:?}");
}
