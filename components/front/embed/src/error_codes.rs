//! The cause and the remedy of each error code. [`explain`] gives them to a program, and `raftyard explain CODE` prints
//! them.
//!
#![doc = include_str!("error_codes.md")]

use types::ErrorCode;

/// The text of this module's page. Each row of its tables is an [`Explanation`].
const PAGE: &str = include_str!("error_codes.md");

/// The meaning of an error code. The texts are Markdown, and later versions may change their words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explanation {
    /// The code.
    pub code: ErrorCode,
    /// The title of the code's group, such as "The command line".
    pub topic: &'static str,
    /// The fixed words of the message, with `…` for the parts that vary. `None` if the message has no fixed words.
    pub message: Option<&'static str>,
    /// Why the error happens.
    pub cause: &'static str,
    /// What to do.
    pub remedy: &'static str,
}

/// The explanation of a code, as in `explain(error.code())`. Each code of this version has one.
pub fn explain(code: ErrorCode) -> Option<Explanation> {
    all().find(|explanation| explanation.code == code)
}

/// The explanations of all codes, topic by topic.
pub fn all() -> impl Iterator<Item = Explanation> {
    PAGE.split("\n## ").flat_map(|section| {
        let topic = section.lines().next().unwrap_or_default();
        section.lines().filter_map(move |line| row(topic, line))
    })
}

fn row(topic: &'static str, line: &'static str) -> Option<Explanation> {
    let mut cells = line.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ");
    let code = ErrorCode(cells.next().filter(|cell| cell.starts_with("RY-"))?);
    let message = cells.next()?.strip_prefix('`').and_then(|words| words.strip_suffix('`'));
    let cause = cells.next()?;
    let remedy = cells.next()?;
    Some(Explanation { code, topic, message, cause, remedy })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_of_the_page_is_an_explanation() {
        assert_eq!(all().count(), PAGE.matches("\n| RY-").count());
        let full = explain(node::Error::Config(String::new()).code());
        assert_eq!(full.map(|full| (full.topic, full.message)), Some(("Embedded stores", Some("configuration: …"))));
    }
}
