//! Failures in groups, by checker and kind of message. One fault often fails many seeds, and then costs its reader one
//! group.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use sim::{Failure, Settings};

use crate::failure::replay_command;

/// The failures of all runs.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    /// By the pattern of the message, which begins with the checker's name.
    by_pattern: BTreeMap<String, Group>,
}

#[derive(Debug)]
struct Group {
    count: u64,
    /// The run with the lowest seed.
    example: Settings,
}

impl Groups {
    pub(crate) fn add(&mut self, failure: &Failure) {
        let settings = failure.settings;
        let group = self.by_pattern.entry(pattern(&failure.what)).or_insert(Group { count: 0, example: settings });
        group.count += 1;
        if settings.seed < group.example.seed {
            group.example = settings;
        }
    }

    /// How many failures all groups have.
    pub(crate) fn count(&self) -> u64 {
        self.by_pattern.values().map(|group| group.count).sum()
    }
}

/// Two lines for each group, the largest group first.
impl fmt::Display for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups = Vec::from_iter(&self.by_pattern);
        groups.sort_by_key(|(_, group)| Reverse(group.count));
        for (pattern, Group { count, example }) in groups {
            writeln!(f, "{count:>6}  {pattern}")?;
            writeln!(f, "        {}", replay_command(example))?;
        }
        Ok(())
    }
}

/// A message without the parts that differ between seeds. Numbers, ids and quoted keys become `#`, and brackets lose
/// their contents.
fn pattern(message: &str) -> String {
    let mut pattern = String::new();
    let mut depth = 0_usize;
    let mut rest = message;
    while let Some(first) = rest.chars().next() {
        let quoted = quoted_length(rest);
        let (token, after) = rest.split_at(quoted.unwrap_or_else(|| word_length(rest).max(first.len_utf8())));
        rest = after;
        // Any bracket closes any other, because a range of keys is written `[61, 6D)`.
        match first {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth == 1 => {
                depth = 0;
                pattern.push_str("(..)");
            }
            ')' | ']' | '}' if depth > 1 => depth -= 1,
            _ if depth > 0 => {}
            _ if quoted.is_some() || token.contains(|letter: char| letter.is_ascii_digit()) => pattern.push('#'),
            '\n' => pattern.push(' '),
            _ => pattern.push_str(token),
        }
    }
    pattern
}

/// The bytes of the string at the start of a text, as `Debug` writes it: `"a\"b"` or `b"key"`.
fn quoted_length(text: &str) -> Option<usize> {
    let mut letters = text.strip_prefix('b').unwrap_or(text).strip_prefix('"')?.chars();
    loop {
        match letters.next()? {
            '"' => return Some(text.len() - letters.as_str().len()),
            '\\' => _ = letters.next(),
            _ => {}
        }
    }
}

/// The bytes of the word at the start of a text. `1.5s`, `#12` and `r/07` are one word each.
fn word_length(text: &str) -> usize {
    text.find(|letter: char| !letter.is_alphanumeric() && !"_.#/".contains(letter)).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use sim::Profile;

    use super::*;
    use crate::failure::tests::failure;

    #[test]
    fn a_pattern_has_no_numbers_keys_or_ids() {
        for (message, expected) in [
            ("replay: store 3 has applied 5 of 17", "replay: store # has applied # of #"),
            ("sleep: no leader, for 1.5s", "sleep: no leader, for #"),
            ("sleep: no leader, for 800µs", "sleep: no leader, for #"),
            (r#"versions: key b"a\"(\\" gives "ten""#, "versions: key # gives #"),
            ("isolation: transaction #12 (Transfer, start 7) is wrong", "isolation: transaction # (..) is wrong"),
            ("regions: [AB, ) and [, 6D) overlap", "regions: (..) and (..) overlap"),
            (r#"salvage: Region { keys: [b"}"], id: Id(4) } lacks writes"#, "salvage: Region (..) lacks writes"),
            ("panic: left\nright", "panic: left right"),
        ] {
            assert_eq!(pattern(message), expected);
        }
    }

    #[test]
    fn a_message_that_is_cut_has_a_pattern() {
        for (message, expected) in [("", ""), ("a) b", "a) b"), ("a [1, (2", "a "), ("a \"b\\", "a \"b\\")] {
            assert_eq!(pattern(message), expected);
        }
    }

    #[test]
    fn each_checker_and_kind_of_message_has_a_count_and_its_lowest_seed() {
        let mut groups = Groups::default();
        for (seed, what) in [
            (9, "replay: store 1 lacks b\"a\""),
            (2, "ledger: store 1 lacks b\"a\""),
            (4, "replay: store 23 lacks b\"other\""),
            (5, "replay: store 1 holds b\"a\""),
            (6, "replay: store 2 lacks b\"\""),
        ] {
            groups.add(&failure(seed, what));
        }
        let command = |seed| replay_command(&Settings::new(seed, Profile::Disk));
        let expected = [
            "3  replay: store # lacks #",
            &command(4),
            "1  ledger: store # lacks #",
            &command(2),
            "1  replay: store # holds #",
            &command(5),
        ];
        assert_eq!(Vec::from_iter(groups.to_string().lines().map(str::trim)), expected);
        assert_eq!(groups.count(), 5);
    }
}
