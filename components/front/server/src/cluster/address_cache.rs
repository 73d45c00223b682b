//! The other stores of the cluster, as the coordinator described them last. They are kept on disk, so that stores find
//! each other while the coordinator is away, also after a restart.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::PdClient;
use overview::answers::{self, StoreIdentity};
use parking_lot::Mutex;
use prost::Message;
use proto::metapb;
use slog::{Logger, debug, warn};
use tokio::sync::Notify;
use tokio::time::timeout;
use types::StoreId;
use types::codec::{DecodeError, Reader, Writer};

use crate::data_dir::replace;

const NAME: &str = "STORES";
const VERSION: u8 = 1;

/// How often the coordinator is asked for all of them.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The stores that this one knows.
pub(crate) struct AddressCache {
    data_dir: PathBuf,
    stores: Mutex<BTreeMap<u64, metapb::Store>>,
    changed: Notify,
}

impl AddressCache {
    /// Those of a data directory. Without the file, or with a damaged one, the store learns them anew.
    pub(crate) fn open(data_dir: &Path, logger: &Logger) -> Self {
        let path = data_dir.join(NAME);
        let stores = match std::fs::read(&path) {
            Ok(bytes) => decode(&bytes).unwrap_or_else(|error| {
                warn!(logger, "the addresses of other stores are learned anew"; "file" => %path.display(), "cause" => %error);
                BTreeMap::new()
            }),
            Err(_) => BTreeMap::new(),
        };
        Self { data_dir: data_dir.to_owned(), stores: Mutex::new(stores), changed: Notify::new() }
    }

    /// Remembers a store.
    pub(crate) fn insert(&self, store: &metapb::Store) {
        let store = lasting(store);
        let known = self.stores.lock().insert(store.id, store.clone());
        if known != Some(store) {
            self.changed.notify_one();
        }
    }

    /// Remembers these stores and no others.
    fn replace_all(&self, stores: &[metapb::Store]) {
        let stores: BTreeMap<u64, metapb::Store> = stores.iter().map(|store| (store.id, lasting(store))).collect();
        let mut known = self.stores.lock();
        if *known != stores {
            *known = stores;
            self.changed.notify_one();
        }
    }

    /// Every store that is known; this one may be among them.
    pub(crate) fn all(&self) -> Vec<metapb::Store> {
        self.stores.lock().values().cloned().collect()
    }

    /// The stores whose status can be asked, as the coordinator would name them.
    pub(crate) fn to_ask(&self) -> Vec<answers::Store> {
        let known = |store: &metapb::Store| {
            let (address, status_address) = (store.address.clone(), store.status_address.clone());
            let version = store.version.clone();
            let store = StoreIdentity { id: store.id, address, status_address, version, ..StoreIdentity::default() };
            answers::Store { store, ..answers::Store::default() }
        };
        let stores = self.stores.lock();
        stores.values().filter(|store| store.state() != metapb::StoreState::Tombstone).map(known).collect()
    }

    /// Where other stores reach a store, as far as this one knows.
    pub(crate) fn peer_address(&self, store: StoreId) -> Option<String> {
        self.stores.lock().get(&store.0).map(peer_address)
    }

    /// Whether clients reach a store of the cluster at an address.
    pub(crate) fn is_store(&self, address: &str) -> bool {
        self.stores.lock().values().any(|store| store.address == address)
    }

    fn write(&self) -> io::Result<()> {
        let record = encode(&self.stores.lock());
        replace(&self.data_dir, &self.data_dir.join(NAME), &record)
    }
}

/// Where other stores reach a store.
pub(crate) fn peer_address(store: &metapb::Store) -> String {
    if store.peer_address.is_empty() { store.address.clone() } else { store.peer_address.clone() }
}

/// What does not change with each heartbeat.
fn lasting(store: &metapb::Store) -> metapb::Store {
    metapb::Store { last_heartbeat: 0, ..store.clone() }
}

/// Asks for all stores now and then, and writes down what is new. Runs until it is dropped.
pub(crate) async fn refresh_addresses(addresses: Arc<AddressCache>, pd: PdClient, logger: Logger) {
    loop {
        match pd.get_all_stores().await {
            Ok(stores) => addresses.replace_all(&stores),
            Err(error) => debug!(logger, "cannot ask for the cluster's stores"; "reason" => %error),
        }
        // A store that is added meanwhile is written at once.
        while timeout(REFRESH_INTERVAL, addresses.changed.notified()).await.is_ok() {
            let addresses = Arc::clone(&addresses);
            let written = tokio::task::spawn_blocking(move || addresses.write()).await;
            if let Ok(Err(error)) = written {
                warn!(logger, "the addresses of other stores are not written down"; "cause" => %error);
            }
        }
    }
}

/// How many stores, then the message of each.
fn encode(stores: &BTreeMap<u64, metapb::Store>) -> Vec<u8> {
    let record = Writer::record(VERSION).u32(stores.len() as u32);
    stores.values().fold(record, |record, store| record.bytes(&store.encode_to_vec())).seal(crc32fast::hash)
}

fn decode(bytes: &[u8]) -> Result<BTreeMap<u64, metapb::Store>, DecodeError> {
    let (_, mut reader) = Reader::open("stores", VERSION, bytes, crc32fast::hash)?;
    let mut stores = BTreeMap::new();
    for _ in 0..reader.u32()? {
        let message = reader.bytes()?;
        let store = metapb::Store::decode(message);
        let store =
            store.map_err(|_| DecodeError::Value { record: "stores", field: "store", value: stores.len() as u64 })?;
        stores.insert(store.id, store);
    }
    reader.finish()?;
    Ok(stores)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn store(id: u64, address: &str) -> metapb::Store {
        metapb::Store { id, address: address.to_owned(), last_heartbeat: 5, ..metapb::Store::default() }
    }

    #[test]
    fn a_restart_knows_the_stores_that_were_met() {
        let dir = tempfile::tempdir().unwrap();
        let logger = observe::discard_logger();
        let addresses = AddressCache::open(dir.path(), &logger);
        addresses.replace_all(&[store(1, "a:1"), store(2, "b:1")]);
        addresses.insert(&metapb::Store { peer_address: "b:2".to_owned(), ..store(2, "b:1") });
        addresses.write().unwrap();
        let addresses = AddressCache::open(dir.path(), &logger);
        let address = |store: u64| addresses.peer_address(store.into());
        assert_eq!((address(1), address(2), address(3)), (Some("a:1".to_owned()), Some("b:2".to_owned()), None));
        assert!(addresses.is_store("b:1") && !addresses.is_store("b:2") && !addresses.is_store(""));
    }

    #[test]
    fn a_damaged_file_is_as_good_as_none() {
        let dir = tempfile::tempdir().unwrap();
        let logger = observe::discard_logger();
        let addresses = AddressCache::open(dir.path(), &logger);
        addresses.insert(&store(1, "a:1"));
        addresses.write().unwrap();
        let mut bytes = std::fs::read(dir.path().join(NAME)).unwrap();
        for place in 0..bytes.len() {
            bytes[place] ^= 1;
            assert!(decode(&bytes).is_err(), "byte {place}");
            bytes[place] ^= 1;
        }
        std::fs::write(dir.path().join(NAME), &bytes[1..]).unwrap();
        assert!(AddressCache::open(dir.path(), &logger).all().is_empty());
    }
}
