//! Where a store is in its life.

/// Where a store is in its life, according to the coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum StoreState {
    /// It belongs to the cluster.
    #[default]
    Up = 0,
    /// It is being emptied.
    Offline = 1,
    /// It was removed; its id is never used again.
    Tombstone = 2,
}

impl StoreState {
    /// The state with this number in a record, if there is one.
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Up),
            1 => Some(Self::Offline),
            2 => Some(Self::Tombstone),
            _ => None,
        }
    }
}
