//! A backup's folder in S3.

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;

use std::io;
use std::time::Duration;

use backup::{BackupError, Folder, Stored};
use bytes::Bytes;
use futures::StreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use tokio::runtime::{Builder, Runtime};

use crate::S3Options;

/// The time for one request, unless `AWS_TIMEOUT` gives another. A chunk may have 32 MiB.
const REQUEST_TIMEOUT: &str = "5m";
/// A failed request is repeated for so long.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// A prefix in a bucket of S3, or of a service with its protocol. The service must support conditional writes.
pub struct S3 {
    url: String,
    store: AmazonS3,
    prefix: Path,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl S3 {
    /// The folder `s3://bucket/prefix`. Credentials, region and endpoint come from the variables `AWS_…` of the environment. Nothing is
    /// sent yet.
    ///
    /// # Errors
    /// `Usage` for a wrong URL or setting, and when there are no credentials.
    pub fn new(url: &str, options: &S3Options) -> Result<Self, BackupError> {
        Self::with(AmazonS3Builder::from_env(), url, options)
    }

    fn with(mut builder: AmazonS3Builder, url: &str, options: &S3Options) -> Result<Self, BackupError> {
        let usage = |cause: &dyn std::fmt::Display| BackupError::Usage(format!("{url}: {cause}"));
        let place = url.strip_prefix("s3://").unwrap_or_default();
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if bucket.is_empty() || !bucket.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter)) {
            return Err(usage(&"give s3://bucket/prefix"));
        }
        let prefix = Path::parse(prefix).map_err(|error| usage(&error))?;
        if std::env::var_os("AWS_TIMEOUT").is_none() {
            builder = builder.with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT);
        }
        for (name, value) in &options.settings {
            builder = builder.with_config(name.to_ascii_lowercase().parse().map_err(|error| usage(&error))?, value);
        }
        if !options.instance_role && !has_credentials(&builder) {
            return Err(usage(
                &"there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or allow the instance role",
            ));
        }
        // The HTTP client takes the process's provider. A program may have chosen one already.
        #[expect(deprecated, reason = "the stores' connections have this provider too; the other one needs more tools")]
        let provider = rustls::crypto::ring::default_provider();
        drop(provider.install_default());
        let retry = RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
        let store = builder.with_bucket_name(bucket).with_retry(retry).build().map_err(|error| usage(&error))?;
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("backup-s3").enable_all().build();
        let runtime = runtime.map_err(|error| BackupError::Io { file: url.to_owned(), cause: error.to_string() })?;
        Ok(Self { url: url.to_owned(), store, prefix, runtime: Some(runtime) })
    }

    /// Runs a request for a file on the folder's own runtime.
    fn request<T, F>(&self, file: Option<&str>, request: impl FnOnce(AmazonS3, Path) -> F) -> Stored<'_, T>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let path = file.iter().fold(self.prefix.clone(), |prefix, file| prefix.join(*file));
        let request = request(self.store.clone(), path);
        Box::pin(async move {
            let runtime = self.runtime.as_ref().expect("it is there until the folder is dropped");
            runtime.spawn(request).await?.map_err(|error| match error {
                object_store::Error::NotFound { .. } => io::Error::new(io::ErrorKind::NotFound, error),
                object_store::Error::AlreadyExists { .. } => io::Error::new(io::ErrorKind::AlreadyExists, error),
                _ => io::Error::other(error),
            })
        })
    }
}

/// Without one of these sets, the client would ask the machine's metadata service.
fn has_credentials(builder: &AmazonS3Builder) -> bool {
    use AmazonS3ConfigKey as Key;
    let sets: [&[Key]; 4] = [
        &[Key::AccessKeyId],
        &[Key::WebIdentityTokenFile, Key::RoleArn],
        &[Key::ContainerCredentialsRelativeUri],
        &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
    ];
    sets.iter().any(|set| set.iter().all(|key| builder.get_config_value(key).is_some()))
}

impl Folder for S3 {
    fn name(&self) -> String {
        self.url.clone()
    }

    fn is_empty(&self) -> Stored<'_, bool> {
        self.request(None, async |store, prefix| {
            let mut files = store.list(Some(&prefix));
            while let Some(file) = files.next().await.transpose()? {
                // Consoles make a folder as an object with the folder's own name.
                if file.location != prefix {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64> {
        self.request(Some(file), async |store, path| Ok(store.head(&path).await?.size))
    }

    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes> {
        self.request(Some(file), async move |store, path| store.get_range(&path, 0..bytes as u64).await)
    }

    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()> {
        self.request(Some(file), async move |store, path| {
            match store.put_opts(&path, content.clone().into(), PutMode::Create.into()).await {
                // The client repeats a request whose answer is lost, and then meets its own file.
                Err(object_store::Error::AlreadyExists { .. })
                    if store
                        .get_range(&path, 0..content.len() as u64 + 1)
                        .await
                        .is_ok_and(|found| found == content) =>
                {
                    Ok(())
                }
                outcome => outcome.map(drop),
            }
        })
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // Also on a thread of another runtime.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
