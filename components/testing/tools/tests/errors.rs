//! `raftyard explain` has every error code of the sources and of the releases, and no other. Each has the words of its
//! message, a cause and a remedy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// The page that the program and the library include.
const PAGE: &str = "components/front/embed/src/error_codes.md";

/// The codes of all releases. Logs and old programs keep them, so none may leave the page. A release adds its new ones.
#[allow(clippy::single_range_in_vec_init, reason = "each is a list of ranges")]
const RELEASED: &[(&str, &[RangeInclusive<u32>])] = &[
    ("APPLY", &[1..=4]),
    ("BACKUP", &[1..=17]),
    ("CLI", &[1..=6, 20..=20, 30..=31]),
    ("CLIENT", &[1..=5]),
    ("COORDINATOR", &[1..=15, 17..=41]),
    ("CTL", &[1..=32, 60..=61, 80..=81, 90..=91, 100..=102]),
    ("DATA", &[1..=3]),
    ("EMBED", &[1..=10]),
    ("ENGINE", &[1..=9]),
    ("EXPLAIN", &[1..=1]),
    ("FEED", &[1..=3]),
    ("HOSTED", &[1..=12]),
    ("PD", &[1..=9]),
    ("PLACEMENT", &[1..=17]),
    ("PLAY", &[1..=17]),
    ("RECOVERY", &[1..=10]),
    ("REQUEST", &[1..=9, 11..=14]),
    ("SERVER", &[1..=17]),
    ("SNAPSHOT", &[1..=3, 11..=16, 21..=23, 31..=31, 41..=45, 51..=55, 61..=65, 71..=72, 81..=81, 91..=92]),
    ("STORE", &[1..=9]),
    ("TXN", &[1..=11, 20..=24]),
];

fn released() -> impl Iterator<Item = String> {
    RELEASED.iter().flat_map(|(area, numbers)| {
        numbers.iter().cloned().flatten().map(move |number| format!("RY-{area}-{number:03}"))
    })
}

/// What stands in messages for what changes.
const GAP: &str = "…";

/// A source file without its tests, and with its messages as the page writes them.
struct Source {
    path: PathBuf,
    text: String,
}

impl Source {
    fn new(path: PathBuf, text: &str) -> Self {
        let text = text.split("#[cfg(test)]").next().unwrap().split("#[test]").next().unwrap();
        Self { path, text: with_gaps(&with_frozen_words(joined(text))) }
    }
}

/// Without the breaks of long strings.
fn joined(text: &str) -> String {
    let mut parts = text.split("\\\n");
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |joined, part| joined + part.trim_start())
}

/// With the words of each constant of `types::frozen_words` that a message names.
fn with_frozen_words(text: String) -> String {
    let constants = std::fs::read_to_string(tools::root().join("components/base/types/src/frozen_words.rs")).unwrap();
    let constants = constants
        .lines()
        .filter_map(|line| line.strip_prefix("pub const ")?.strip_suffix("\";")?.split_once(": &str = \""));
    constants.fold(text, |text, (name, words)| text.replace(&format!("{{{name}}}"), words))
}

/// With a gap for each `{…}` that holds no other one.
fn with_gaps(text: &str) -> String {
    let mut left = text;
    let mut shown = String::new();
    while let Some(open) = left.find('{') {
        let inside = &left[open + 1..];
        match inside.find(['{', '}', '\n']) {
            Some(end) if inside[end..].starts_with('}') => {
                shown += &left[..open];
                shown += GAP;
                left = &inside[end + 1..];
            }
            _ => {
                shown += &left[..=open];
                left = inside;
            }
        }
    }
    shown + left
}

/// The strings of a source that are codes.
fn codes(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').filter(|string| {
        let number = string.strip_prefix("RY-").and_then(|rest| rest.split_once('-')).map(|(_, number)| number);
        number.is_some_and(|number| number.len() == 3 && number.bytes().all(|digit| digit.is_ascii_digit()))
    })
}

fn read_sources(folder: &Path, sources: &mut Vec<Source>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        if path.is_dir() {
            if name != "tests" {
                read_sources(&path, sources);
            }
        } else if name.ends_with(".rs") && name != "tests.rs" {
            let text = std::fs::read_to_string(&path).unwrap();
            sources.push(Source::new(path, &text));
        }
    }
}

