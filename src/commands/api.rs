//! The flag `--api`: the kind of a new cluster (T21).

use clap::ValueEnum;
use types::ClusterKind;

/// The kinds that a person can choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Api {
    /// Keys and values without transactions: TiKV's raw API.
    Raw,
    /// Transactions: TiKV's transactional API.
    Txn,
}

impl Api {
    /// The kind of a cluster that serves this API.
    pub const fn kind(self) -> ClusterKind {
        match self {
            Self::Raw => ClusterKind::Raw,
            Self::Txn => ClusterKind::TXN,
        }
    }
}

impl From<Api> for server::config::Api {
    fn from(api: Api) -> Self {
        match api {
            Api::Raw => Self::Raw,
            Api::Txn => Self::Txn,
        }
    }
}
