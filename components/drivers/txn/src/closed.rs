//! The key prefixes under which servers keep their own records, such as the etcd gateway's keys and the leases. These
//! prefixes are *closed* to a program: its client refuses to write there. The client checks this itself, because
//! servers refuse no write while access control is off (T39).

use std::sync::Arc;

use bytes::Bytes;
use rights::{DENIED, SPACES};
use types::{KeyRange, etcd_keys};

use crate::error::Error;

/// The default of the servers' setting `txn.lease-prefix`. With access control, a program may keep its leases under a
/// prefix of its own below `SPACES`. Its client then does not learn the servers' setting, so it assumes this default.
const USUAL_LEASES: &str = "raftyard/leases/";

/// The closed prefixes, sorted. Cheap to clone.
#[derive(Clone)]
pub struct Closed(Arc<[Bytes]>);

impl Closed {
    pub fn new(lease_prefix: Option<&Bytes>) -> Self {
        let is_space = |prefix: &&Bytes| prefix.starts_with(SPACES.as_bytes());
        let leases = lease_prefix.map(|own| if is_space(&own) { USUAL_LEASES.into() } else { own.clone() });
        let mut prefixes = vec![Bytes::from(etcd_keys::ALL), Bytes::from(SPACES)];
        prefixes.extend(leases.filter(|prefix| !prefix.is_empty()));
        prefixes.sort();
        Self(prefixes.into())
    }

    pub fn prefix_of(&self, key: &[u8]) -> Option<&Bytes> {
        self.0.iter().find(|prefix| key.starts_with(prefix))
    }

    /// Fails if the key has a closed prefix. The error is of the same kind as a refusal by the servers' authorizer.
    pub fn check(&self, key: &[u8]) -> Result<(), Error> {
        let Some(prefix) = self.prefix_of(key) else { return Ok(()) };
        Err(Error::invalid(format!(
            "{DENIED}key \"{}\" lies below \"{}\", where the servers keep their records: use another key",
            key.escape_ascii(),
            prefix.escape_ascii()
        )))
    }

    /// Returns the parts of a range that lie outside of all closed prefixes.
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
