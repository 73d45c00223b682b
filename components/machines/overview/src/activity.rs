//! The answers of `/slow` and `/top`, their sums over stores, and the prefixes of keys.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rights::{ETCD_KEYS, Holding};
use serde::{Deserialize, Serialize};
use types::etcd_keys;
use types::range::is_unprintable;

use crate::answers::HexBytes;

/// JuiceFS ends the name of a file system with the last one.
const SEPARATORS: [u8; 3] = [b'/', b':', 0xfd];
/// A longer key is cut, and no prefix is longer.
pub const MAX_KEY_BYTES: usize = 128;
/// The most rows in each list of a [`Top`].
pub const MAX_ROWS: usize = 100;

/// The beginning of a plain key that names its group: a table, or all up to the first separator behind the first byte.
/// [`ETCD_KEYS`] does not count, and stays in the result. Any other key gives nothing, or only [`ETCD_KEYS`].
pub fn prefix_of(key: &[u8]) -> &[u8] {
    let key = &key[..key.len().min(MAX_KEY_BYTES)];
    if let Some((_, rest)) = table_of(key) {
        return &key[..key.len() - rest.len()];
    }
    let start = if key.starts_with(ETCD_KEYS) { ETCD_KEYS.len() } else { 0 };
    let separator = (start + 1..key.len()).find(|at| SEPARATORS.contains(&key[*at]));
    &key[..separator.map_or(start, |at| at + 1)]
}

/// The prefix of a key one level below its first `parent` bytes. All keys that begin with the result have that result.
pub fn prefix_below(parent: usize, key: &[u8]) -> Option<&[u8]> {
    // Only the prefix of a table ends with a zero. A table has no levels.
    if let table @ [.., 0] = prefix_of(key) {
        return (table.len() > parent).then_some(table);
    }
    // The first byte ends no prefix, so the parent's last byte takes its place.
    let from = root_bytes(key).max(parent.saturating_sub(1));
    let end = from + prefix_of(key.get(from..)?).len();
    (end > from).then_some(&key[..end])
}

/// The bytes in front of a key's first level: the prefixes of etcd's clients count as that level.
pub fn root_bytes(key: &[u8]) -> usize {
    [ETCD_KEYS, etcd_keys::ALL].into_iter().find(|root| key.starts_with(root)).map_or(0, <[u8]>::len)
}

/// A prefix or a key as printable text: `orders/`, `table stock`, `etcd /app/`, or `(no prefix)`.
pub fn name_of(prefix: &[u8]) -> String {
    let shown = |bytes: &[u8]| if bytes.is_empty() { "(no prefix)".to_owned() } else { text(bytes) };
    match (table_of(prefix), prefix.strip_prefix(ETCD_KEYS)) {
        (Some((table, [])), _) => format!("table {table}"),
        (Some((table, rest)), _) => format!("table {table} {}", text(rest)),
        (None, Some(rest)) => format!("etcd {}", shown(rest)),
        (None, None) => shown(prefix),
    }
}

/// A table's name, and the rest of its key. The name is the first string of a tuple.
fn table_of(key: &[u8]) -> Option<(&str, &[u8])> {
    let [1 | 2, rest @ ..] = key else { return None };
    let end = rest.iter().position(|byte| *byte == 0).filter(|end| *end > 0)?;
    Some((printable(&rest[..end])?, &rest[end + 1..]))
}

fn printable(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains(is_unprintable))
}

/// Printable text as it is, and other bytes with escapes.
pub fn text(bytes: &[u8]) -> String {
    printable(bytes).map_or_else(|| bytes.escape_ascii().to_string(), str::to_owned)
}

/// A store whose part of an answer is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Missing {
    /// The store.
    pub store_id: u64,
    /// The reason, for people.
    pub cause: String,
}

/// The answer of `/slow`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Slow {
    /// `log.slow-threshold-ms`, 0 if the log is off; of several stores, the highest.
    pub threshold_ms: u64,
    /// The newest first.
    pub requests: Vec<SlowRequest>,
    /// The stores that have not answered.
    pub missing: Vec<Missing>,
}

/// A request that took longer than the threshold.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SlowRequest {
    /// Only in an answer for the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_id: Option<u64>,
    /// Its end.
    pub unix_ms: u64,
    /// Its type, such as `prewrite`.
    pub request: String,
    /// Its sender.
    pub client: String,
    /// Its first key, as printable text.
    pub key: String,
    /// Its size with that of its answer.
    pub bytes: u64,
    /// Its time in the server.
    pub total_ms: u64,
    /// The milliseconds of each phase, by its name.
    pub phases: BTreeMap<String, u64>,
    /// The last key at which a request of the etcd port has met a lock or a conflict, as printable text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_at: Option<String>,
    /// Why it was not served, as printable text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Slow {
    /// Adds the answer of a store.
    pub fn add(&mut self, store: u64, other: Self) {
        self.threshold_ms = self.threshold_ms.max(other.threshold_ms);
        self.requests.extend(other.requests.into_iter().map(|slow| SlowRequest { store_id: Some(store), ..slow }));
        self.requests.sort_by_key(|slow| Reverse(slow.unix_ms));
    }
}

/// Estimated sums over the period of a [`Top`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct Load {
    /// The requests that have ended.
    pub requests: f64,
    /// Their size with that of their answers.
    pub bytes: f64,
    /// Their time in the server, waits included.
    pub time_ms: f64,
    /// Those that have met a lock or a newer write.
    pub conflicts: f64,
}

