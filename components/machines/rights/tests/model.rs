//! What a user may do, said key by key. The tests with real servers use it too.

use rights::{Right, Scope};
use types::seed::Rng;

const SPACES: &str = "raftyard/spaces/";
const ETCD_KEYS: &[u8] = b"etcd/k/";

/// The grants of all roles of a user.
#[derive(Clone, Debug)]
pub struct Model {
    pub grants: Vec<(Right, Scope)>,
    /// `None` in a raw cluster.
    pub lease_prefix: Option<&'static str>,
}

impl Model {
    pub fn reads(&self, key: &[u8]) -> bool {
        self.grants.iter().any(|(right, scope)| *right != Right::Write && self.has(scope, key))
    }

    /// A get also sees the lease of a readable key.
    pub fn gets(&self, key: &[u8]) -> bool {
        let owned = self.record(key).and_then(|(_, rest)| rest.strip_prefix(b"o/"));
        self.reads(key) || owned.is_some_and(|owned| self.reads(owned))
    }

    /// Whether WRITE on a range at the main port may have the key.
    pub fn clears(&self, key: &[u8]) -> bool {
        !self.is_closed(key) && self.is_granted_to_write(key)
    }

    fn is_granted_to_write(&self, key: &[u8]) -> bool {
        let fits = |scope: &Scope| matches!(scope, Scope::Leases(_)) || !self.is_closed(key);
        let mut grants = self.grants.iter();
        self.reads(key) && grants.any(|(right, scope)| *right != Right::Read && fits(scope) && self.has(scope, key))
    }

    /// At the main port. A record also needs the key that a reaper would write for it.
    pub fn writes(&self, key: &[u8]) -> bool {
        let (space, leased) = match self.record(key) {
            Some((space, rest)) if rest.starts_with(b"o/") => (space, &rest[2..]),
            Some((space, rest)) if rest.starts_with(b"k/") => (space, &rest[rest.len().min(10)..]),
            _ => return self.is_granted_to_write(key),
        };
        let is_place = leased.starts_with(&[space, b"q/"].concat());
        self.is_granted_to_write(key) && (is_place || self.clears(leased))
    }

    /// Takes a stored key.
    pub fn writes_at_etcd(&self, key: &[u8]) -> bool {
        let mut grants = self.grants.iter();
        grants.any(|(right, scope)| *right != Right::Read && matches!(scope, Scope::Etcd(..)) && self.has(scope, key))
    }

    /// Whether each key of a range passes. `None` for a range without keys.
    pub fn all(&self, start: &[u8], end: &[u8], passes: fn(&Self, &[u8]) -> bool) -> Option<bool> {
        // The keys between two neighbouring borders are all alike.
        let mut borders = vec![start.to_vec()];
        let mut prefixes = Vec::from_iter(self.closed().map(String::from));
        prefixes.push("etcd/k/".to_owned());
        for (_, scope) in &self.grants {
            match scope {
                Scope::All => {}
                Scope::Range(first, last) => borders.extend([first.0.to_vec(), last.0.to_vec()]),
                Scope::Etcd(key, last) => borders.extend([
                    [ETCD_KEYS, &key.0[..]].concat(),
                    [ETCD_KEYS, &key.0[..], &[0]].concat(),
                    [ETCD_KEYS, &last.0[..]].concat(),
                ]),
                Scope::Leases(name) => prefixes.push(self.space(name)),
            }
        }
        for prefix in prefixes {
            borders.push(format!("{}0", prefix.strip_suffix('/').unwrap()).into_bytes());
            borders.push(prefix.into_bytes());
        }
        borders.retain(|key| lies_in(key, start, end));
        (!borders.is_empty()).then(|| borders.iter().all(|key| passes(self, key)))
    }

    fn has(&self, scope: &Scope, key: &[u8]) -> bool {
        match scope {
            Scope::All => true,
            Scope::Range(start, end) => lies_in(key, &start.0, &end.0) && !self.is_closed(key),
            Scope::Etcd(first, end) => key.strip_prefix(ETCD_KEYS).is_some_and(|key| match &end.0[..] {
                [] => key == &first.0[..],
                [0] => key >= &first.0[..],
                end => lies_in(key, &first.0, end),
            }),
            Scope::Leases(name) => key.starts_with(self.space(name).as_bytes()),
        }
    }

    fn closed(&self) -> impl Iterator<Item = &'static str> {
        self.lease_prefix.into_iter().flat_map(|leases| ["etcd/", "raftyard/", leases])
    }

    fn is_closed(&self, key: &[u8]) -> bool {
        self.closed().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    fn space(&self, name: &str) -> String {
        if name == "default" { self.lease_prefix.unwrap().to_owned() } else { format!("{SPACES}{name}/") }
    }

    /// The prefix of a record's space, and the rest.
    fn record<'a>(&self, key: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let default = self.lease_prefix?.as_bytes();
        let is_named = |space: &[u8]| space.strip_prefix(SPACES.as_bytes()).is_some_and(|name| name.ends_with(b"/"));
        (0..=key.len()).map(|at| key.split_at(at)).find(|&(space, _)| space == default || is_named(space))
    }
}

fn lies_in(key: &[u8], start: &[u8], end: &[u8]) -> bool {
    start <= key && (end.is_empty() || key < end)
}

pub fn pick<T: Clone>(rng: &mut Rng, among: &[T]) -> T {
    among[rng.below(among.len() as u64) as usize].clone()
}
