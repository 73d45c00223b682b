//! The keys that exist, and the one that a typing error was meant to be.

use toml::{Table, Value};

use super::{ConfigError, tikv};

/// The table whose keys users choose.
pub(super) const LABELS: &str = "server.labels";

/// The default of a key, `section.name`, or of a section.
pub(super) fn find<'a>(defaults: &'a Table, key: &str) -> Option<&'a Value> {
    match key.split_once('.') {
        None => defaults.get(key),
        Some((section, name)) => defaults.get(section)?.get(name),
    }
}

/// The error for a key that does not exist, with the nearest one that does. Where the section does not exist, the error
/// is about the section.
pub(super) fn unknown(defaults: &Table, key: &str) -> ConfigError {
    let (section, name) = key.split_once('.').unwrap_or((key, ""));
    if !defaults.contains_key(section) && !tikv::is_section(section) {
        let keys = tikv::names().filter(|name| !name.contains('.'));
        let suggestion = nearest(section, defaults.keys().map(String::as_str).chain(keys));
        return ConfigError::UnknownKey { key: section.to_owned(), suggestion };
    }
    let ours = defaults.get(section).and_then(Value::as_table).into_iter().flat_map(Table::keys);
    let theirs = tikv::names().filter_map(|name| name.strip_prefix(section)?.strip_prefix('.'));
    let near = nearest(name, ours.map(String::as_str).chain(theirs));
    ConfigError::UnknownKey { key: key.to_owned(), suggestion: near.map(|name| format!("{section}.{name}")) }
}

fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<String> {
    let nearest = candidates.map(|candidate| (strsim::levenshtein(name, candidate), candidate)).min();
    let near = nearest.filter(|(distance, candidate)| *distance <= candidate.len().max(3) / 2);
    near.map(|(_, candidate)| candidate.to_owned())
}
