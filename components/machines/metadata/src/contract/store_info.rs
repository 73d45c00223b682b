//! What the coordinator knows of a store: the durable record, and what its heartbeats say.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::pdpb::StoreStats;
use types::{InstanceId, Instant, StoreId, StoreState};

use crate::contract::version::Version;

/// A store that was silent for longer is shown as disconnected.
pub const DISCONNECTED_AFTER: Duration = Duration::from_secs(20);

/// A store that was silent for longer is shown as down, to be replaced.
pub const DOWN_AFTER: Duration = Duration::from_secs(30 * 60);

/// Most bytes of a description's texts, labels included.
pub const MAX_DESCRIPTION_BYTES: usize = 16 << 10;

/// What a store says of itself when it registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreDescription {
    /// Its id, allocated by the coordinator.
    pub id: StoreId,
    /// Where clients reach it: `host:port` without a scheme.
    pub address: String,
    /// Where other stores reach it; empty for the same.
    pub peer_address: String,
    /// Where its status pages are; empty for none.
    pub status_address: String,
    /// Its version; see [`Version`].
    pub version: String,
    /// The commit of its build.
    pub git_hash: String,
    /// Where its executable lies.
    pub deploy_path: String,
    /// When it started, in seconds since the Unix epoch.
    pub start_timestamp: i64,
    /// Its place and its purpose.
    pub labels: BTreeMap<String, String>,
    /// Its disk; `None` from a release that cannot host a coordinator. A [`StoreRecord`] has the instance in its own
    /// field, and `None` here.
    pub instance: Option<InstanceId>,
    /// Whether it says that it is a member already. False in a [`StoreRecord`].
    pub has_joined: bool,
    /// The newest level that its program knows (C17). 0 in a [`StoreRecord`].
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

    /// The checks for an embedded member, whose network has addresses of its own kind, or none.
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

/// Clients dial the address as it stands: with a scheme in front client-go never connects.
fn check_address(address: &str) -> Result<(), String> {
    let wrong = || format!("address {address:?} must be of the form host:port, without a scheme");
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    let host_is_fine = !host.is_empty() && !host.contains(['/', ' ', '\t', '\n']);
    let port_is_fine = port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0);
    if host_is_fine && port_is_fine { Ok(()) } else { Err(wrong()) }
}

/// What is durable of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreRecord {
    /// Its last description of itself.
    pub description: StoreDescription,
    /// Where it is in its life.
    pub state: StoreState,
    /// The disk that asked for the layout under this id; no other ever may (D14).
    pub instance: Option<InstanceId>,
    /// Whether it confirmed that it had bootstrapped (D14).
    pub bootstrapped: bool,
}

impl StoreRecord {
    /// The record of a store of which only the id is known.
    pub fn unknown(id: StoreId) -> Self {
        Self { description: StoreDescription { id, ..StoreDescription::default() }, ..Self::default() }
    }

    /// Whether the store was not removed.
    pub fn is_live(&self) -> bool {
        self.state != StoreState::Tombstone
    }

    /// Whether a recovery has gone on without the store (U11).
    pub fn is_banned(&self) -> bool {
        !self.is_live() && self.instance == Some(InstanceId::BANNED)
    }

    /// The record of the same store after its ban. An earlier release reads it as a removed store.
    pub fn banned(self) -> Self {
        Self { state: StoreState::Tombstone, instance: Some(InstanceId::BANNED), ..self }
    }

    /// Whether the store was told to leave, and is being emptied.
    pub fn is_leaving(&self) -> bool {
        self.state == StoreState::Offline
    }

    /// The record as the system region keeps it: of a removed store's description only the id stays (C1).
    pub fn shrunk(self) -> Self {
        if self.is_live() {
            return self;
        }
        Self { description: StoreDescription { id: self.description.id, ..StoreDescription::default() }, ..self }
    }
}

/// A store's last heartbeat, and when it came by both clocks.
#[derive(Debug)]
pub(crate) struct Heard {
    pub(crate) now: Instant,
    pub(crate) unix_ms: u64,
    pub(crate) stats: StoreStats,
}

/// The disk in a store's message; `None` from a release that cannot host a coordinator.
pub fn instance(field: u64) -> Option<InstanceId> {
    (field != 0).then_some(InstanceId(field))
}

/// How long a store has been silent, in words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreHealth {
    /// Heard of lately.
    Up,
    /// Silent for more than [`DISCONNECTED_AFTER`].
    Disconnected,
    /// Silent for more than [`DOWN_AFTER`].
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

/// A store as a reader sees it.
#[derive(Clone, Copy, Debug)]
pub struct StoreView<'a> {
    /// What is durable of it.
    pub record: &'a StoreRecord,
    /// Its newest heartbeat under this leadership.
    pub stats: Option<&'a StoreStats>,
    /// When that came, in milliseconds since the Unix epoch; zero for never.
    pub last_heartbeat_unix_ms: u64,
    /// How long it has been silent.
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
}
