//! Why a configuration cannot be used, and where the reason is written.

use std::fmt;
use std::io;
use std::path::PathBuf;

/// A configuration that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("configuration file {}: {source}", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A line that is not TOML.
    #[error("{problem}, in {line:?}")]
    Syntax {
        /// What is wrong.
        problem: String,
        /// The line.
        line: String,
    },
    /// A key that does not exist.
    #[error("{key} does not exist{}", suggest(.suggestion))]
    UnknownKey {
        /// The key, with its section.
        key: String,
        /// The key that was probably meant.
        suggestion: Option<String>,
    },
    /// A value of the wrong kind, or out of bounds.
    #[error("{key} {problem}")]
    Value {
        /// The key, with its section.
        key: String,
        /// What is wrong with its value.
        problem: String,
    },
    /// An error, and the place that has to be changed.
    #[error("{place}: {error}")]
    At {
        /// The place.
        place: Origin,
        /// The error.
        error: Box<ConfigError>,
    },
    /// More than one error.
    #[error("{}", join(.0))]
    Several(Vec<ConfigError>),
}

/// Where a setting is written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A line of the configuration file.
    Line {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
    },
    /// An environment variable.
    Variable(String),
    /// A call of `ServerConfig::set` with this key.
    Program(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Program(key) => write!(f, "ServerConfig::set of {key}"),
        }
    }
}

fn suggest(suggestion: &Option<String>) -> String {
    suggestion
        .as_ref()
        .map_or_else(|| "; see --print-sample-config".to_owned(), |key| format!("; did you mean {key:?}?"))
}

fn join(errors: &[ConfigError]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl From<engine_rocks::ConfigError> for ConfigError {
    fn from(error: engine_rocks::ConfigError) -> Self {
        let engine_rocks::ConfigError { section, key, value, least, most } = error;
        Self::Value { key: format!("{section}.{key}"), problem: format!("is {value}, must be {least} to {most}") }
    }
}

/// Checks the lower bound of a setting.
pub(super) fn at_least(key: &str, value: impl TryInto<u64>, least: u64) -> Result<(), ConfigError> {
    let value = value.try_into().unwrap_or(u64::MAX);
    if value >= least { Ok(()) } else { Err(ConfigError::value(key, format!("is {value}, must be at least {least}"))) }
}

/// Checks the upper bound of a setting.
pub(super) fn at_most(key: &str, value: usize, most: usize) -> Result<(), ConfigError> {
    if value <= most { Ok(()) } else { Err(ConfigError::value(key, format!("is {value}, must be at most {most}"))) }
}

/// Checks both bounds of a setting.
pub(super) fn between<T: Ord + fmt::Display>(key: &str, value: T, least: T, most: T) -> Result<(), ConfigError> {
    let is_fine = least <= value && value <= most;
    if is_fine { Ok(()) } else { Err(ConfigError::value(key, format!("is {value}, must be {least} to {most}"))) }
}

impl ConfigError {
    pub(super) fn value(key: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Value { key: key.into(), problem: problem.into() }
    }

    /// The errors of all these checks as one.
    ///
    /// # Errors
    /// When there is any.
    pub(super) fn all(checks: impl IntoIterator<Item = Result<(), Self>>) -> Result<(), Self> {
        let mut errors: Vec<Self> = checks.into_iter().filter_map(Result::err).collect();
        match errors.len() {
            0 => Ok(()),
            1 => Err(errors.remove(0)),
            _ => Err(Self::Several(errors)),
        }
    }

    /// Says where each setting is written.
    pub(super) fn locate(self, place_of: &impl Fn(&str) -> Option<Origin>) -> Self {
        match self {
            Self::Several(errors) => Self::Several(errors.into_iter().map(|error| error.locate(place_of)).collect()),
            Self::Value { key, problem } => match place_of(&key) {
                Some(place) => Self::At { place, error: Box::new(Self::Value { key, problem }) },
                None => Self::Value { key, problem },
            },
            other => other,
        }
    }
}
