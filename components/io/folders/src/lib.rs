//! The places of backups: a [`Directory`], or with the feature `s3` a prefix in a bucket.
//!
//! Invariants:
//! - No file is ever replaced, and a written file is durable.
//! - Calls do not block, and need no particular runtime: the work runs on threads of this crate.

mod directory;
#[cfg(feature = "s3")]
mod s3;

pub use directory::Directory;
#[cfg(feature = "s3")]
pub use s3::S3;

/// The options of a folder in S3. Write `..Default::default()` behind the fields that you set.
#[derive(Clone, Debug, Default)]
pub struct S3Options {
    /// Whether the machine's metadata service may be asked for credentials, if the environment has none.
    pub instance_role: bool,
    /// Settings with the names of environment variables, such as `AWS_ENDPOINT_URL`. They win over the environment.
    pub settings: Vec<(String, String)>,
}

/// The folder that a person has named: `s3://bucket/prefix`, or the path of a directory.
///
/// # Errors
/// `Usage` for another kind of URL, and for S3 without the feature or without credentials.
pub fn open(place: &str, options: &S3Options) -> Result<Box<dyn backup::Folder>, backup::BackupError> {
    let refusal = match place.split_once("://") {
        None if place.is_empty() => "the folder has no name: give a directory, or s3://bucket/prefix".to_owned(),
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