impl Load {
    /// Adds each measure.
    pub fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.bytes += other.bytes;
        self.time_ms += other.time_ms;
        self.conflicts += other.conflicts;
    }

    fn largest_share(self, total: Self) -> f64 {
        let measures = |load: Self| [load.requests, load.bytes, load.time_ms, load.conflicts];
        // `max` passes over the NaN of a total of zero.
        measures(self).into_iter().zip(measures(total)).map(|(part, all)| part / all).fold(0.0, f64::max)
    }
}

/// The load of a client, a prefix or a key.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct TopRow {
    /// Printable text.
    pub name: String,
    /// The prefix or the key; empty for a client.
    pub key_hex: HexBytes,
    /// In JSON, its fields stand beside the name.
    #[serde(flatten)]
    pub load: Load,
}

/// The answer of `/top`. Each list begins with the most requests.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Top {
    /// The time that the sums cover. It ends now.
    pub period_ms: u64,
    /// Also of the rows that are left out.
    pub total: Load,
    /// By sender.
    pub clients: Vec<TopRow>,
    /// By the prefix of each request's first key.
    pub prefixes: Vec<TopRow>,
    /// By each request's first key.
    pub keys: Vec<TopRow>,
    /// What users hold of connections, watches and leases. Of several stores, each row has the one with most.
    pub holdings: Vec<Holding>,
    /// The stores that have not answered.
    pub missing: Vec<Missing>,
}

impl Top {
    /// Adds the answer of a store. [`group`](Self::group) must follow.
    pub fn add(&mut self, other: Self) {
        self.period_ms = self.period_ms.max(other.period_ms);
        self.total.add(other.total);
        self.clients.extend(other.clients);
        self.prefixes.extend(other.prefixes);
        self.keys.extend(other.keys);
        self.holdings.extend(other.holdings);
        self.holdings.sort_by_key(|row| (row.what.clone(), row.user.clone(), Reverse(row.held)));
        self.holdings.dedup_by(|next, most| next.what == most.what && next.user == most.user);
        self.holdings.sort_by_key(|row| (row.what.clone(), Reverse(row.held)));
    }

    /// Sums equal rows. Keeps those with the largest share of any measure, so that one large scan stays in sight.
    pub fn group(&mut self, limit: usize) {
        let total = self.total;
        for rows in [&mut self.clients, &mut self.prefixes, &mut self.keys] {
            let mut sums = BTreeMap::<_, Load>::new();
            for row in rows.drain(..) {
                sums.entry((row.name, row.key_hex.0)).or_default().add(row.load);
            }
            rows.extend(sums.into_iter().map(|((name, key), load)| TopRow { name, key_hex: HexBytes(key), load }));
            rows.sort_by(|one, other| other.load.largest_share(total).total_cmp(&one.load.largest_share(total)));
            rows.truncate(limit);
            rows.sort_by(|one, other| other.load.requests.total_cmp(&one.load.requests));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_a_table_or_ends_at_a_separator() {
        let cases: [(&[u8], &str); 11] = [
            (b"user:42", "user:"),
            (b"jfs\xfdA/", "jfs\\xfd"),
            (b"orders/7/a", "orders/"),
            (b"/app/a", "/app/"),
            (b"plain", "(no prefix)"),
            (b"", "(no prefix)"),
            (b"\x02stock\0\x02a/b\0", "table stock"),
            (b"etcd/k//app/a", "etcd /app/"),
            (b"etcd/k/a", "etcd (no prefix)"),
            (b"\x1b[2J/a", "\\x1b[2J/"),
            ("🍎/a".as_bytes(), "🍎/"),
        ];
        for (key, name) in cases {
            assert_eq!(name_of(prefix_of(key)), name);
        }
    }

    #[test]
    fn a_prefix_is_one_level_below_its_parent() {
        for (parent, key, prefix) in [
            ("", "a/b/c", Some("a/")),
            ("a", "a/b/c", Some("a/")),
            ("a/", "a/b/c", Some("a/b/")),
            ("a/b/", "a/b/c", None),
            ("", "", None),
            ("", "/a/b", Some("/a/")),
            ("", "etcd/id", None),
            ("", "etcd/k/a", None),
            ("", "etcd/k//a/b", Some("etcd/k//a/")),
            ("", "\x02t\0\x02a/b\0", Some("\x02t\0")),
            ("\x02t\0", "\x02t\0\x02a/b\0", None),
        ] {
            assert_eq!(prefix_below(parent.len(), key.as_bytes()), prefix.map(str::as_bytes), "{key:?}");
        }
    }

    #[test]
    fn stores_are_summed_and_a_large_request_keeps_its_row() {
        let mut top = Top::default();
        for (name, requests, bytes) in [("a", 30.0, 1.0), ("b", 40.0, 1.0), ("scan", 1.0, 900.0), ("a", 30.0, 1.0)] {
            let load = Load { requests, bytes, ..Load::default() };
            let clients = vec![TopRow { name: name.to_owned(), load, ..TopRow::default() }];
            top.add(Top { total: load, clients, ..Top::default() });
        }
        top.group(2);
        let rows = Vec::from_iter(top.clients.iter().map(|row| (row.name.as_str(), row.load.requests)));
        assert_eq!(rows, [("a", 60.0), ("scan", 1.0)]);
    }
}