/// A terminal shows the text, so a link would lead nowhere.
fn is_sentence(text: &str) -> bool {
    text.split(' ').count() >= 4 && text.ends_with('.') && !text.contains("](")
}

/// What is wrong with a page; one line for each fault.
fn faults(page: &str, sources: &[Source]) -> Vec<String> {
    let mut faults = Vec::new();
    let mut made: BTreeMap<&str, &Source> = BTreeMap::new();
    for source in sources {
        for code in codes(&source.text) {
            if let Some(other) = made.insert(code, source) {
                faults.push(format!("{code} stands in {} and in {}", other.path.display(), source.path.display()));
            }
        }
    }
    let mut explained = BTreeSet::new();
    for row in page.lines().filter_map(|line| line.strip_prefix("| RY-")) {
        let cells: Vec<&str> = row.trim_end_matches(" |").split(" | ").collect();
        let code = format!("RY-{}", cells[0]);
        let message = cells[1];
        if !matches!(cells[2..], [cause, remedy] if is_sentence(cause) && is_sentence(remedy)) {
            faults.push(format!("{code} needs a cause and a remedy, in whole sentences and without links"));
        }
        match made.get(code.as_str()) {
            None if released().any(|released| released == code) => {}
            None => faults.push(format!("{code} is explained, and no source has it")),
            Some(source) => {
                let words = message.strip_prefix('`').and_then(|message| message.strip_suffix('`'));
                let same = |words: &str| source.text.contains(words.strip_suffix(GAP).unwrap_or(words));
                if !words.map_or(message == "varies", same) {
                    faults.push(format!("{code} has another message in {}: {message}", source.path.display()));
                }
            }
        }
        if !explained.insert(code.clone()) {
            faults.push(format!("{code} is explained twice"));
        }
    }
    let missing = made.keys().filter(|code| !explained.contains(**code));
    faults.extend(missing.map(|code| format!("{code} is not explained")));
    faults
}

#[test]
fn the_page_explains_every_code() {
    let root = tools::root();
    let mut sources = Vec::new();
    read_sources(&root.join("src"), &mut sources);
    for component in
        tools::FOLDERS.iter().flat_map(|folder| std::fs::read_dir(root.join("components").join(folder)).unwrap())
    {
        let folder = component.unwrap().path().join("src");
        if folder.exists() {
            read_sources(&folder, &mut sources);
        }
    }
    let faults = faults(&std::fs::read_to_string(root.join(PAGE)).unwrap(), &sources);
    assert!(faults.is_empty(), "{PAGE}:\n{}", faults.join("\n"));
}

#[test]
fn no_released_code_has_left_the_page() {
    let page = std::fs::read_to_string(tools::root().join(PAGE)).unwrap();
    let gone = Vec::from_iter(released().filter(|code| !page.contains(&format!("\n| {code} |"))));
    assert!(gone.is_empty(), "{PAGE} must keep {gone:?}: move their rows to \"Only in earlier releases\"");
}

#[test]
fn each_fault_is_found() {
    let text = "#[error(\"disk {name} is \\\n    gone: {cause}\")]\nErrorCode(\"RY-DISK-001\") // as RY-DISK-009\n#[cfg(test)] \"RY-X-001\"";
    let source = || Source::new(PathBuf::from("disk.rs"), text);
    let row = "| RY-DISK-001 | `disk … is gone: …` | The disk was removed. | Put the disk back. |";
    assert_eq!(faults(row, &[source()]), [""; 0]);
    assert_eq!(faults("", &[source()]), ["RY-DISK-001 is not explained"]);
    assert_eq!(faults(&format!("{row}\n{row}"), &[source()]), ["RY-DISK-001 is explained twice"]);
    assert_eq!(faults(row, &[source(), source()]), ["RY-DISK-001 stands in disk.rs and in disk.rs"]);
    assert_eq!(faults(&row.replace("gone", "lost"), &[source()]).len(), 1);
    for no_remedy in ["", "Internal.", "See the [page of disks](disks.md)."] {
        assert_eq!(faults(&row.replace("Put the disk back.", no_remedy), &[source()]).len(), 1, "{no_remedy}");
    }
    let old = format!("{row}\n| RY-DISK-002 | varies | The disk is old. | Buy a new disk. |");
    assert_eq!(faults(&old, &[source()]), ["RY-DISK-002 is explained, and no source has it"]);
}
