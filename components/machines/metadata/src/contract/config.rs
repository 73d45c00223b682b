//! The settings of the coordinator.

use bytes::Bytes;
use mvcc::key::encode;
use placement::PlacementConfig;
use placement::config::MAX_REPLICAS;
use types::{Capacities, ClusterId, ClusterKind, limits};

use crate::contract::error::CoordinatorError;
use crate::contract::kind::check_borders;

/// The most regions of a new cluster. The bound is needed because their records go into one write.
pub const MAX_INITIAL_REGIONS: usize = 16 << 10;

/// The most bytes of all split keys of a new cluster, which go into the same write.
pub const MAX_SPLIT_KEY_BYTES: usize = 1 << 20;

/// Which new stores a coordinator admits, if it is hosted inside the stores (C8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Servers, with ids that the coordinator has allocated.
    Servers,
    /// Stores that are embedded as a library in an application. They choose their ids, and need neither an address nor
    /// a version.
    Members,
    /// No new store: the cluster is one server with `--single`.
    Closed,
}

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// The id of a new cluster, which the caller draws at random. An existing cluster keeps its own id.
    pub cluster_id: ClusterId,
    /// The kind (raw or transactional) for a cluster that is new or *open*. An open cluster has no kind yet, and a
    /// client's request may decide it. Any other cluster keeps its own kind (T21).
    pub kind: ClusterKind,
    /// The level of a new cluster: its cluster version, which gates features (C17).
    pub level: u32,
    /// The number of replicas of each region in a new cluster.
    pub replicas: usize,
    /// The keys at which a new cluster is split into regions, strictly ascending. The keys become region borders, so
    /// they must be [encoded](crate::contract::kind) if the cluster is open or transactional.
    pub split_keys: Vec<Bytes>,
    /// How many stores must have joined before the first regions of a new cluster are made. At least `replicas`.
    pub expected_stores: usize,
    /// The settings of placement, as far as people have not changed them at run time. Their number of replicas is
    /// ignored: the cluster keeps the number with which it was made.
    pub placement: PlacementConfig,
    /// Bounds that only tests change.
    pub capacities: Capacities,
}

impl CoordinatorConfig {
    /// Returns the settings of a raw cluster with one region, and three replicas on three stores.
    pub fn new(cluster_id: ClusterId) -> Self {
        Self {
            cluster_id,
            kind: ClusterKind::Raw,
            level: 0,
            replicas: 3,
            split_keys: Vec::new(),
            expected_stores: 3,
            placement: PlacementConfig::default(),
            capacities: Capacities::DEFAULT,
        }
    }

    /// Checks the ranges of the values, and that they fit each other.
    ///
    /// # Errors
    /// [`CoordinatorError::Config`] with what is wrong and what would be right.
    pub fn validate(&self) -> Result<(), CoordinatorError> {
        let refuse = |reason: String| Err(CoordinatorError::Config { reason });
        if self.cluster_id == ClusterId(0) {
            return refuse("the cluster id must not be 0".to_owned());
        }
        if !(1..=MAX_REPLICAS).contains(&self.replicas) {
            return refuse(format!("replicas must be 1 to {MAX_REPLICAS}, not {}", self.replicas));
        }
        if self.expected_stores < self.replicas {
            return refuse(format!(
                "{} replicas of a region need as many stores: expect at least that many, not {}",
                self.replicas, self.expected_stores
            ));
        }
        self.validate_split_keys()
    }

    fn validate_split_keys(&self) -> Result<(), CoordinatorError> {
        let refuse = |reason: String| Err(CoordinatorError::Config { reason });
        if self.split_keys.len() >= MAX_INITIAL_REGIONS {
            return refuse(format!("{} split keys are more than {}", self.split_keys.len(), MAX_INITIAL_REGIONS - 1));
        }
        if self.split_keys.iter().any(|key| key.is_empty() || key.len() > limits::MAX_KEY_BYTES) {
            return refuse(format!("a split key must have 1 to {} bytes", limits::MAX_KEY_BYTES));
        }
        if self.split_keys.iter().map(Bytes::len).sum::<usize>() > MAX_SPLIT_KEY_BYTES {
            return refuse(format!("the split keys together must not exceed {MAX_SPLIT_KEY_BYTES} bytes"));
        }
        if !self.split_keys.is_sorted_by(|left, right| left < right) {
            return refuse("split keys must be strictly ascending".to_owned());
        }
        check_borders(self.kind, &self.split_keys).or_else(|error| refuse(error.to_string()))
    }
}

/// Returns split keys that cut the space of all keys into `regions` parts of about the same width, by the first two
/// bytes. This suits keys that begin with evenly spread bytes, such as hashes. The keys are
/// [encoded](crate::contract::kind).
///
/// # Panics
/// When `regions` is zero or above [`MAX_INITIAL_REGIONS`].
pub fn even_split_keys(regions: usize) -> Vec<Bytes> {
    assert!((1..=MAX_INITIAL_REGIONS).contains(&regions), "a cluster is born with 1 to {MAX_INITIAL_REGIONS} regions");
    (1..regions)
        .map(|index| {
            let prefix = u16::try_from(index * (1 << 16) / regions).expect("index is below regions");
            match prefix.to_be_bytes() {
                [first, 0] => encode(&[first]),
                both => encode(&both),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> CoordinatorConfig {
        CoordinatorConfig::new(ClusterId(7))
    }

    #[test]
    fn sixteen_regions_split_by_the_first_half_byte() {
        let keys = even_split_keys(16);
        assert_eq!(keys.len(), 15);
        assert!(
            keys.iter().enumerate().all(|(index, key)| key[..] == [(index as u8 + 1) << 4, 0, 0, 0, 0, 0, 0, 0, 248])
        );
        assert!(even_split_keys(1).is_empty());
    }

    #[test]
    fn even_keys_are_always_accepted() {
        for regions in [1, 2, 3, 5, 16, 100, 257, 1000, MAX_INITIAL_REGIONS] {
            let config = CoordinatorConfig { split_keys: even_split_keys(regions), ..config() };
            assert_eq!((config.split_keys.len() + 1, config.validate()), (regions, Ok(())));
        }
    }

    #[test]
    fn impossible_settings_are_refused() {
        let keys = |keys: &[&'static str]| keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
        let wrong = [
            CoordinatorConfig { cluster_id: ClusterId(0), ..config() },
            CoordinatorConfig { replicas: 0, ..config() },
            CoordinatorConfig { replicas: MAX_REPLICAS + 1, expected_stores: 99, ..config() },
            CoordinatorConfig { expected_stores: 2, ..config() },
            CoordinatorConfig { split_keys: keys(&["a"]), kind: ClusterKind::Open, ..config() },
            CoordinatorConfig { split_keys: keys(&["b", "a"]), ..config() },
            CoordinatorConfig { split_keys: keys(&["a", "a"]), ..config() },
            CoordinatorConfig { split_keys: keys(&["", "a"]), ..config() },
            CoordinatorConfig { split_keys: vec![Bytes::from(vec![1; limits::MAX_KEY_BYTES + 1])], ..config() },
        ];
        for config in wrong {
            assert!(matches!(config.validate(), Err(CoordinatorError::Config { .. })), "{config:?}");
        }
        assert_eq!(CoordinatorConfig { split_keys: keys(&["a", "b"]), ..config() }.validate(), Ok(()));
    }
}
