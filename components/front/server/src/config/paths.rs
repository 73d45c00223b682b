//! Paths in a configuration.

use std::path::Path;

use super::ConfigError;

/// Checks the path of a data directory. A directory that exists is taken under any name: it may hold the data of a
/// store.
pub(crate) fn check_required(key: &str, path: &Path) -> Result<(), ConfigError> {
    if path.as_os_str().is_empty() {
        return Err(ConfigError::value(key, "is empty, must be a path"));
    }
    if path.is_dir() { Ok(()) } else { check(key, path) }
}

/// Refuses what only a shell replaces: `~` and `$HOME` would become the names of directories.
pub(crate) fn check(key: &str, path: &Path) -> Result<(), ConfigError> {
    let is_variable = |part: &std::ffi::OsStr| part.to_string_lossy().starts_with('$');
    if !path.starts_with("~") && !path.iter().any(is_variable) {
        return Ok(());
    }
    let problem =
        format!("is {path:?}, must be a whole path, such as \"/var/lib/raftyard\": only a shell replaces ~ and $NAME");
    Err(ConfigError::value(key, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_shell_replaces_is_refused() {
        for path in ["~/data", "~", "$HOME/data", "${HOME}/data", "/srv/$USER/data"] {
            assert!(check("key", Path::new(path)).is_err(), "{path}");
        }
        for path in ["data", "/srv/data", "./~/data", "data~", "a$b", ""] {
            assert!(check("key", Path::new(path)).is_ok(), "{path}");
        }
        assert!(check_required("key", Path::new("")).is_err());
        let dir = tempfile::tempdir().expect("a directory for the test");
        let old = dir.path().join("$HOME");
        assert!(check_required("key", &old).is_err());
        std::fs::create_dir(&old).expect("a directory for the test");
        assert!(check_required("key", &old).is_ok());
    }
}
