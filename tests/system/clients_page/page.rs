//! The text of the page.

use std::fs;
use std::path::Path;

const PAGE: &str = "docs/clients.md";

/// A command of a `console` block, and the lines that the page shows below it.
pub struct Step<'a> {
    pub command: &'a str,
    pub output: Vec<&'a str>,
}

/// A file of the repository.
pub fn read(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap()
}

/// The page's only block of code in a language.
pub fn block(language: &str) -> String {
    let [only] = blocks(language);
    only
}

/// The page's blocks of code in a language. One more block would stay untested, so it is an error.
pub fn blocks<const N: usize>(language: &str) -> [String; N] {
    let page = read(PAGE);
    let blocks = page.split("```").skip(1).step_by(2);
    let blocks: Vec<_> = blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect();
    assert_eq!(blocks.len(), N, "{PAGE} must have {N} blocks of {language}");
    std::array::from_fn(|at| blocks[at].to_owned())
}

/// The text between backticks that has this beginning.
pub fn quoted(start: &str) -> String {
    let page = read(PAGE);
    let found = page.split('`').find(|text| text.starts_with(start));
    found.unwrap_or_else(|| panic!("{PAGE} lacks `{start}`")).to_owned()
}

/// The steps of a `console` block.
pub fn session(block: &str) -> Vec<Step<'_>> {
    let steps = block.split("$ ").skip(1).map(str::lines);
    steps.map(|mut lines| Step { command: lines.next().unwrap(), output: lines.collect() }).collect()
}

/// Replaces a part that the text must have exactly once.
pub fn replace_once(text: &str, part: &str, by: &str) -> String {
    assert_eq!(text.matches(part).count(), 1, "{part} must stand once in:\n{text}");
    text.replace(part, by)
}

/// Whether a line is as the page shows it. `…` stands for any text.
pub fn fits(line: &str, shown: &str) -> bool {
    let Some((start, later)) = shown.split_once('…') else { return line == shown };
    line.strip_prefix(start)
        .is_some_and(|rest| (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|end| fits(end, later)))
}

#[test]
fn a_line_fits_only_with_all_shown_parts_in_their_order() {
    assert!(fits("{a,b,c}", "{a…c}"));
    assert!(fits("{a}}", "{…}"));
    for line in ["{a,c", "x{a,c}", "{c,a}", "{a,c}x"] {
        assert!(!fits(line, "{…a…c}"), "{line}");
    }
}
