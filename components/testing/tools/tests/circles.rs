//! The top-level modules of a crate import each other in one direction.
//!
//! A module is a file or a folder in `src/`. It imports another one by `crate::`, or by enough `super::` to reach the
//! root. A name that `lib.rs` re-exports counts for the module that has it. Comments, tests and `lib.rs` do not count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;

use tools::{FOLDERS, files, root};

/// The crates that have a circle. The list may only become shorter.
const TANGLED: &[&str] = &["apply", "embed", "engine", "net", "observe", "runtime", "snapshot", "transport"];

/// For each module, the modules that it imports, each with a file that does so.
type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a str>>;

/// A source without its comments and its module of tests.
fn code(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap()).collect();
    let begins_tests = |two: &[&str]| two[0] == "#[cfg(test)]" && two[1].contains("mod ") && two[1].ends_with('{');
    lines[..lines.windows(2).position(begins_tests).unwrap_or(lines.len())].join("\n")
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The first name of a path, or of each path in braces: `a` and `d` of `{a::{b, c}, d}`.
fn first_names(path: &str) -> Vec<&str> {
    let (mut starts, mut depth) = (vec![0], 0);
    for (at, letter) in path.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        if depth <= 0 {
            break;
        }
        starts.extend((depth == 1 && "{,".contains(letter)).then_some(at + 1));
    }
    starts.into_iter().filter_map(|at| path[at..].trim_start().split(|letter| !is_in_name(letter)).next()).collect()
}

/// The path of a file's module: `a`, `b` for `a/b.rs` and for `a/b/mod.rs`.
fn module_path(file: &str) -> Vec<&str> {
    file.trim_end_matches(".rs").split('/').filter(|part| *part != "mod").collect()
}

/// `sources` are the files of `src/`, each with its [`code`].
fn imports(sources: &BTreeMap<String, String>) -> Imports<'_> {
    let modules: BTreeSet<&str> =
        sources.keys().map(|file| module_path(file)[0]).filter(|name| *name != "lib").collect();
    let mut owners = BTreeMap::new();
    for path in sources["lib.rs"].split("use ").skip(1).filter_map(|rest| rest.split(';').next()) {
        let mut names =
            path.trim_start_matches("crate::").split(|letter| !is_in_name(letter)).filter(|name| !name.is_empty());
        if let Some(module) = names.next().filter(|name| modules.contains(name)) {
            owners.extend(names.map(|name| (name, module)));
        }
    }
    owners.extend(modules.iter().map(|module| (*module, *module)));

    let mut imports = Imports::new();
    for (file, code) in sources.iter().filter(|(file, _)| *file != "lib.rs" && !module_path(file).contains(&"tests")) {
        let own = module_path(file);
        for prefix in ["crate::".to_owned(), "super::".repeat(own.len())] {
            let found = code.match_indices(&prefix).map(|(at, _)| at);
            let found = found.filter(|at| !code[..*at].ends_with(|letter| is_in_name(letter) || ":$".contains(letter)));
            let names = found.flat_map(|at| first_names(&code[at + prefix.len()..]));
            for other in names.filter_map(|name| owners.get(name)).filter(|other| **other != own[0]) {
                imports.entry(own[0]).or_default().entry(other).or_insert(file);
            }
        }
    }
    imports
}

/// A shortest circle, as `a (file) -> b (file) -> a`.
fn circle(imports: &Imports<'_>) -> Option<String> {
    let through = |start: &str| {
        let (mut open, mut seen) = (VecDeque::from([(start, 0, String::new())]), BTreeSet::new());
        while let Some((module, length, text)) = open.pop_front() {
            for (other, file) in imports.get(module).into_iter().flatten() {
                let text = format!("{text}{module} ({file}) -> ");
                if *other == start {
                    return Some((length, text + start));
                }
                open.extend(seen.insert(other).then_some((*other, length + 1, text)));
            }
        }
        None
    };
    imports.keys().filter_map(|start| through(start)).min().map(|(_, text)| text)
}

#[test]
fn the_modules_of_a_crate_import_in_one_direction() {
    let mut faults = Vec::new();
    for directory in FOLDERS.iter().flat_map(|folder| root().join("components").join(folder).read_dir().unwrap()) {
        let directory = directory.unwrap();
        let (name, src) = (directory.file_name().into_string().unwrap(), directory.path().join("src"));
        if !src.join("lib.rs").exists() {
            continue;
        }
        let source = |file: String| (file.clone(), code(&fs::read_to_string(src.join(file)).unwrap()));
        let sources = files(&src).into_iter().filter(|file| file.ends_with(".rs")).map(source).collect();
        match (circle(&imports(&sources)), TANGLED.contains(&name.as_str())) {
            (Some(circle), false) => faults.push(format!("{name} has a circle of imports: {circle}")),
            (None, true) => faults.push(format!("{name} has no circle: take it out of TANGLED")),
            _ => {}
        }
    }
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn a_circle_is_named_with_its_files() {
    let with = |file: &str, text: &str| {
        let sound = [
            ("lib.rs", "pub use top::{Top, other};"),
            ("top.rs", "use crate::{\n    middle::{Top, x},\n    Error,\n};"),
            ("middle/mod.rs", "use super::bottom::Bottom;"),
        ];
        let files = sound.into_iter().chain([("bottom/mod.rs", ""), (file, text)]);
        circle(&imports(&files.map(|(file, text)| (file.to_owned(), code(text))).collect()))
    };
    let expected = "bottom (bottom/a.rs) -> top (top.rs) -> middle (middle/mod.rs) -> bottom";
    for import in ["use crate::top::Top;", "use crate::{Error, Top};", "fn f() { super::super::other() }"] {
        assert_eq!(with("bottom/a.rs", import).as_deref(), Some(expected), "{import}");
    }
    for harmless in ["/// [`crate::Top`]", "use super::top;", "#[cfg(test)]\nmod tests {\nuse crate::Top;"] {
        assert_eq!(with("bottom/a.rs", harmless), None, "{harmless}");
    }
    assert_eq!(with("bottom/tests.rs", "use crate::Top;"), None);
}
