//! The place of one backup.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use crate::error::BackupError;

/// The outcome of a call to a [`Folder`].
pub type Stored<'a, T> = BoxFuture<'a, io::Result<T>>;

/// Keeps the files of one backup. A file's name has only letters, digits, `-` and `.`.
pub trait Folder: Send + Sync {
    /// The folder's name in messages.
    fn name(&self) -> String;

    /// Whether the folder has no file. A folder that does not exist has none.
    fn is_empty(&self) -> Stored<'_, bool>;

    /// The size of a file in bytes; the error `NotFound` if there is no such file.
    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64>;

    /// The start of a file: at most `bytes` bytes, and `bytes` is not zero.
    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes>;

    /// Writes a new file, and makes it durable. Never replaces a file: that is the error `AlreadyExists`.
    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()>;
}

/// A file's name in messages.
pub(crate) fn path(folder: &dyn Folder, file: &str) -> String {
    format!("{}/{file}", folder.name().trim_end_matches('/'))
}

pub(crate) fn failed(folder: &dyn Folder, file: &str, error: &io::Error) -> BackupError {
    BackupError::Io { file: path(folder, file), cause: error.to_string() }
}

/// A folder in memory, for tests and simulations.
#[derive(Debug, Default)]
pub struct MemoryFolder(Mutex<BTreeMap<String, Bytes>>);

impl MemoryFolder {
    /// All files, by name.
    pub fn files(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().clone()
    }

    fn file(&self, file: &str) -> io::Result<Bytes> {
        self.0.lock().get(file).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl From<BTreeMap<String, Bytes>> for MemoryFolder {
    fn from(files: BTreeMap<String, Bytes>) -> Self {
        Self(Mutex::new(files))
    }
}

impl Folder for MemoryFolder {
    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn is_empty(&self) -> Stored<'_, bool> {
        Box::pin(ready(Ok(self.0.lock().is_empty())))
    }

    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64> {
        Box::pin(ready(self.file(file).map(|content| content.len() as u64)))
    }

    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes> {
        Box::pin(ready(self.file(file).map(|content| content.slice(..bytes.min(content.len())))))
    }

    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()> {
        let mut files = self.0.lock();
        if files.contains_key(file) {
            return Box::pin(ready(Err(io::ErrorKind::AlreadyExists.into())));
        }
        files.insert(file.to_owned(), content);
        Box::pin(ready(Ok(())))
    }
}
