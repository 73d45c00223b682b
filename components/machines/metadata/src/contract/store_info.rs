//! What the coordinator knows of a store: the durable record, and what its heartbeats say.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::pdpb::StoreStats;
use types::{InstanceId, Instant, StoreId, StoreState};

use crate::contract::version::Version;

/// A store that is silent for longer than this counts as disconnected.
pub const DISCONNECTED_AFTER: Duration = Duration::from_secs(20);

/// A store that is silent for longer than this is shown as down, and should be replaced.
pub const DOWN_AFTER: Duration = Duration::from_secs(30 * 60);

/// The most bytes in all texts of a store's description, including its labels.
pub const MAX_DESCRIPTION_BYTES: usize = 16 << 10;

/// The most bytes of labels that the system region keeps of a removed store.
const MAX_KEPT_LABEL_BYTES: usize = 128;

/// What a store says of itself when it registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreDescription {
    /// The store's id, which the coordinator has allocated.
    pub id: StoreId,
    /// The address for clients: `host:port` without a scheme.
    pub address: String,
    /// The address for other stores. Empty if it is the same as `address`.
    pub peer_address: String,
    /// The address of the status pages. Empty if there are none.
    pub status_address: String,
    /// The store's version; see [`Version`].
    pub version: String,
    /// The commit from which the store was built.
    pub git_hash: String,
    /// The path of the store's executable.
    pub deploy_path: String,
    /// When the store started, in seconds since the Unix epoch.
    pub start_timestamp: i64,
    /// The labels for placement, which give the store's location and purpose.
    pub labels: BTreeMap<String, String>,
    /// The instance id: a random number that identifies the store's disk. It is `None` if the store's release is too
    /// old to run a coordinator inside the store. A [`StoreRecord`] has the instance in its own field, and `None` here.
    pub instance: Option<InstanceId>,
    /// Whether the store says that it has joined the cluster before. Always false in a [`StoreRecord`].
    pub has_joined: bool,
    /// The newest level (cluster version) that the store's program supports (C17). Always 0 in a [`StoreRecord`].
    pub level: u32,
}

impl StoreDescription {
    /// Checks what can be checked without knowing other stores.
    ///
    /// # Errors
    /// A sentence with what is wrong and what would be right.
    pub fn validate(&self) -> Result<Version, String> {
        self.validate_member()?;
        check_address(&self.address)?;
        for optional in [&self.peer_address, &self.status_address] {
            if !optional.is_empty() {
                check_address(optional)?;
            }
        }
        self.version.parse::<Version>().map_err(|error| error.to_string())
    }

    /// Checks the size and the labels, but no address. That suffices for a store that is embedded in an application,
    /// whose network has its own form of addresses, or none.
    pub(crate) fn validate_member(&self) -> Result<(), String> {
        let texts = [&self.peer_address, &self.status_address, &self.git_hash, &self.deploy_path, &self.version];
        let labels = self.labels.iter().flat_map(|(key, value)| [key, value]);
        let bytes: usize = texts.into_iter().chain(labels).map(String::len).sum();
        if bytes + self.address.len() > MAX_DESCRIPTION_BYTES {
            return Err(format!("its description exceeds {MAX_DESCRIPTION_BYTES} bytes"));
        }
        if self.labels.contains_key("") {
            return Err("a label has no name".to_owned());
        }
        Ok(())
    }
}

/// Checks the form `host:port`. Clients dial the address as it stands, and client-go never connects if it has a scheme.
fn check_address(address: &str) -> Result<(), String> {
    let wrong = || format!("address {address:?} must be of the form host:port, without a scheme");
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    let host_is_fine = !host.is_empty() && !host.contains(['/', ' ', '\t', '\n']);
    let port_is_fine = port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0);
    if host_is_fine && port_is_fine { Ok(()) } else { Err(wrong()) }
}

/// The durable record of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreRecord {
    /// The description from the store's last registration.
    pub description: StoreDescription,
    /// Whether the store is up, leaving (offline) or removed (tombstone).
    pub state: StoreState,
    /// The instance id of the disk that has joined under this store id. No other disk may ever use the id, because it
    /// would lack the store's votes (D14).
    pub instance: Option<InstanceId>,
    /// Whether the store has confirmed that its first regions are durable (D14).
    pub bootstrapped: bool,
}

impl StoreRecord {
    /// Returns the record of a store of which only the id is known.
    pub fn unknown(id: StoreId) -> Self {
        Self { description: StoreDescription { id, ..StoreDescription::default() }, ..Self::default() }
    }

