//! Splits at given keys, for people, clients or the coordinator. The store begins all other splits by itself.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use slog::{Logger, info};
use types::{RegionDescriptor, RegionEpoch, RegionId, RequestError, limits};

/// Most keys of one request.
const MAX_KEYS: usize = 4096;

/// Most regions that one command makes: each costs its store a record and a peer, all in one round.
const REGIONS_PER_COMMAND: usize = 64;

/// A split of a region at given keys, in one command or in several.
///
/// The caller gives each [command](Self::next_command) to [`store::StoreHandle::split_at`], and its answer to
/// [`applied`](Self::applied). After an error, the earlier commands stay applied.
#[derive(Debug)]
pub struct RequestedSplit {
    /// The part of the region that has the remaining keys.
    rest: RegionDescriptor,
    keys: VecDeque<Bytes>,
    children: Vec<RegionDescriptor>,
    _listed: Requested,
}

impl RequestedSplit {
    /// A split of `region`, with the range and epoch that the caller knows, at keys in any order. It stands in
    /// `requests` until it is dropped.
    ///
    /// # Errors
    /// When there is no key or too many keys, or a key is too long or outside the region.
    pub fn new(region: &RegionDescriptor, keys: Vec<Bytes>, requests: &SplitRequests) -> Result<Self, RequestError> {
        let keys = ordered(region, keys)?.into();
        Ok(Self { rest: region.clone(), keys, children: Vec::new(), _listed: requests.begin(region.id) })
    }

    /// The region, epoch and keys of the next command.
    pub fn next_command(&mut self) -> (RegionId, RegionEpoch, Vec<Bytes>) {
        let count = self.keys.len().min(REGIONS_PER_COMMAND);
        (self.rest.id, self.rest.epoch, self.keys.drain(..count).collect())
    }

    /// Takes the regions that a command has left. After the last command, returns all regions in the order of their
    /// keys: the region alone, if it begins at the only key.
    pub fn applied(&mut self, regions: Vec<RegionDescriptor>, logger: &Logger) -> Option<Vec<RegionDescriptor>> {
        for region in regions {
            // The region keeps the rightmost part, where the next keys are.
            if region.id == self.rest.id {
                self.rest = region;
            } else {
                self.children.push(region);
            }
        }
        if !self.keys.is_empty() {
            return None;
        }
        let mut regions = std::mem::take(&mut self.children);
        regions.push(self.rest.clone());
        if regions.len() > 1 {
            let ids: Vec<u64> = regions.iter().map(|region| region.id.0).collect();
            info!(logger, "region split on request"; "region_id" => self.rest.id.0, "regions" => ?ids);
        }
        Some(regions)
    }
}

/// The keys, ascending, if all of them are the region's.
fn ordered(region: &RegionDescriptor, mut keys: Vec<Bytes>) -> Result<Vec<Bytes>, RequestError> {
    let invalid = |reason: String| Err(RequestError::Invalid { reason });
    if keys.is_empty() || keys.len() > MAX_KEYS {
        return invalid(format!("{} keys to split at: give 1 to {MAX_KEYS}", keys.len()));
    }
    if let Some(long) = keys.iter().find(|key| key.len() > limits::MAX_KEY_BYTES) {
        let length = long.len();
        let limit = limits::MAX_KEY_BYTES;
        return invalid(format!("a key of {length} bytes is longer than the limit of {limit}"));
    }
    if let Some(key) = keys.iter().find(|key| !region.range.contains(key)) {
        let key = key.clone();
        let range = region.range.clone();
        return Err(RequestError::KeyNotInRegion { key, region: region.id, range });
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

/// The regions with a [`RequestedSplit`], once for each; clones are the same. The coordinator learns from it why a
/// region splits.
#[derive(Clone, Debug, Default)]
pub struct SplitRequests(Arc<Mutex<Vec<RegionId>>>);

impl SplitRequests {
    fn begin(&self, region: RegionId) -> Requested {
        self.0.lock().push(region);
        Requested { region, all: self.clone() }
    }

    pub(super) fn has(&self, region: RegionId) -> bool {
        self.0.lock().contains(&region)
    }
}

/// An entry of the list, which ends when this value is dropped: the call behind the request may be cancelled.
#[derive(Debug)]
struct Requested {
    region: RegionId,
    all: SplitRequests,
}

impl Drop for Requested {
    fn drop(&mut self) {
        let mut regions = self.all.0.lock();
        if let Some(at) = regions.iter().position(|region| *region == self.region) {
            regions.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{KeyRange, Peer};

    use super::*;

    #[test]
    fn a_request_lasts_until_the_last_of_its_region_ends() {
        let requests = SplitRequests::default();
        let region = RegionId(1);
        let first = requests.begin(region);
        let second = requests.begin(region);
        drop(first);
        assert!(requests.has(region) && !requests.has(RegionId(2)));
        drop(second);
        assert!(!requests.has(region));
    }

    fn order(keys: &[&'static str]) -> Result<Vec<Bytes>, RequestError> {
        let region = RegionDescriptor {
            id: 1.into(),
            range: KeyRange::new("d", "m"),
            epoch: RegionEpoch { conf_ver: 1, version: 1 },
            peers: vec![Peer::voter(2.into(), 1.into())],
        };
        ordered(&region, keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect())
    }

    #[test]
    fn keys_are_put_in_order_and_taken_once() {
        assert_eq!(order(&["k", "e", "k", "f"]), Ok(vec!["e".into(), "f".into(), "k".into()]));
    }

    #[test]
    fn keys_of_others_are_refused_before_anything_happens() {
        for outside in ["c", "m", "z", ""] {
            assert!(matches!(order(&["e", outside]), Err(RequestError::KeyNotInRegion { .. })), "{outside:?}");
        }
        assert!(matches!(order(&[]), Err(RequestError::Invalid { .. })));
        assert!(matches!(order(&["e"; MAX_KEYS + 1]), Err(RequestError::Invalid { .. })));
    }
}
