//! The prefixes below which servers keep their records. A program's writes stay out of them, also while rights are off
//! (T39).

use std::sync::Arc;

use bytes::Bytes;
use rights::{DENIED, SPACES};
use types::KeyRange;

use crate::error::Error;

const ETCD: &str = "etcd/";
/// The default of `txn.lease-prefix`. A client with a space of its own does not learn that setting.
const USUAL_LEASES: &str = "raftyard/leases/";

/// Sorted prefixes. Cheap to clone.
#[derive(Clone)]
pub struct Closed(Arc<[Bytes]>);

impl Closed {
    pub fn new(lease_prefix: Option<&Bytes>) -> Self {
        let is_space = |prefix: &&Bytes| prefix.starts_with(SPACES.as_bytes());
        let leases = lease_prefix.map(|own| if is_space(&own) { USUAL_LEASES.into() } else { own.clone() });
        let mut prefixes = vec![Bytes::from(ETCD), Bytes::from(SPACES)];
        prefixes.extend(leases.filter(|prefix| !prefix.is_empty()));
        prefixes.sort();
        Self(prefixes.into())
    }

    pub fn prefix_of(&self, key: &[u8]) -> Option<&Bytes> {
        self.0.iter().find(|prefix| key.starts_with(prefix))
    }

    /// Refuses a write with the kind of error that the authorizer gives.
    pub fn check(&self, key: &[u8]) -> Result<(), Error> {
        let Some(prefix) = self.prefix_of(key) else { return Ok(()) };
        Err(Error::invalid(format!(
            "{DENIED}key \"{}\" lies below \"{}\", where the servers keep their records: use another key",
            key.escape_ascii(),
            prefix.escape_ascii()
        )))
    }

    /// The parts of a range that a program may write.
    pub fn open_parts(&self, range: KeyRange) -> Vec<KeyRange> {
        let mut parts = Vec::new();
        let mut rest = Some(range);
        for closed in self.0.iter().map(KeyRange::prefix) {
            let Some(range) = rest else { break };
            parts.push(range.intersect(&KeyRange::new(Bytes::new(), closed.start)));
            rest = (!closed.end.is_empty()).then(|| range.intersect(&KeyRange::new(closed.end, Bytes::new())));
        }
        parts.into_iter().chain(rest).filter(|part| !part.is_empty()).collect()
    }
}
