//! Which stores should not lead, because they lack a link that other stores have (B11).

use std::collections::BTreeMap;

use types::StoreId;

/// The most stores in each list of a [`Reach`].
pub const MAX_NAMED_STORES: usize = 64;

/// What a store tells its neighbours about its links. All is empty while no link is broken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// The neighbours that it does not hear.
    pub silent: Vec<StoreId>,
    /// Whether its calls to the coordinator fail.
    pub lacks_coordinator: bool,
    /// The neighbours that it finds partly cut off.
    pub cut_off: Vec<StoreId>,
}

impl Reach {
    /// Judges the neighbours that a store hears. One is partly cut off if it lacks a coordinator that answers this
    /// store, or lacks another one of them. Of the two ends of such a link, the one with more broken links is named, or
    /// both.
    pub fn judge(heard: &BTreeMap<StoreId, Self>, has_coordinator: bool) -> Vec<StoreId> {
        let is_cut_off = |own: &Self| {
            let mut lacked = own.silent.iter().filter_map(|other| heard.get(other));
            has_coordinator && own.lacks_coordinator || lacked.any(|other| other.silent.len() <= own.silent.len())
        };
        heard.iter().filter(|(_, reach)| is_cut_off(reach)).map(|(store, _)| *store).take(MAX_NAMED_STORES).collect()
    }
}
