//! Versions of stores, ordered as Semantic Versioning 2.0.0 says.

use std::fmt;
use std::str::FromStr;

/// The version that a store runs: a semantic version without build metadata.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(semver::Version);

impl Version {
    /// Returns whether a store of this version may join a cluster whose oldest store runs `cluster`.
    pub fn may_join(&self, cluster: &Self) -> bool {
        self >= cluster || (self.0.major, self.0.minor) == (cluster.0.major, cluster.0.minor)
    }
}

/// The error for a text that is not a valid version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("version {0:?} is not of the form 1.2.3 or 1.2.3-pre")]
pub struct VersionError(pub String);

impl FromStr for Version {
    type Err = VersionError;

    /// A leading `v` and build metadata are ignored. The empty string stands for 1.0.0, as in pd-server.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self(semver::Version::new(1, 0, 0)));
        }
        let bare = text.strip_prefix('v').unwrap_or(text);
        let bare = bare.split_once('+').map_or(bare, |(version, _)| version);
        bare.parse().map(Self).map_err(|_| VersionError(text.to_owned()))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Version {
        text.parse().expect("a version")
    }

    #[test]
    fn reads_and_prints() {
        for (text, printed) in [("8.5.6", "8.5.6"), ("v1.2.3-rc.1+abc", "1.2.3-rc.1"), ("", "1.0.0")] {
            assert_eq!(version(text).to_string(), printed);
        }
        for text in ["8.5", "8.5.6.7", "a.b.c", "1.2.3-", "+1.2.3", "1..3", "1.2.99999999999999999999"] {
            assert!(text.parse::<Version>().is_err(), "{text}");
        }
    }

    #[test]
    fn orders_as_the_standard_says() {
        let ascending =
            ["1.0.0-alpha", "1.0.0-alpha.1", "1.0.0-beta.2", "1.0.0-beta.11", "1.0.0-rc.1", "1.0.0", "1.0.1", "2.0.0"];
        assert!(ascending.windows(2).all(|pair| version(pair[0]) < version(pair[1])));
    }

    #[test]
    fn same_minor_or_newer_may_join() {
        let cluster = version("8.5.6");
        let may_join = |text| version(text).may_join(&cluster);
        assert!(may_join("8.5.6") && may_join("8.5.0") && may_join("9.0.0-beta.1"));
        assert!(!may_join("8.4.9") && !may_join("7.5.6"));
    }
}
