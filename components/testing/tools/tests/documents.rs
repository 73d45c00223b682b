//! The documents stay true to the repository: the pages for users are short, each cited rule exists, and links and
//! paths lead somewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use tools::{files, root};

/// A page for users has one topic. The pages in `docs/internals` take the room that their subjects need.
const MAX_PAGE_BYTES: usize = 20_000;

/// A quoted name with one of these ends is a file of the repository.
const EXTENSIONS: &[&str] = &[".rs", ".md", ".toml", ".txt", ".proto", ".yml", ".sh"];

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap()
}

/// The files of the repository, without what builds and playgrounds leave there.
fn repository() -> Vec<String> {
    let directories = ["benches", "components", "docs", "etc", "examples", "proto", "scripts", "src", "tests"];
    let below = |name: &'static str| files(&root().join(name)).into_iter().map(move |file| format!("{name}/{file}"));
    let top = root().read_dir().unwrap().map(Result::unwrap).filter(|entry| entry.path().is_file());
    top.map(|entry| entry.file_name().into_string().unwrap()).chain(directories.into_iter().flat_map(below)).collect()
}

/// Whether a word is a capital letter and a number of one or two digits.
fn is_rule(word: &str) -> bool {
    matches!(word.as_bytes(), [b'A'..=b'Z', b'1'..=b'9'] | [b'A'..=b'Z', b'1'..=b'9', b'0'..=b'9'])
}

/// The rules that a page defines, each as `**D1 — Name.**`.
fn defined(page: &str) -> impl Iterator<Item = &str> {
    let bold = page.lines().filter_map(|line| line.trim_start_matches("- ").strip_prefix("**"));
    bold.filter_map(|text| Some(text.split_once(" — ")?.0)).filter(|word| is_rule(word))
}

/// The numbers that a text cites of the families with these letters.
fn cited<'a>(text: &'a str, families: &BTreeSet<&str>) -> BTreeSet<&'a str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"_\\%".contains(letter));
    words.filter(|word| is_rule(word) && families.contains(&word[..1])).collect()
}

/// The lines of a page outside of its blocks of code.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &str) -> BTreeSet<String> {
    let anchor = |line: &str| {
        let text = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        text.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The relative links of a page that lead to no file, or to no heading.
fn dead_links(file: &str, page: &str) -> Vec<String> {
    let is_dead = |link: &&str| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if path.is_empty() { root().join(file) } else { root().join(file).with_file_name(path) };
        !target.exists() || !anchor.is_empty() && !anchors(&fs::read_to_string(target).unwrap()).contains(anchor)
    };
    let prose = prose(page);
    let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    links.filter(|link| !link.contains(':')).filter(is_dead).map(str::to_owned).collect()
}

/// The quoted paths of a page that are not in the repository. A path may leave out its beginning, as in
/// `store/src/lib.rs`.
fn dead_paths(page: &str, repository: &[String]) -> Vec<String> {
    let is_path = |text: &&str| {
        let is_plain = text.chars().all(|letter| letter.is_alphanumeric() || "/._-@".contains(letter));
        let is_top = |name: &str| repository.iter().any(|file| file.starts_with(&format!("{name}/")));
        let is_folder =
            text.split_once('/').is_some_and(|(first, rest)| is_top(first) || is_top(rest.split('/').next().unwrap()));
        is_plain && !text.starts_with(['/', '.']) && (is_folder || EXTENSIONS.iter().any(|end| text.ends_with(end)))
    };
    let exists = |path: &&str| {
        let path = format!("/{}/", path.trim_end_matches('/'));
        repository.iter().any(|file| format!("/{file}/").contains(&path))
    };
    prose(page).split('`').skip(1).step_by(2).filter(is_path).filter(|path| !exists(path)).map(str::to_owned).collect()
}

#[test]
fn the_pages_for_users_are_short() {
    let is_page = |file: &String| file.starts_with("docs/") && file.ends_with(".md");
    for page in repository().into_iter().filter(is_page).filter(|page| !page.starts_with("docs/internals/")) {
        let bytes = read(&page).len();
        assert!(bytes <= MAX_PAGE_BYTES, "{page} has {bytes} bytes: move a topic to a page of its own");
    }
}

/// The numbers of the comment lines that have more than `width` columns. A row of a table cannot be wrapped.
fn wide_comments(text: &str, mark: &str, width: usize) -> Vec<usize> {
    let is_prose = |comment: &str| !comment.trim_start_matches(['/', '!', ' ']).starts_with('|');
    let is_wide = |line: &str| line.chars().count() > width && line.trim().strip_prefix(mark).is_some_and(is_prose);
    (1..).zip(text.lines()).filter(|(_, line)| is_wide(line)).map(|(number, _)| number).collect()
}

