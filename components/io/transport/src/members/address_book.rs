//! Where the members of an embedded cluster are.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use types::StoreId;

/// Most addresses that are remembered beside those that the program names.
const MAX_LEARNED: usize = 1024;

/// Addresses by member: those that the program names, and those of members that have joined since.
pub(crate) struct AddressBook {
    named: BTreeMap<StoreId, String>,
    learned: RwLock<BTreeMap<StoreId, String>>,
}

impl AddressBook {
    pub(crate) fn new(named: BTreeMap<StoreId, String>) -> Self {
        Self { named, learned: RwLock::default() }
    }

    /// Remembers where a member that the program does not name says it is.
    pub(crate) fn learn(&self, store: StoreId, address: &str) {
        if self.named.contains_key(&store) || self.learned.read().get(&store).is_some_and(|known| known == address) {
            return;
        }
        let mut learned = self.learned.write();
        if learned.len() < MAX_LEARNED || learned.contains_key(&store) {
            learned.insert(store, address.to_owned());
        }
    }

    pub(crate) fn named(&self, store: StoreId) -> Option<String> {
        self.named.get(&store).cloned()
    }

    pub(crate) fn learned(&self, store: StoreId) -> Option<String> {
        self.learned.read().get(&store).cloned()
    }
}
