//! The place of one backup.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use crate::buffers::Buffers;
use crate::error::BackupError;

/// The small requests to a folder that are under way at a time.
pub(crate) const REQUESTS: usize = 16;

/// The outcome of a call to a [`Folder`]. An error may carry a [`BackupError`], which the caller then gets.
pub type Stored<'a, T> = BoxFuture<'a, io::Result<T>>;

/// The packing or the check of one file. It takes up to a tenth of a second of CPU.
pub type Work = Box<dyn FnOnce() + Send>;

/// Keeps the files of one backup. A file's name has only letters, digits, `-` and `.`.
///
/// Only a follower and its generations need `list`, `child` and `remove`.
pub trait Folder: Send + Sync {
    /// The folder's name in messages.
    fn name(&self) -> String;

    /// Whether the folder has no file. A folder that does not exist has none.
    fn is_empty(&self) -> Stored<'_, bool>;

    /// The size of a file in bytes; the error `NotFound` if there is no such file.
    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64>;

    /// The start of a file: at most `bytes` bytes, and `bytes` is not zero.
    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes>;

    /// The same as `get`. The folder may read into one of these buffers.
    #[doc(hidden)]
    fn get_into<'a>(&'a self, file: &'a str, bytes: usize, _buffers: &Buffers) -> Stored<'a, Bytes> {
        self.get(file, bytes)
    }

    /// Writes a new file, and makes it durable. Never replaces a file: that is the error `AlreadyExists`.
    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()>;

    /// The names of the files and the inner folders, in any order.
    fn list(&self) -> Stored<'_, Vec<String>> {
        Box::pin(ready(Err(unsupported())))
    }

    /// An inner folder. It need not exist yet.
    ///
    /// # Errors
    /// `Unsupported` for a kind of folder without inner folders.
    fn child(&self, _name: &str) -> io::Result<Box<dyn Folder>> {
        Err(unsupported())
    }

    /// Removes a file, or an empty inner folder. A name that does not exist is no error.
    fn remove<'a>(&'a self, _name: &'a str) -> Stored<'a, ()> {
        Box::pin(ready(Err(unsupported())))
    }

    /// Runs some work, by default at once. A folder that hands it to a thread lets a backup use several cores.
    fn compute(&self, work: Work) {
        work();
    }
}

/// The result of some work for a file.
pub(crate) async fn compute<T: Send + 'static>(
    folder: &dyn Folder,
    file: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BackupError> {
    let (sender, receiver) = oneshot::channel();
    // The caller may have left.
    folder.compute(Box::new(move || drop(sender.send(work()))));
    receiver.await.map_err(|_| failed(folder, file, &io::Error::other("no thread has packed or checked it")))
}

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "this kind of folder cannot keep the generations of a follower")
}

/// A file's name in messages.
pub(crate) fn path(folder: &dyn Folder, file: &str) -> String {
    format!("{}/{file}", folder.name().trim_end_matches('/'))
}

pub(crate) fn failed(folder: &dyn Folder, file: &str, error: &io::Error) -> BackupError {
    let carried = error.get_ref().and_then(|inner| inner.downcast_ref::<BackupError>());
    carried.cloned().unwrap_or_else(|| BackupError::Io { file: path(folder, file), cause: error.to_string() })
}

/// The same for a file that must be there.
pub(crate) fn unreadable(folder: &dyn Folder, file: &str, error: &io::Error) -> BackupError {
    if error.kind() == io::ErrorKind::NotFound { missing(folder, file) } else { failed(folder, file, error) }
}

pub(crate) fn missing(folder: &dyn Folder, file: &str) -> BackupError {
    damaged(folder, file, "it is missing".to_owned())
}

pub(crate) fn damaged(folder: &dyn Folder, file: &str, cause: String) -> BackupError {
    BackupError::Damaged { file: path(folder, file), cause }
}

pub(crate) async fn exists(folder: &dyn Folder, file: &str) -> Result<bool, BackupError> {
    match folder.size(file).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        size => size.map(|_| true).map_err(|error| failed(folder, file, &error)),
    }
}

/// A folder that cannot list has no generations and no segments.
pub(crate) async fn names(folder: &dyn Folder) -> Result<Vec<String>, BackupError> {
    match folder.list().await {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(Vec::new()),
        names => names.map_err(|error| failed(folder, "", &error)),
    }
}

pub(crate) fn child(folder: &dyn Folder, name: &str) -> Result<Box<dyn Folder>, BackupError> {
    folder.child(name).map_err(|error| failed(folder, name, &error))
}

/// A folder in memory, for tests and simulations. Clones share the files.
#[derive(Clone, Debug, Default)]
pub struct MemoryFolder {
    files: Arc<Mutex<BTreeMap<String, Bytes>>>,
    /// Empty, or the names of the folders around the files, each with `/` behind it.
    prefix: String,
}

impl MemoryFolder {
    /// All files, by name. A file in an inner folder is named `folder/file`.
    pub fn files(&self) -> BTreeMap<String, Bytes> {
        let inner =
            |(name, content): (&String, &Bytes)| Some((name.strip_prefix(&self.prefix)?.to_owned(), content.clone()));
        self.files.lock().iter().filter_map(inner).collect()
    }

    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn file(&self, file: &str) -> io::Result<Bytes> {
        self.files.lock().get(&self.path(file)).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl From<BTreeMap<String, Bytes>> for MemoryFolder {
    fn from(files: BTreeMap<String, Bytes>) -> Self {
        Self { files: Arc::new(Mutex::new(files)), prefix: String::new() }
    }
}

impl Folder for MemoryFolder {
    fn name(&self) -> String {
        format!("memory/{}", self.prefix).trim_end_matches('/').to_owned()
    }

    fn is_empty(&self) -> Stored<'_, bool> {
        Box::pin(ready(Ok(self.files().is_empty())))
    }

    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64> {
        Box::pin(ready(self.file(file).map(|content| content.len() as u64)))
    }

    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes> {
        Box::pin(ready(self.file(file).map(|content| content.slice(..bytes.min(content.len())))))
    }

    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()> {
        let mut files = self.files.lock();
        if files.contains_key(&self.path(file)) {
            return Box::pin(ready(Err(io::ErrorKind::AlreadyExists.into())));
        }
        files.insert(self.path(file), content);
        Box::pin(ready(Ok(())))
    }

    fn list(&self) -> Stored<'_, Vec<String>> {
        let mut names: Vec<_> =
            self.files().keys().filter_map(|file| file.split('/').next()).map(str::to_owned).collect();
        names.dedup();
        Box::pin(ready(Ok(names)))
    }

    fn child(&self, name: &str) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(Self { files: Arc::clone(&self.files), prefix: self.path(name) + "/" }))
    }

    fn remove<'a>(&'a self, name: &'a str) -> Stored<'a, ()> {
        self.files.lock().remove(&self.path(name));
        Box::pin(ready(Ok(())))
    }
}