/// The stable rustfmt does not wrap comments.
#[test]
fn comments_keep_the_width_of_the_code() {
    assert_eq!(wide_comments("// ÷÷÷\n /// ab\n//! | a |\nlet a = 1;", "//", 6), [2]);
    let width = read("rustfmt.toml").lines().find_map(|line| line.strip_prefix("max_width = ")?.parse().ok()).unwrap();
    let mut wide = Vec::new();
    for file in repository().iter().filter(|file| !file.contains("/generated/")) {
        let mark = match file.rsplit('.').next() {
            Some("rs" | "proto" | "go" | "java" | "mjs" | "c") => "//",
            Some("toml" | "sh" | "yml" | "Makefile") => "#",
            _ if file.starts_with("scripts/") => "#",
            _ => continue,
        };
        wide.extend(wide_comments(&read(file), mark, width).iter().map(|line| format!("{file}:{line}")));
    }
    assert!(wide.is_empty(), "wrap these comments at {width} columns: {wide:#?}");
}

#[test]
fn each_cited_rule_is_defined_once() {
    let repository = repository();
    let texts = repository.iter().filter(|file| EXTENSIONS.iter().any(|end| file.ends_with(end)));
    let texts: BTreeMap<&String, String> =
        texts.filter(|name| *name != file!()).map(|file| (file, read(file))).collect();
    let (mut rules, mut faults) = (BTreeSet::new(), Vec::new());
    for (file, page) in texts.iter().filter(|(file, _)| file.ends_with(".md")) {
        for rule in defined(page) {
            if !rules.insert(rule) || !Path::new(file).starts_with("docs/internals/design") {
                faults.push(format!("{file} defines {rule}: a rule stands once, in docs/internals/design"));
            }
        }
    }
    let families: BTreeSet<&str> = rules.iter().map(|rule| &rule[..1]).collect();
    assert!(
        families.is_superset(&["D", "P", "Q", "V"].into()),
        "docs/internals/design has only the families {families:?}"
    );
    for (file, text) in &texts {
        faults.extend(
            cited(text, &families).difference(&rules).map(|rule| format!("{file} cites {rule}, which is not defined")),
        );
    }
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn the_links_and_paths_of_the_documents_exist() {
    let (repository, mut faults) = (repository(), Vec::new());
    for file in repository.iter().filter(|file| file.ends_with(".md")) {
        let page = read(file);
        // The scenarios name tests in a notation of their own, which `scenarios.rs` checks.
        let paths = if file == "tests/scenarios.md" { Vec::new() } else { dead_paths(&page, &repository) };
        let dead = dead_links(file, &page).into_iter().chain(paths);
        faults.extend(dead.map(|name| format!("{file} names {name}, which does not exist")));
    }
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn the_pages_of_remedies_exist() {
    let mut links = BTreeSet::new();
    for file in repository().iter().filter(|file| file.ends_with(".rs") && file.contains("src/")) {
        let code = read(file);
        let strings = code.split("\"docs/").skip(1).filter_map(|rest| rest.split('"').next());
        links.extend(
            strings.filter(|link| link.contains(".md#") && !link.contains(' ')).map(|link| format!("]({link})")),
        );
    }
    assert!(links.len() > 40, "{links:?}");
    assert_eq!(dead_links("docs/alerts.md", &String::from_iter(links)), [""; 0]);
}

#[test]
fn each_fault_of_a_document_is_found() {
    assert_eq!(defined("**D1 — Order.** Not D2.\n- **P10 — End.**\n**Note — x**").collect::<Vec<_>>(), ["D1", "P10"]);
    assert_eq!(cited("(D1, D99) X1 D100 3D2 %D4 `D3`", &["D"].into()), ["D1", "D3", "D99"].into());
    let links = "[a](../README.md#documentation) [b](../README.md#gone) [c](gone.md) [d](#the-command-line) [e](https://x/y.md)";
    assert_eq!(dead_links("docs/ctl.md", links), ["../README.md#gone", "gone.md"]);
    let repository = ["components/base/a/src/b.rs", "src/lib.rs"].map(str::to_owned);
    let page = "`a/src/b.rs` `b.rs` `a/src` `components/base/` `/status` `src/*.rs` `c.rs` `a/src/c` `components/io`\n```\n`d.rs`\n```";
    assert_eq!(dead_paths(page, &repository), ["c.rs", "a/src/c", "components/io"]);
}

/// Rustdoc compiles all other blocks of these pages.
#[test]
fn the_guides_for_embedding_show_whole_programs() {
    let mut parts = Vec::new();
    for file in repository().iter().filter(|file| file.starts_with("docs/embed") || file.ends_with("/job-queue.md")) {
        assert!(read("src/lib.rs").contains(&format!("include_str!(\"../{file}\")")), "no test compiles {file}");
        for block in read(file).split("```").skip(1).step_by(2).filter(|block| block.starts_with("rust")) {
            assert!(
                !block.lines().any(|line| line.trim_start().starts_with("# ")),
                "{file} has hidden lines:\n{block}"
            );
            parts.extend(block.strip_prefix("rust,ignore\n").map(str::to_owned));
        }
    }
    assert_eq!(parts.join("\n"), read("examples/jobs.rs").split_once("\n\n").unwrap().1);
}
