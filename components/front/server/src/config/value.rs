//! From a value as people write it to the kind of value that a setting has.

use std::fmt::Display;

use toml::{Table, Value};
use types::units;

/// What a number means, by its key's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Bytes,
    Milliseconds,
    /// None.
    Count,
}

impl Unit {
    fn of(key: &str) -> Self {
        const SIZES: [&str; 6] =
            ["-bytes", "-size", "-check-diff", "-byte-threshold", "-bytes-per-sec", "-usage-limit"];
        if key.ends_with("-ms") || key.ends_with("-time") {
            Self::Milliseconds
        } else if SIZES.iter().any(|end| key.ends_with(end)) {
            Self::Bytes
        } else {
            Self::Count
        }
    }

    fn read(self, text: &str) -> Option<u64> {
        match self {
            Self::Bytes => units::size(text),
            Self::Milliseconds => units::milliseconds(text),
            Self::Count => units::size(text).filter(|_| !text.contains(|c: char| c.is_alphabetic())),
        }
    }

    const fn allowed(self) -> &'static str {
        match self {
            Self::Bytes => "a size, such as 1024 (bytes) or \"64MiB\"",
            Self::Milliseconds => "a duration, such as 500 (milliseconds), \"10s\" or \"1m30s\"",
            Self::Count => "a whole number",
        }
    }
}

/// The value for a setting whose default is `sample`.
///
/// # Errors
/// What is wrong, to be read behind the key.
pub(super) fn convert(key: &str, sample: &Value, value: Value) -> Result<Value, String> {
    let shown = value.to_string();
    let must_be = |allowed: &dyn Display| format!("is {shown}, must be {allowed}");
    let read = match (sample, value) {
        (Value::String(_), Value::String(text)) => Some(Value::String(text)),
        (Value::String(_), _) => return Err(must_be(&format_args!("text, such as {}", example(sample)))),
        // The environment has text alone, and some people put all values in quotes.
        (_, Value::String(text)) => from_text(key, sample, &text),
        (Value::Integer(_), Value::Float(number)) => from_text(key, sample, &number.to_string()),
        (Value::Integer(_), Value::Integer(number)) => (number >= 0).then_some(Value::Integer(number)),
        (Value::Table(_), Value::Table(labels)) => Some(Value::Table(labels.into_iter().map(label).collect())),
        (sample, value) => sample.same_type(&value).then_some(value),
    };
    read.ok_or_else(|| match sample {
        Value::Integer(_) => must_be(&Unit::of(key).allowed()),
        Value::Boolean(_) => must_be(&"true or false"),
        Value::Table(_) => must_be(&"like { zone = \"a\", disk = \"ssd\" } or \"zone=a,disk=ssd\""),
        _ => must_be(&"a list, such as [\"a\", \"b\"] or \"a,b\""),
    })
}

fn example(sample: &Value) -> String {
    if sample.as_str() == Some("") { "\"name\"".to_owned() } else { sample.to_string() }
}

/// Numbers are fine as labels.
fn label((name, value): (String, Value)) -> (String, Value) {
    let value = if value.is_integer() { Value::String(value.to_string()) } else { value };
    (name, value)
}

fn from_text(key: &str, sample: &Value, text: &str) -> Option<Value> {
    let text = text.trim();
    let literal = format!("value = {text}").parse::<Table>().ok().and_then(|mut table| table.remove("value"));
    if let Some(literal) = literal.filter(|literal| literal.same_type(sample)) {
        return Some(literal).filter(|literal| literal.as_integer().is_none_or(|number| number >= 0));
    }
    // The remains of a TOML list or table: shells take quotes away. Its parts would keep the brackets or quotes that
    // are left.
    if text.contains('"') || text.starts_with('{') || (text.starts_with('[') && text.ends_with(']')) {
        return None;
    }
    let parts = || text.split(',').map(str::trim).filter(|part| !part.is_empty());
    match sample {
        Value::Integer(_) => Unit::of(key).read(text).and_then(|number| i64::try_from(number).ok()).map(Value::Integer),
        Value::Boolean(_) => text.to_ascii_lowercase().parse().ok().map(Value::Boolean),
        Value::Array(_) => Some(Value::Array(parts().map(|part| Value::String(part.to_owned())).collect())),
        Value::Table(_) => {
            let label = |part: &str| {
                let (name, value) = part.split_once('=').map(|(name, value)| (name.trim(), value.trim()))?;
                let is_whole = !name.is_empty() && !value.is_empty();
                is_whole.then(|| (name.to_owned(), Value::String(value.to_owned())))
            };
            parts().map(label).collect::<Option<Table>>().map(Value::Table)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::config::defaults;

    #[test]
    fn each_number_has_the_unit_that_its_documentation_says() {
        let mut counts = Vec::new();
        for (section, keys) in defaults() {
            for (key, sample) in keys.as_table().unwrap() {
                if sample.is_integer() && Unit::of(key) == Unit::Count {
                    counts.push(format!("{section}.{key}"));
                }
            }
        }
        let expected = [
            "coordinator.initial-regions",
            "coordinator.initial-stores",
            "coordinator.replicas",
            "etcd.max-leases",
            "etcd.max-txn-ops",
            "etcd.max-watchers",
            "log-engine.background-jobs",
            "raftstore.apply-pollers",
            "raftstore.batch-split-limit",
            "raftstore.compact-entries",
            "raftstore.election-ticks",
            "raftstore.heartbeat-ticks",
            "raftstore.inline-read-keys",
            "raftstore.mailbox-capacity",
            "raftstore.newcomer-ticks",
            "raftstore.raft-pollers",
            "raftstore.read-threads",
            "raftstore.region-max-keys",
            "raftstore.region-split-keys",
            "raftstore.regions-per-round",
            "raftstore.split-detect-times",
            "raftstore.split-qps-threshold",
            "raftstore.stale-ticks",
            "server.concurrent-recv-snap-limit",
            "server.concurrent-send-snap-limit",
            "server.cores",
            "server.grpc-threads",
            "server.reserve-percent",
            "server.user-requests",
            "state-engine.background-jobs",
            "state-engine.format-version",
            "state-engine.subcompactions",
            "txn.max-watches",
        ];
        assert_eq!(counts, expected);
    }
}
