//! The JSON of a remedy, such as `{"do":"start","store":3}`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::{Condition, GENERAL_PAGE, Remedy};
use crate::{ClusterId, StoreId};

/// The fields of one remedy.
#[derive(Deserialize, Serialize)]
pub(super) struct Fields {
    #[serde(flatten)]
    act: Act,
    #[serde(rename = "if", skip_serializing_if = "Option::is_none")]
    only_if: Option<Condition>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    irreversible: bool,
}

#[derive(Deserialize, Serialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
enum Act {
    Run {
        args: Vec<String>,
    },
    RunAt {
        cluster: u64,
        args: Vec<String>,
    },
    StartReplicator,
    RepairSiteLink,
    Start(Store),
    Stop(Store),
    ReplaceDisk(Store),
    RestoreFiles {
        path: String,
    },
    FreeSpace {
        #[serde(flatten)]
        store: Store,
        bytes: u64,
    },
    RepairLink {
        stores: Vec<u64>,
    },
    AddServer {
        labels: BTreeMap<String, String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        new_label: Option<String>,
    },
    DeleteKeys {
        prefix: String,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        etcd: bool,
    },
    Wait {
        #[serde(rename = "for")]
        what: String,
        left: u64,
        within_seconds: u64,
    },
    Inspect {
        page: String,
    },
}

#[derive(Deserialize, Serialize)]
struct Store {
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<u64>,
}

impl Store {
    fn of(store: Option<StoreId>) -> Self {
        Self { store: store.map(StoreId::get) }
    }

    fn id(self) -> Option<StoreId> {
        self.store.map(StoreId)
    }
}

/// What another process has sent. A later release may have further acts and conditions.
#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum Received {
    Known(Fields),
    Unknown(IgnoredAny),
}

impl From<Remedy> for Fields {
    fn from(remedy: Remedy) -> Self {
        let only_if = remedy.condition();
        let irreversible = remedy.is_irreversible();
        let act = match remedy {
            Remedy::Run { args, .. } | Remedy::RunIrreversible { args, .. } => Act::Run { args },
            Remedy::RunAt { cluster, step } => match Self::from(*step).act {
                Act::Run { args } => Act::RunAt { cluster: cluster.0, args },
                _ => Act::Inspect { page: GENERAL_PAGE.to_owned() },
            },
            Remedy::StartReplicator => Act::StartReplicator,
            Remedy::RepairSiteLink => Act::RepairSiteLink,
            Remedy::Start { store } => Act::Start(Store::of(store)),
            Remedy::Stop { store } => Act::Stop(Store::of(store)),
            Remedy::ReplaceDisk { store, .. } => Act::ReplaceDisk(Store::of(store)),
            Remedy::RestoreFiles { path } => Act::RestoreFiles { path },
            Remedy::FreeSpace { store, bytes } => Act::FreeSpace { store: Store::of(store), bytes },
            Remedy::RepairLink { stores } => Act::RepairLink { stores: stores.into_iter().map(StoreId::get).collect() },
            Remedy::AddServer { labels, new_label } => Act::AddServer { labels, new_label },
            Remedy::DeleteKeys { prefix, is_etcd } => Act::DeleteKeys { prefix, etcd: is_etcd },
            Remedy::Wait { what, left, within } => Act::Wait { what, left, within_seconds: within.as_secs() },
            Remedy::Inspect { page } => Act::Inspect { page },
        };
        Self { act, only_if, irreversible }
    }
}

impl From<Received> for Remedy {
    fn from(received: Received) -> Self {
        let unknown = || Self::inspect(GENERAL_PAGE);
        let Received::Known(Fields { act, only_if, irreversible }) = received else { return unknown() };
        let run = |args| match only_if {
            Some(only_if) if irreversible => Self::RunIrreversible { args, only_if },
            _ => Self::Run { args, only_if },
        };
        let remedy = match act {
            Act::Run { args } => run(args),
            Act::RunAt { cluster, args } => run(args).at(ClusterId(cluster)),
            Act::StartReplicator => Self::StartReplicator,
            Act::RepairSiteLink => Self::RepairSiteLink,
            Act::Start(store) => Self::Start { store: store.id() },
            Act::Stop(store) => Self::Stop { store: store.id() },
            Act::ReplaceDisk(store) => Self::ReplaceDisk { store: store.id(), only_if },
            Act::RestoreFiles { path } => Self::RestoreFiles { path },
            Act::FreeSpace { store, bytes } => Self::FreeSpace { store: store.id(), bytes },
            Act::RepairLink { stores } => Self::RepairLink { stores: stores.into_iter().map(StoreId).collect() },
            Act::AddServer { labels, new_label } => Self::AddServer { labels, new_label },
            Act::DeleteKeys { prefix, etcd } => Self::DeleteKeys { prefix, is_etcd: etcd },
            Act::Wait { what, left, within_seconds } => {
                Self::Wait { what, left, within: Duration::from_secs(within_seconds) }
            }
            Act::Inspect { page } => Self::Inspect { page },
        };
        // A step must not be passed on without its condition or its warning.
        if remedy.condition() == only_if && remedy.is_irreversible() == irreversible { remedy } else { unknown() }
    }
}
