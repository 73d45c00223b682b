//! A backup's folder in S3.

mod retries;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
mod variables;

use std::ffi::OsString;
use std::sync::{Arc, Mutex};

use backup::{BackupError, Folder, Stored, Work};
use bytes::Bytes;
use futures::StreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use self::retries::{Retries, Times, TryError};
use crate::S3Options;

/// The environment and the options may change these settings.
const DEFAULTS: [(Key, &str); 3] = [
    // The longest try. A chunk may have 32 MiB.
    (Key::Client(ClientConfigKey::Timeout), "5m"),
    // A bucket with Object Lock refuses an upload without a checksum.
    (Key::Checksum, "sha256"),
    // Not all services know the request for many objects.
    (Key::DisableBulkDelete, "true"),
];
/// The checksum for a service that knows none.
const NO_CHECKSUM: &str = "none";
/// A file of at most this size may be written twice, to test the service.
const MAX_TRIAL_BYTES: usize = 64 << 10;
const UNCONDITIONAL: &str = "warning: this service ignores If-None-Match, so two commands can overwrite each other's \
                             files: run only one at a time for this folder";

/// Gives a warning to people.
type Tell = fn(&str);

/// A prefix in a bucket of S3, or of a service with its protocol. The service must support conditional writes.
#[derive(Clone)]
pub struct S3 {
    url: String,
    store: AmazonS3,
    prefix: Path,
    retries: Arc<Retries>,
    /// Gets a warning if the service ignores the condition of a write. The first small file takes it.
    unproven: Arc<Mutex<Option<Tell>>>,
    runtime: Arc<OwnRuntime>,
}

/// `None` only while it is dropped.
struct OwnRuntime(Option<Runtime>);

impl S3 {
    /// The folder `s3://bucket/prefix`. Credentials, region and endpoint come from the variables `AWS_…` of the
    /// environment. Nothing is sent yet.
    ///
    /// # Errors
    /// `Usage` for a wrong URL or setting, and when there are no credentials.
    pub fn new(url: &str, options: &S3Options) -> Result<Self, BackupError> {
        let text = |(name, value): (OsString, OsString)| name.into_string().ok().zip(value.into_string().ok());
        let environment: Vec<_> =
            std::env::vars_os().filter_map(text).filter(|(name, _)| name.starts_with("AWS_")).collect();
        Self::with(&environment, url, options, Times::REAL)
    }

    fn with(
        environment: &[(String, String)],
        url: &str,
        options: &S3Options,
        times: Times,
    ) -> Result<Self, BackupError> {
        let usage = |cause: &dyn std::fmt::Display| BackupError::Usage(format!("{url}: {cause}"));
        let place = url.strip_prefix("s3://").unwrap_or_default();
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if bucket.is_empty() || !bucket.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter)) {
            return Err(usage(&"give s3://bucket/prefix"));
        }
        let prefix = Path::parse(prefix).map_err(|error| usage(&error))?;
        let builder = builder(environment, &options.settings).map_err(|error| usage(&error))?;
        variables::check(environment, &options.settings).map_err(|error| usage(&error))?;
        if !options.instance_role && !has_credentials(&builder) {
            let way_out = match builder.get_config_value(&Key::ContainerCredentialsFullUri) {
                Some(_) => {
                    "write the container's token into a file, and name it in AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
                }
                None => "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or allow the instance role",
            };
            return Err(usage(&format!("there are no credentials: {way_out}")));
        }
        // The HTTP client takes the process's provider. A program may have chosen one already.
        #[expect(deprecated, reason = "the stores' connections have this provider too; the other one needs more tools")]
        let provider = rustls::crypto::ring::default_provider();
        drop(provider.install_default());
        let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        let store = builder.with_bucket_name(bucket).with_retry(retry).build().map_err(|error| usage(&error))?;
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("backup-s3").enable_all().build();
        let runtime = runtime.map_err(|error| BackupError::Io { file: url.to_owned(), cause: error.to_string() })?;
        let retries = Arc::new(Retries::new(times, options.on_trouble));
        let unproven = Arc::new(Mutex::new(options.on_trouble));
        Ok(Self { url: url.to_owned(), store, prefix, retries, unproven, runtime: Arc::new(OwnRuntime(Some(runtime))) })
    }

    /// Runs a request that moves so many bytes, with its retries, on the folder's own runtime.
    fn request<T, F, R>(&self, file: Option<&str>, bytes: usize, request: R) -> Stored<'_, T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, TryError>> + Send + 'static,
        R: Fn(AmazonS3, Path) -> F + Send + 'static,
    {
        let path = file.iter().fold(self.prefix.clone(), |prefix, file| prefix.join(*file));
        let store = self.store.clone();
        let retries = Arc::clone(&self.retries);
        let tries = async move { retries.run(bytes, move || request(store.clone(), path.clone())).await };
        Box::pin(async move {
            let runtime = self.runtime.0.as_ref().expect("it is there until the folder is dropped");
            // The set ends the retries when the caller leaves.
            let mut task = JoinSet::new();
            task.spawn_on(tries, runtime.handle());
            task.join_next().await.expect("the set has a task")?
        })
    }
}

