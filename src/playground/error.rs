//! Why something that was asked of the playground was not done.

use std::io;

use client::admin::AskError;
use observe::LogError;
use server::NodeError;
use types::{ClusterKind, ErrorCode, RegionId, StoreId};

use super::prompt::PromptError;
use crate::commands::Failure;
use crate::ctl::CtlError;

/// Why something that was asked of the playground was not done.
#[derive(Debug, thiserror::Error)]
pub enum PlaygroundError {
    /// A process of the cluster cannot start or stop.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The cluster did not serve a request, or refused a command.
    #[error(transparent)]
    Ctl(#[from] CtlError),
    /// A region was not moved.
    #[error("region {region} was not moved: {reason}; `regions` shows where it is")]
    NotMoved {
        /// The region.
        region: RegionId,
        /// How its operator ended.
        reason: String,
    },
    /// There are as many stores as there may be.
    #[error("there are {0} stores, and no more may be here: `remove-store` takes one away")]
    TooMany(usize),
    /// The line at the prompt is no command.
    #[error(transparent)]
    Prompt(#[from] PromptError),
    /// Commands from a pipe were not done.
    #[error("{failed} of {all} commands failed: see above")]
    Commands {
        /// Those that failed.
        failed: usize,
        /// All of them.
        all: usize,
    },
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// There is no such store.
    #[error("there is no store {given}: the stores are {}", list(.known))]
    UnknownStore {
        /// The id that was given.
        given: StoreId,
        /// Those that there are.
        known: Vec<StoreId>,
    },
    /// The store is running.
    #[error("store {0} is running: `kill {0}` ends it")]
    Running(StoreId),
    /// The store is not running.
    #[error("store {0} is not running: `restart {0}` starts it")]
    NotRunning(StoreId),
    /// Keys were not read back as they were written.
    #[error("{wrong} of {keys} keys were not read back as they were written, such as {example}: see the log")]
    Lost {
        /// Keys that are missing or have another value.
        wrong: u64,
        /// Keys that were written.
        keys: u64,
        /// One of them.
        example: String,
    },
    /// The data directory cannot be used.
    #[error("data directory {path}: {source}; choose another with --data-dir")]
    DataDir {
        /// The directory.
        path: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The data directory holds a cluster of another kind.
    #[error(
        "the data directory holds a {kind} cluster, and a cluster keeps its kind: leave out --api {wanted}, or choose another --data-dir"
    )]
    OtherKind {
        /// The kind of the data.
        kind: ClusterKind,
        /// The kind of the flag.
        wanted: ClusterKind,
    },
    /// Threads or signal handlers cannot be had.
    #[error("cannot start threads: {0}; raise the limit of processes")]
    Threads(#[source] io::Error),
    /// The output is closed, or the input cannot be read.
    #[error("cannot use the terminal: {0}")]
    Terminal(#[from] io::Error),
    /// The process was asked to end.
    #[error("interrupted by {0}")]
    Interrupted(&'static str),
}

fn list(stores: &[StoreId]) -> String {
    stores.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl From<AskError> for PlaygroundError {
    fn from(error: AskError) -> Self {
        Self::Ctl(error.into())
    }
}

impl PlaygroundError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Node(error) => return error.code(),
            Self::Ctl(error) => return error.code(),
            Self::Prompt(_) => "RY-PLAY-001",
            Self::Log(_) => "RY-PLAY-002",
            Self::UnknownStore { .. } => "RY-PLAY-003",
            Self::Running(_) => "RY-PLAY-004",
            Self::NotRunning(_) => "RY-PLAY-005",
            Self::Lost { .. } => "RY-PLAY-008",
            Self::DataDir { .. } => "RY-PLAY-009",
            Self::Threads(_) => "RY-PLAY-010",
            Self::Terminal(_) => "RY-PLAY-011",
            Self::Interrupted(_) => "RY-PLAY-012",
            Self::NotMoved { .. } => "RY-PLAY-013",
            Self::TooMany(_) => "RY-PLAY-014",
            Self::Commands { .. } => "RY-PLAY-016",
            Self::OtherKind { .. } => "RY-PLAY-017",
        })
    }
}

impl From<PlaygroundError> for Failure {
    fn from(error: PlaygroundError) -> Self {
        Self::failed(&error, error.code())
    }
}
