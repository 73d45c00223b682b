//! The settings of a server inside a program.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use embed::Error;
use slog::{Logger, warn};

use crate::config::{Api, Config, ConfigError, Machine, load_for_program};

/// The server takes this for the machine's memory, unless `server.memory-usage-limit` is set. The program needs the
/// rest.
const MEMORY_BYTES: u64 = 1 << 30;

/// The settings of a [`Server`](super::Server): those of `raftyard server`, without the environment and `[log]`. The
/// cluster is transactional, and `server.memory-usage-limit` is at most 768 MiB by default.
#[derive(Clone, Debug)]
#[must_use]
pub struct ServerConfig {
    file: Option<PathBuf>,
    data_dir: Option<PathBuf>,
    settings: BTreeMap<String, String>,
    pub(super) logger: Logger,
}

impl ServerConfig {
    /// A whole cluster of one server, at `127.0.0.1:20160`. It keeps one replica of each key, also after more servers
    /// have joined. Raise `replication.max-replicas` then.
    pub fn single(data_dir: impl Into<PathBuf>) -> Self {
        Self::new(None, Some(data_dir.into())).set("server.single", true)
    }

    /// One of several servers. All get the same seeds. A new cluster begins with `raftyard ctl init`.
    pub fn join(data_dir: impl Into<PathBuf>, seeds: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let seeds = Vec::from_iter(seeds.into_iter().map(|seed| seed.as_ref().to_owned()));
        Self::new(None, Some(data_dir.into())).set("server.pd-endpoints", seeds.join(","))
    }

    /// The settings of a file, as for `raftyard server --config`.
    ///
    /// # Errors
    /// `Config`, when the file cannot be read, or has a setting that does not exist.
    pub fn from_file(file: impl AsRef<Path>) -> Result<Self, Error> {
        Config::load(Some(file.as_ref()), []).map_err(refusal)?;
        Ok(Self::new(Some(file.as_ref().to_owned()), None))
    }

    fn new(file: Option<PathBuf>, data_dir: Option<PathBuf>) -> Self {
        Self { file, data_dir, settings: BTreeMap::new(), logger: observe::discard_logger() }
    }

    /// Changes a setting: `.set("server.addr", "10.0.0.1:20160")`. The start refuses a wrong one.
    pub fn set(mut self, key: &str, value: impl Display) -> Self {
        self.settings.insert(key.to_owned(), value.to_string());
        self
    }

    /// Where the server logs; nowhere by default.
    pub fn logger(self, logger: Logger) -> Self {
        Self { logger, ..self }
    }

    pub(super) fn load(&self) -> Result<Config, Error> {
        let mut loaded = load_for_program(self.file.as_deref(), &self.settings).map_err(refusal)?;
        let config = &mut loaded.config;
        self.data_dir.iter().for_each(|data_dir| config.server.data_dir.clone_from(data_dir));
        if std::mem::replace(&mut config.storage.api, Api::Txn) == Api::Raw {
            return Err(Error::Config("a Database needs transactions: leave storage.api out".to_owned()));
        }
        let mut machine = Machine::of_process();
        if config.server.memory_usage_limit == 0 {
            machine.memory_bytes = machine.memory_bytes.min(MEMORY_BYTES);
        }
        loaded.fit(machine);
        loaded.validate().map_err(refusal)?;
        loaded.warnings().iter().for_each(|warning| warn!(self.logger, "{warning}"));
        Ok(loaded.config)
    }
}

fn refusal(error: ConfigError) -> Error {
    Error::Config(error.to_string())
}