/// The client's settings. Unknown names are refused, except in the environment, which other programs share.
fn builder(environment: &[(String, String)], settings: &[(String, String)]) -> object_store::Result<AmazonS3Builder> {
    let key = |name: &String| name.to_ascii_lowercase().parse::<Key>();
    let mut all = Vec::from(DEFAULTS);
    all.extend(environment.iter().filter_map(|(name, value)| Some((key(name).ok()?, value.as_str()))));
    for (name, value) in settings {
        all.push((key(name)?, value));
    }
    if all.iter().rfind(|(key, _)| *key == Key::Checksum) == Some(&(Key::Checksum, NO_CHECKSUM)) {
        all.retain(|(key, _)| *key != Key::Checksum);
    }
    Ok(all.into_iter().fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value)))
}

/// Without one of these sets, the client would ask the machine's metadata service.
fn has_credentials(builder: &AmazonS3Builder) -> bool {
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
        self.request(None, 0, |store, prefix| async move {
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
        self.request(Some(file), 0, |store, path| async move { Ok(store.head(&path).await?.size) })
    }

    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes> {
        self.request(
            Some(file),
            bytes,
            move |store, path| async move { Ok(store.get_range(&path, 0..bytes as u64).await?) },
        )
    }

    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()> {
        Box::pin(async move {
            let again = content.clone();
            self.request(Some(file), content.len(), move |store, path| put(store, path, content.clone())).await?;
            let is_small = again.len() <= MAX_TRIAL_BYTES;
            let Some(warn) = self.unproven.lock().ok().and_then(|mut warn| warn.take_if(|_| is_small)) else {
                return Ok(());
            };
            // The same content, so a service that takes it has changed nothing.
            let is_taken = self.request(Some(file), again.len(), move |store, path| {
                let again = again.clone();
                async move { Ok(store.put_opts(&path, again.into(), PutMode::Create.into()).await.is_ok()) }
            });
            if is_taken.await.unwrap_or(false) {
                warn(UNCONDITIONAL);
            }
            Ok(())
        })
    }

    fn list(&self) -> Stored<'_, Vec<String>> {
        self.request(None, 0, |store, prefix| async move {
            let found = store.list_with_delimiter(Some(&prefix)).await?;
            let paths = found.objects.into_iter().map(|object| object.location).chain(found.common_prefixes);
            Ok(paths.filter(|path| *path != prefix).filter_map(|path| path.filename().map(str::to_owned)).collect())
        })
    }

    fn compute(&self, work: Work) {
        crate::threads::compute(work);
    }

    fn child(&self, name: &str) -> std::io::Result<Box<dyn Folder>> {
        let url = format!("{}/{name}", self.url.trim_end_matches('/'));
        Ok(Box::new(Self { url, prefix: self.prefix.clone().join(name), ..self.clone() }))
    }

    fn remove<'a>(&'a self, name: &'a str) -> Stored<'a, ()> {
        self.request(Some(name), 0, |store, path| async move {
            match store.delete(&path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                outcome => Ok(outcome?),
            }
        })
    }
}

/// May be repeated: a try whose answer was lost has left the same content.
async fn put(store: AmazonS3, path: Path, content: Bytes) -> Result<(), TryError> {
    let refusal = match store.put_opts(&path, content.clone().into(), PutMode::Create.into()).await {
        Err(refusal @ object_store::Error::AlreadyExists { .. }) => refusal,
        outcome => return Ok(outcome.map(drop)?),
    };
    match store.get_range(&path, 0..content.len() as u64 + 1).await {
        Ok(found) if found == content => Ok(()),
        Ok(_) => Err(refusal.into()),
        // The service still works on an earlier try.
        Err(object_store::Error::NotFound { .. }) => Err(TryError::Transient(refusal.to_string())),
        Err(error) => Err(error.into()),
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        // Also on a thread of another runtime.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
