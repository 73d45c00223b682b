//! A backup's folder on a file system.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use backup::{Buffers, Folder, Stored, Work};
use bytes::Bytes;
use runtime::clock::entropy_seed;

use crate::threads::{self, on_thread};

/// A directory for one backup. It is made with the first file, and only its owner may read the files.
#[derive(Clone, Debug)]
pub struct Directory(PathBuf);

impl Directory {
    /// The directory at this path. Nothing is read or made yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    fn work<T: Send + 'static>(&self, work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static) -> Stored<'_, T> {
        Box::pin(async move {
            // The files would be those of the working directory.
            if self.0.as_os_str().is_empty() {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "the directory has no name: give a path"));
            }
            let path = self.0.clone();
            on_thread(move || work(&path)).await
        })
    }
}

impl Folder for Directory {
    fn name(&self) -> String {
        self.0.display().to_string()
    }

    fn is_empty(&self) -> Stored<'_, bool> {
        self.work(|directory| match fs::read_dir(directory) {
            // The root of a new file system has this directory.
            Ok(mut entries) => Ok(entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) => Err(error),
        })
    }

    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64> {
        let file = file.to_owned();
        self.work(move |directory| Ok(open_regular(&directory.join(file))?.metadata()?.len()))
    }

    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes> {
        self.get_into(file, bytes, &Buffers::default())
    }

    fn get_into<'a>(&'a self, file: &'a str, bytes: usize, buffers: &Buffers) -> Stored<'a, Bytes> {
        let file = file.to_owned();
        let buffers = buffers.clone();
        self.work(move |directory| {
            let mut content = buffers.take(bytes);
            open_regular(&directory.join(file))?.take(bytes as u64).read_to_end(&mut content)?;
            Ok(buffers.share(content))
        })
    }

    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()> {
        let file = file.to_owned();
        self.work(move |directory| {
            make(&std::path::absolute(directory)?)?;
            // The file gets its name only when it is whole, because a manifest says that its backup is whole (K4).
            // A follower writes the same file again after a crash, and must not meet the remains.
            let partial = directory.join(format!("{file}.{:x}.partial", entropy_seed()));
            let mut new = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
            let named = new
                .write_all(&content)
                .and_then(|()| new.sync_all())
                .and_then(|()| name(&partial, &directory.join(file)));
            drop(fs::remove_file(partial));
            named?;
            File::open(directory)?.sync_all()
        })
    }

    fn list(&self) -> Stored<'_, Vec<String>> {
        self.work(|directory| match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        })
    }

    fn compute(&self, work: Work) {
        threads::compute(work);
    }

    fn child(&self, name: &str) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(Self(self.0.join(name))))
    }

    fn remove<'a>(&'a self, name: &'a str) -> Stored<'a, ()> {
        let name = name.to_owned();
        self.work(move |directory| {
            let path = directory.join(name);
            match fs::symlink_metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Ok(metadata) if metadata.is_dir() => fs::remove_dir(path),
                _ => fs::remove_file(path),
            }
        })
    }
}

/// Gives a file a name that no other file has.
fn name(file: &Path, name: &Path) -> io::Result<()> {
    match fs::hard_link(file, name) {
        // Some file systems have no links.
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists && !name.try_exists()? => fs::rename(file, name),
        linked => linked,
    }
}

/// Makes a directory and its missing parents, durably.
fn make(directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.is_dir()) else { return Ok(()) };
    make(parent)?;
    // Another thread may be first.
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    File::open(parent)?.sync_all()
}

/// A link could lead out of the backup, and a pipe would never end (K5).
fn open_regular(path: &Path) -> io::Result<File> {
    let irregular = || io::Error::other("it is no regular file: copy the file itself into the folder");
    match OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path) {
        Ok(file) if file.metadata()?.is_file() => Ok(file),
        Err(error) if error.raw_os_error() != Some(libc::ELOOP) => Err(error),
        _ => Err(irregular()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::{PermissionsExt, symlink};

    use futures::executor::block_on;

    use super::*;

    /// What every folder must do.
    pub(crate) fn check_contract(folder: &dyn Folder) {
        assert!(block_on(folder.is_empty()).unwrap());
        assert_eq!(block_on(folder.size("a-1.zst")).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(block_on(folder.get("a-1.zst", 1)).unwrap_err().kind(), io::ErrorKind::NotFound);
        block_on(folder.put("a-1.zst", "first".into())).unwrap();
        let second = block_on(folder.put("a-1.zst", "other".into()));
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert!(!block_on(folder.is_empty()).unwrap());
        assert_eq!(block_on(folder.size("a-1.zst")).unwrap(), 5);
        assert_eq!([3, 5, 9].map(|bytes| block_on(folder.get("a-1.zst", bytes)).unwrap()), ["fir", "first", "first"]);

        let names = |folder: &dyn Folder| std::collections::BTreeSet::from_iter(block_on(folder.list()).unwrap());
        let inner = folder.child("inner").unwrap();
        assert!(names(&*inner).is_empty());
        block_on(inner.put("b-1.zst", "second".into())).unwrap();
        assert!(names(folder).iter().eq(["a-1.zst", "inner"]) && names(&*inner).iter().eq(["b-1.zst"]));
        for _ in 0..2 {
            block_on(inner.remove("b-1.zst")).unwrap();
            block_on(folder.remove("inner")).unwrap();
        }
        assert!(names(folder).iter().eq(["a-1.zst"]));
    }

    #[test]
    fn a_directory_is_made_for_its_owner_alone_and_replaces_no_file() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("orders/monday");
        check_contract(&Directory::new(&path));
        assert_eq!(path.read_dir().unwrap().count(), 1);
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&path.join("a-1.zst"))), (0o700, 0o600));
    }

    #[test]
    fn a_folder_in_memory_keeps_the_contract() {
        check_contract(&backup::MemoryFolder::default());
    }

    #[test]
    fn an_empty_path_is_not_the_working_directory() {
        assert_eq!(block_on(Directory::new("").size("Cargo.toml")).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn only_regular_files_are_read() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("secret"), "text").unwrap();
        symlink("secret", root.path().join("link")).unwrap();
        fs::create_dir(root.path().join("folder")).unwrap();
        assert!(std::process::Command::new("mkfifo").arg(root.path().join("pipe")).status().unwrap().success());
        let folder = Directory::new(root.path());
        for file in ["link", "folder", "pipe"] {
            for error in [block_on(folder.size(file)).unwrap_err(), block_on(folder.get(file, 4)).unwrap_err()] {
                assert!(error.to_string().contains("no regular file"), "{file}: {error}");
            }
        }
    }
}