    /// Returns whether the store is not removed.
    pub fn is_live(&self) -> bool {
        self.state != StoreState::Tombstone
    }

    /// Returns whether an unsafe recovery has gone on without the store, and has banned it (U11).
    pub fn is_banned(&self) -> bool {
        !self.is_live() && self.instance == Some(InstanceId::BANNED)
    }

    /// Returns the record of the same store after its ban. An earlier release reads it as a removed store.
    pub fn banned(self) -> Self {
        Self { state: StoreState::Tombstone, instance: Some(InstanceId::BANNED), ..self }
    }

    /// Returns whether the store was told to leave, and is being emptied.
    pub fn is_leaving(&self) -> bool {
        self.state == StoreState::Offline
    }

    /// Returns the record as the system region keeps it. That region holds the coordinator's records and has a size
    /// limit, so a removed store's description keeps only the id, and its labels if they are short (C1). By these
    /// labels, health names the zone that needs a new server.
    pub fn shrunk(self) -> Self {
        if self.is_live() {
            return self;
        }
        let StoreDescription { id, mut labels, .. } = self.description;
        if labels.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_KEPT_LABEL_BYTES {
            labels.clear();
        }
        Self { description: StoreDescription { id, labels, ..StoreDescription::default() }, ..self }
    }
}

/// A store's last heartbeat, and its time of arrival by the monotonic clock and by the wall clock.
#[derive(Debug)]
pub(crate) struct Heard {
    pub(crate) now: Instant,
    pub(crate) unix_ms: u64,
    pub(crate) stats: StoreStats,
}

/// Converts the instance id in a store's message. Returns `None` for 0, which means that the store's release is too old
/// to report one.
pub fn instance(field: u64) -> Option<InstanceId> {
    (field != 0).then_some(InstanceId(field))
}

/// The state of a store, by the time since its last heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreHealth {
    /// The store has reported lately.
    Up,
    /// The store is silent for more than [`DISCONNECTED_AFTER`].
    Disconnected,
    /// The store is silent for more than [`DOWN_AFTER`].
    Down,
}

impl StoreHealth {
    pub(crate) fn of_silence(silence: Duration) -> Self {
        if silence > DOWN_AFTER {
            Self::Down
        } else if silence > DISCONNECTED_AFTER {
            Self::Disconnected
        } else {
            Self::Up
        }
    }
}

/// A store as queries see it.
#[derive(Clone, Copy, Debug)]
pub struct StoreView<'a> {
    /// The store's durable record.
    pub record: &'a StoreRecord,
    /// The store's newest heartbeat to the present leader of the coordinator.
    pub stats: Option<&'a StoreStats>,
    /// When that heartbeat came, in milliseconds since the Unix epoch. Zero if none has come.
    pub last_heartbeat_unix_ms: u64,
    /// Whether the store is up, disconnected or down.
    pub health: StoreHealth,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(address: &str) -> Result<Version, String> {
        StoreDescription { address: address.to_owned(), ..StoreDescription::default() }.validate()
    }

    #[test]
    fn addresses_have_a_host_and_a_port_and_no_scheme() {
        for address in ["127.0.0.1:20160", "[::1]:20160", "store-1.example:1"] {
            assert!(described(address).is_ok(), "{address}");
        }
        for address in ["", "host", "host:", ":20160", "http://host:20160", "host:0", "host:99999", "host:+1", "a b:1"]
        {
            assert!(described(address).is_err(), "{address}");
        }
    }

    #[test]
    fn a_description_is_bounded() {
        let mut description = StoreDescription { address: "a:1".to_owned(), ..StoreDescription::default() };
        description.labels.insert("zone".to_owned(), "z".repeat(MAX_DESCRIPTION_BYTES));
        assert!(description.validate().is_err());
    }

    #[test]
    fn health_follows_silence() {
        let health = |seconds| StoreHealth::of_silence(Duration::from_secs(seconds));
        assert_eq!(health(20), StoreHealth::Up);
        assert_eq!(health(21), StoreHealth::Disconnected);
        assert_eq!(health(1800), StoreHealth::Disconnected);
        assert_eq!(health(1801), StoreHealth::Down);
    }

    #[test]
    fn a_removed_store_keeps_only_short_labels() {
        for (zone, kept) in [("a".to_owned(), 1), ("a".repeat(MAX_KEPT_LABEL_BYTES), 0)] {
            let mut record = StoreRecord::unknown(StoreId(3)).banned();
            record.description.labels.insert("zone".to_owned(), zone);
            assert_eq!(record.shrunk().description.labels.len(), kept);
        }
    }
}
