//! The modules of the crate import in one direction.

use std::fs;
use std::path::Path;

/// The table in `src/lib.rs`, from top to bottom.
fn parts(sources: &Path) -> Vec<String> {
    let text = fs::read_to_string(sources.join("lib.rs")).unwrap();
    text.lines().filter_map(|line| Some(line.strip_prefix("//! | `")?.split('`').next()?.to_owned())).collect()
}

#[test]
fn a_part_imports_only_the_parts_above_it() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let parts = parts(&sources);
    assert_eq!(fs::read_dir(&sources).unwrap().count(), parts.len() + 1, "the table lacks a module");
    for (rank, part) in parts.iter().enumerate() {
        for file in fs::read_dir(sources.join(part)).unwrap().map(|entry| entry.unwrap().path()) {
            let text = fs::read_to_string(&file).unwrap();
            let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            for path in code.flat_map(|line| line.split("crate::").skip(1)) {
                let module = path.split("::").next().unwrap();
                assert!(parts[..rank].iter().any(|part| part == module), "{} uses crate::{path}", file.display());
            }
        }
    }
}
