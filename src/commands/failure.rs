//! Why the program ends without having done what it was asked.

use std::fmt;
use std::process::ExitCode;

use observe::LogError;
use serde_json::json;
use server::NodeError;
use server::config::ConfigError;
use types::{ErrorCode, Remedy};

/// The program was used or configured wrongly.
pub const STATUS_USAGE: u8 = 2;

/// The program could not do it.
pub const STATUS_FAILED: u8 = 1;

/// Why the program ends, in one line with a stable code, and the status that it ends with.
#[derive(Debug)]
pub struct Failure {
    message: String,
    code: ErrorCode,
    status: u8,
    remedies: Vec<Remedy>,
}

impl Failure {
    /// Something did not work.
    pub fn failed(message: impl fmt::Display, code: ErrorCode) -> Self {
        Self { message: one_line(&message.to_string()), code, status: STATUS_FAILED, remedies: Vec::new() }
    }

    /// The configuration is wrong, or does not fit the data. Another start would end in the same way.
    pub fn configuration(message: impl fmt::Display, code: ErrorCode) -> Self {
        Self { status: STATUS_USAGE, ..Self::failed(message, code) }
    }

    /// Something did not work, and the program ends with a status that says what kind of thing.
    pub fn with_status(message: impl fmt::Display, code: ErrorCode, status: u8) -> Self {
        Self { status, ..Self::failed(message, code) }
    }

    /// The same, with the steps that an operator can take.
    pub fn with_remedies(self, remedies: Vec<Remedy>) -> Self {
        Self { remedies, ..self }
    }

    /// The line for a program or a log. If there are remedies, it ends with ` remedies=` and their JSON.
    pub fn line(&self) -> String {
        if self.remedies.is_empty() { self.to_string() } else { format!("{self} remedies={}", json!(self.remedies)) }
    }

    /// Both in one line, with the code and the status of the first.
    pub fn and(self, other: Self) -> Self {
        Self { message: format!("{}; {}", self.message, other.message), ..self }
    }

    /// The codes of its causes, which stand in the message, and then its own code.
    pub fn codes(&self) -> Vec<&str> {
        let known = embed::error_codes::all().map(|known| known.code);
        known
            .filter(|code| *code != self.code && self.message.contains(code.0))
            .chain([self.code])
            .map(|code| code.0)
            .collect()
    }

    /// The status that the program ends with.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.status)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.code)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::from(NodeError::from(error))
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Config(ConfigError::Read { ref source, .. }) if may_pass(source) => {
                Self::failed(&error, error.code())
            }
            NodeError::Config(_) => Self::configuration(&error, error.code()),
            _ if error.is_lasting() => Self::configuration(&error, error.code()),
            _ => Self::failed(&error, error.code()),
        }
    }
}

impl From<LogError> for Failure {
    fn from(error: LogError) -> Self {
        let code = ErrorCode("RY-CLI-001");
        match &error {
            LogError::Open { source, .. } if source.kind() == std::io::ErrorKind::StorageFull => {
                let space = Remedy::FreeSpace { store: None, bytes: Remedy::SOME_SPACE_BYTES };
                Self::failed(error, code).with_remedies(vec![space])
            }
            LogError::Open { source, .. } if may_pass(source) => Self::failed(error, code),
            _ => Self::configuration(error, code),
        }
    }
}

/// Whether a file may open later with the same settings, as on a full disk. systemd never restarts after
/// [`STATUS_USAGE`].
fn may_pass(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{
        FileTooLarge, InvalidFilename, InvalidInput, IsADirectory, NotADirectory, NotFound, PermissionDenied,
    };
    !matches!(
        error.kind(),
        NotFound | PermissionDenied | IsADirectory | NotADirectory | InvalidFilename | InvalidInput | FileTooLarge
    )
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::failed(format!("cannot write to standard output: {error}"), ErrorCode("RY-CLI-002"))
    }
}

/// Parsers draw their complaints over several lines, and the answer of another process may hold characters that steer a
/// terminal.
fn one_line(text: &str) -> String {
    let words = text.split(|letter: char| letter.is_whitespace() || letter.is_control());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wrong_path_ends_the_restarts() {
        use std::io::ErrorKind::{NotFound, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        for (kind, status) in
            [(StorageFull, 1), (QuotaExceeded, 1), (ReadOnlyFilesystem, 1), (NotFound, 2), (PermissionDenied, 2)]
        {
            assert_eq!(
                Failure::from(LogError::Open { path: "log".into(), source: kind.into() }).status,
                status,
                "{kind}"
            );
            assert_eq!(
                Failure::from(ConfigError::Read { path: "toml".into(), source: kind.into() }).status,
                status,
                "{kind}"
            );
        }
    }

    #[test]
    fn a_failure_is_one_line_with_its_code() {
        let failure = Failure::failed("first\n  |\n2 | \x1bsecond", ErrorCode("RY-X-001"));
        assert_eq!(failure.to_string(), "first | 2 | second (RY-X-001)");
        let caused = Failure::failed("the disk is full (RY-ENGINE-002)", ErrorCode("RY-CLI-003"));
        assert_eq!(caused.codes(), ["RY-ENGINE-002", "RY-CLI-003"]);
    }
}
