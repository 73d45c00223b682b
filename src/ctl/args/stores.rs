//! The arguments of `store`.

use clap::{Args, Subcommand};

use crate::ctl::store_name::StoreName;

/// `raftyard ctl store`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct StoreArgs {
    /// The store's id or address; all stores when none is given.
    #[arg(value_name = "STORE")]
    pub store: Option<StoreName>,
    #[command(subcommand)]
    pub command: Option<StoreCommand>,
}

/// What may be done with a store.
#[derive(Clone, Debug, Subcommand)]
pub enum StoreCommand {
    /// Move all replicas off a store, and remove it. Stop its server when `store STORE` shows Tombstone.
    Remove {
        /// The store's id or address.
        store: StoreName,
        /// Remove the store at once, because its disk is lost for good. A new store can then use its address. Cannot be
        /// undone. Refused while the store is alive, or while a region has no quorum without it.
        #[arg(long)]
        lost: bool,
    },
    /// Cancel the removal of a store that is being drained.
    Keep {
        /// The store's id or address.
        store: StoreName,
    },
    /// Rebuild a damaged store that waits for this command. Its server sets the data aside, and joins as a new store.
    /// That begins only when each region has a quorum without the store.
    Rebuild {
        /// The store's id or address.
        store: StoreName,
    },
    /// Take all leaders from a store before maintenance. The same as `scheduler evict`.
    Evict {
        /// The store's id or address.
        store: StoreName,
    },
    /// Let an evicted store lead again. The same as `scheduler unevict`.
    Unevict {
        /// The store's id or address.
        store: StoreName,
    },
}
