//! The file of `raftyard ctl rule set`: JSON in UTF-8, with one rule or a list of rules.
//!
//! `from` and `to` are keys as everywhere in `ctl`. `start_key` and `end_key` are always hex, as over HTTP and in PD's
//! rules, but never encoded. So a written file means the same keys with and without `--hex`, unless it has `from` or
//! `to`.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use embed::parts::placement::MAX_RULES;
use overview::answers::HexBytes;
use overview::balance::{Constraint, Rule};
use serde::{Deserialize, Serialize};

use super::keys::{KeyError, Notation};

/// The largest file: the most rules of the largest size fit, with escaped keys.
const MAX_BYTES: usize = 8 << 20;

/// The name that stands for standard input.
const STANDARD_INPUT: &str = "-";

/// A file that gives no rules.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {fault}")]
pub struct RuleFileError {
    file: String,
    fault: Fault,
}

#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("the file cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("the file has more than {} MiB: is it a file of rules?", MAX_BYTES >> 20)]
    TooLarge,
    #[error("{0} rules are more than {MAX_RULES}: join the rules of neighbouring ranges")]
    TooMany(usize),
    #[error("the file is in UTF-16 or UTF-32: save it as UTF-8")]
    Wide,
    #[error("line {line} is not UTF-8: save the file as UTF-8")]
    NotUtf8 { line: usize },
    #[error(r#"the file is empty: write a rule such as {{"id": "logs", "from": "a", "to": "b", "replicas": 3}}"#)]
    Empty,
    #[error("{}", explained(.0))]
    Json(#[from] serde_json::Error),
    #[error("rule {number} ({id:?}): {flaw}")]
    Rule { number: usize, id: String, flaw: Flaw },
}

/// What is wrong with one rule.
#[derive(Debug, thiserror::Error)]
enum Flaw {
    #[error("in {0}, {1}")]
    Key(&'static str, KeyError),
    #[error("{0} and {1} name the same border: give one of them")]
    Twice(&'static str, &'static str),
    #[error("no key lies in its range: the start must be smaller than the end")]
    NoKeys,
    #[error("an earlier rule has the same id: give each rule its own")]
    SameId,
}

/// The words of the JSON reader, with the way out.
fn explained(error: &serde_json::Error) -> String {
    let text = error.to_string().replace("expected usize", "expected a whole number such as 3");
    let advice = if text.starts_with("invalid escape") {
        r": JSON needs each backslash twice, as in \\x00"
    } else if text.starts_with("trailing characters") {
        ": put several rules into one list, [{…}, {…}]"
    } else if error.is_syntax() {
        ": JSON has straight double quotes, no comments, and no comma before a closing bracket"
    } else {
        ""
    };
    text + advice
}

/// A rule as it stands in a file.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "a rule: an object with id, from, to and replicas")]
struct Written {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_key: Option<HexBytes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_key: Option<HexBytes>,
    replicas: usize,
    #[serde(default)]
    label_constraints: Vec<Constraint>,
    #[serde(default)]
    leader_constraints: Vec<Constraint>,
}

impl Written {
    fn new(rule: &Rule, keys: Notation) -> Self {
        let text = |key: &HexBytes| (keys == Notation::Escaped).then(|| keys.show(&key.0));
        let hex = |key: &HexBytes| (keys == Notation::Hex).then(|| key.clone());
        Self {
            id: rule.id.clone(),
            from: text(&rule.start_key),
            to: text(&rule.end_key),
            start_key: hex(&rule.start_key),
            end_key: hex(&rule.end_key),
            replicas: rule.replicas,
            label_constraints: rule.label_constraints.clone(),
            leader_constraints: rule.leader_constraints.clone(),
        }
    }

    fn into_rule(self, keys: Notation) -> Result<Rule, Flaw> {
        let border = |name, text: Option<String>, hex_name, hex: Option<HexBytes>| match (text, hex) {
            (Some(_), Some(_)) => Err(Flaw::Twice(name, hex_name)),
            (Some(text), None) => keys.parse(&text).map(HexBytes).map_err(|error| Flaw::Key(name, error)),
            (None, hex) => Ok(hex.unwrap_or_default()),
        };
        let rule = Rule {
            id: self.id,
            start_key: border("from", self.from, "start_key", self.start_key)?,
            end_key: border("to", self.to, "end_key", self.end_key)?,
            replicas: self.replicas,
            label_constraints: self.label_constraints,
            leader_constraints: self.leader_constraints,
        };
        if rule.range().is_empty() { Err(Flaw::NoKeys) } else { Ok(rule) }
    }
}

/// The rules of a file, or of standard input for `-`. The coordinator decides whether they can be kept.
///
/// # Errors
/// [`RuleFileError`].
pub fn load(path: &Path, keys: Notation) -> Result<Vec<Rule>, RuleFileError> {
    let (file, rules) = if path == Path::new(STANDARD_INPUT) {
        ("standard input".to_owned(), read(io::stdin().lock(), keys))
    } else {
        (path.display().to_string(), File::open(path).map_err(Fault::Io).and_then(|file| read(file, keys)))
    };
    rules.map_err(|fault| RuleFileError { file, fault })
}

fn read(source: impl Read, keys: Notation) -> Result<Vec<Rule>, Fault> {
    let mut bytes = Vec::new();
    source.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    let text = text(&bytes)?;
    let written: Vec<Written> = match text.trim_start().chars().next() {
        None => return Err(Fault::Empty),
        Some('[') => serde_json::from_str(text)?,
        Some(_) => vec![serde_json::from_str(text)?],
    };
    if written.len() > MAX_RULES {
        return Err(Fault::TooMany(written.len()));
    }
    let mut ids = BTreeSet::new();
    let rule = |(number, written): (usize, Written)| {
        let id = written.id.clone();
        let is_new = ids.insert(id.clone());
        let rule = if is_new { written.into_rule(keys) } else { Err(Flaw::SameId) };
        rule.map_err(|flaw| Fault::Rule { number, id, flaw })
    };
    (1..).zip(written).map(rule).collect()
}

/// The text of a file, without a byte order mark.
fn text(bytes: &[u8]) -> Result<&str, Fault> {
    if bytes.len() > MAX_BYTES {
        return Err(Fault::TooLarge);
    }
    if types::utf16::byte_order(bytes).is_some() || bytes.starts_with(&[0]) {
        return Err(Fault::Wide);
    }
    let line = |offset: usize| bytes[..offset].split(|byte| *byte == b'\n').count();
    let text = std::str::from_utf8(bytes).map_err(|error| Fault::NotUtf8 { line: line(error.valid_up_to()) })?;
    Ok(text.trim_start_matches('\u{feff}'))
}

/// The file that has these rules.
pub fn write(rules: &[Rule], keys: Notation) -> String {
    let written: Vec<Written> = rules.iter().map(|rule| Written::new(rule, keys)).collect();
    let text = serde_json::to_string_pretty(&written).expect("texts, numbers and lists are JSON");
    // JSON lets some control characters stand for themselves, and these would steer the terminal.
    let escaped = |letter: char| match letter {
        '\u{7f}'..='\u{9f}' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    text.chars().chain(['\n']).map(escaped).collect()
}
