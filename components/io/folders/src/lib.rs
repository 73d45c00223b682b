//! The places of backups: a [`Directory`], or with the feature `s3` a prefix in a bucket. [`Encrypted`] goes around
//! either.
//!
//! Invariants:
//! - No file is ever replaced, and a written file is durable.
//! - Calls do not block, and need no particular runtime: the IO and the packing run on threads of this crate.

mod directory;
mod encrypted;
#[cfg(feature = "s3")]
mod s3;
mod temporary;
mod threads;

pub use directory::Directory;
pub use encrypted::{Encrypted, Key};
#[cfg(feature = "s3")]
pub use s3::S3;
pub use temporary::TemporaryFile;

/// The options of a folder in S3. Write `..Default::default()` behind the fields that you set.
#[derive(Clone, Debug, Default)]
pub struct S3Options {
    /// Whether the machine's metadata service may be asked for credentials, if the environment has none.
    pub instance_role: bool,
    /// Settings with the names of environment variables, such as `AWS_ENDPOINT_URL`. They win over the environment.
    pub settings: Vec<(String, String)>,
    /// Gets a sentence when a request has failed and is repeated, at most once in ten seconds. It must not block.
    pub on_trouble: Option<fn(&str)>,
}

/// The folder that a person has named: `s3://bucket/prefix`, or the path of a directory.
///
/// # Errors
/// `Usage` for another kind of URL, and for S3 without the feature or without credentials.
pub fn open(place: &str, options: &S3Options) -> Result<Box<dyn backup::Folder>, backup::BackupError> {
    let refusal = match place.split_once("://") {
        None if place.is_empty() => "the folder has no name: give a directory, or s3://bucket/prefix".to_owned(),
        None if is_mistyped_url(place) => {
            format!("{place:?} looks like a mistyped URL: give s3://bucket/prefix, or ./{place} for a directory")
        }
        None => return Ok(Box::new(Directory::new(place))),
        #[cfg(feature = "s3")]
        Some(("s3", _)) => return Ok(Box::new(S3::new(place, options)?)),
        #[cfg(not(feature = "s3"))]
        Some(("s3", _)) => {
            let _ = options;
            "this build has no S3: use the package or `make release`, or build with the feature `s3`".to_owned()
        }
        Some((scheme, _)) => format!("{scheme:?} is no known kind of folder: give a directory, or s3://bucket/prefix"),
    };
    Err(backup::BackupError::Usage(refusal))
}

/// A backup that was meant for a bucket must not land on the machine's own disk.
fn is_mistyped_url(place: &str) -> bool {
    let Some((scheme, rest)) = place.split_once(':').or_else(|| place.split_once("//")) else { return false };
    let is_scheme = !scheme.is_empty() && scheme.chars().all(|letter| letter.is_ascii_alphanumeric());
    scheme.eq_ignore_ascii_case("s3") || (is_scheme && rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_url_is_no_directory() {
        for place in ["", "s3:/bucket/x", "s3:bucket/x", "S3:/bucket", "s3//bucket/x", "gs:/bucket", "S3://bucket/x"] {
            assert!(matches!(open(place, &S3Options::default()), Err(backup::BackupError::Usage(_))), "{place}");
        }
        for place in ["./s3:/bucket", "s3/monday", "/backups//monday", "2024-01-01T12:00", "backups/12:/a"] {
            assert!(open(place, &S3Options::default()).is_ok_and(|folder| folder.name() == place), "{place}");
        }
    }
}
