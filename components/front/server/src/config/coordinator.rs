//! The section `[coordinator]`.

use std::path::PathBuf;

use metadata::CoordinatorError;
use types::ClusterKind;

use super::error::between;
use super::section::section;
use super::storage::Api;
use super::{ConfigError, address, paths};

section! {
    /// The coordinator's own settings.
    CoordinatorConfig {
        /// Where to listen for clients and stores: `host:port`.
        addr: String = "127.0.0.1:2379".to_owned();
        /// Where others reach the coordinator, when that is not `addr`: `host:port`; empty for `addr`.
        advertise_addr: String = String::new();
        /// Where to listen for status requests over HTTP: `host:port`.
        status_addr: String = "127.0.0.1:2381".to_owned();
        /// Where others reach the status, when that is not `status_addr`: `host:port`. Empty for `status_addr`, or,
        /// when that is every address of the machine, for its port at the host of `advertise_addr`.
        advertise_status_addr: String = String::new();
        /// The data directory.
        data_dir: PathBuf = PathBuf::from("data/coordinator");
        /// The kind of a fresh or open cluster. `auto` lets the first client decide, but means raw with `split-keys`.
        api: Api = Api::Auto;
        /// Replicas of each region.
        replicas: u32 = 3;
        /// Stores that must have joined before a fresh cluster's regions are laid out; 0 for as many as there are
        /// replicas.
        initial_stores: u32 = 0;
        /// Regions that a fresh cluster begins with, cut evenly over the first two bytes of the keys. Not used when
        /// `split-keys` is given.
        initial_regions: u32 = 16;
        /// Where a fresh cluster's regions are cut: ascending keys as text.
        split_keys: Vec<String> = Vec::new();
        /// Whether the borders are the [encoded](metadata::contract::kind) forms of `split_keys` in every kind. For
        /// programs that choose the keys by themselves; no setting.
        #[serde(skip)]
        encodes_split_keys: bool = false;
    }
}

impl CoordinatorConfig {
    /// Where others reach the coordinator.
    pub fn advertised(&self) -> &str {
        address::advertised(&self.addr, &self.advertise_addr)
    }

    /// Where others reach its status.
    pub fn advertised_status(&self) -> String {
        address::advertised_status(&self.status_addr, &self.advertise_status_addr, self.advertised())
    }

    /// The kind that a fresh cluster gets (T21).
    pub fn kind(&self) -> ClusterKind {
        let has_plain_borders = !self.split_keys.is_empty() && !self.encodes_split_keys;
        let unset = if has_plain_borders { ClusterKind::Raw } else { ClusterKind::Open };
        self.api.kind().unwrap_or(unset)
    }

    /// The settings as the coordinator takes them, for a cluster that would get the id `fresh`.
    pub fn coordinator_config(&self, fresh: types::ClusterId) -> metadata::CoordinatorConfig {
        let replicas = self.replicas as usize;
        let kind = self.kind();
        let split_keys = if self.split_keys.is_empty() {
            metadata::even_split_keys(self.initial_regions as usize)
        } else if self.encodes_split_keys || kind == ClusterKind::TXN {
            self.split_keys.iter().map(|key| mvcc::key::encode(key.as_bytes())).collect()
        } else {
            self.split_keys.iter().map(|key| bytes::Bytes::copy_from_slice(key.as_bytes())).collect()
        };
        let expected_stores = if self.initial_stores == 0 { replicas } else { self.initial_stores as usize };
        metadata::CoordinatorConfig {
            kind,
            level: types::level::NEWEST,
            replicas,
            split_keys,
            expected_stores,
            ..metadata::CoordinatorConfig::new(fresh)
        }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        address::check("coordinator", [&self.addr, self.advertised(), &self.status_addr, &self.advertised_status()])?;
        paths::check_required("coordinator.data-dir", &self.data_dir)?;
        let most = metadata::MAX_INITIAL_REGIONS as u32;
        between("coordinator.initial-regions", self.initial_regions, 1, most)?;
        let whole = self.coordinator_config(types::ClusterId(1));
        // One setting more at a time, so that the wrong one has a name.
        let uncut = metadata::CoordinatorConfig { split_keys: Vec::new(), ..whole.clone() };
        let least = metadata::CoordinatorConfig { expected_stores: uncut.replicas, ..uncut.clone() };
        for (key, config) in [("replicas", least), ("initial-stores", uncut), ("split-keys", whole)] {
            let Err(error) = config.validate() else { continue };
            let reason = match error {
                CoordinatorError::Config { reason } => reason,
                other => other.to_string(),
            };
            let problem = format!("cannot be used: {reason}");
            return Err(ConfigError::value(format!("coordinator.{key}"), problem));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_keys_are_plain_in_every_kind() {
        let plain = bytes::Bytes::from("m");
        let encoded = mvcc::key::encode(b"m");
        for (api, encodes_split_keys, kind, border) in [
            (Api::Auto, false, ClusterKind::Raw, &plain),
            (Api::Raw, false, ClusterKind::Raw, &plain),
            (Api::Txn, false, ClusterKind::TXN, &encoded),
            (Api::Auto, true, ClusterKind::Open, &encoded),
        ] {
            let config =
                CoordinatorConfig { api, encodes_split_keys, split_keys: vec!["m".to_owned()], ..Default::default() };
            let made = config.coordinator_config(types::ClusterId(1));
            assert_eq!((made.kind, &made.split_keys[0], made.validate()), (kind, border, Ok(())));
        }
        assert_eq!(CoordinatorConfig::default().kind(), ClusterKind::Open);
    }
}
