//! The temporary file of a sort (K22).

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use backup::{Scratch, Stored};
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use runtime::clock::entropy_seed;

use crate::threads::on_thread;

/// The file leaves a tenth of its disk free, or so many bytes: a store may share the disk.
const LEFT_BYTES: u64 = 1 << 30;

/// A file without a name, so it goes with its process. Its key is only in memory, so it shows nothing of an encrypted
/// backup. It is made with its first block.
pub struct TemporaryFile(Arc<Shared>);

struct Shared {
    directory: PathBuf,
    open: Mutex<Option<Open>>,
}

struct Open {
    file: File,
    key: LessSafeKey,
    length: u64,
}

impl Default for TemporaryFile {
    /// In `TMPDIR`, or else in `/var/tmp`: `/tmp` often lies in memory.
    fn default() -> Self {
        let on_disk = Path::new("/var/tmp");
        let is_chosen = std::env::var_os("TMPDIR").is_some_and(|directory| !directory.is_empty());
        Self::new(if is_chosen || !on_disk.is_dir() { std::env::temp_dir() } else { on_disk.to_owned() })
    }
}

impl TemporaryFile {
    fn new(directory: PathBuf) -> Self {
        Self(Arc::new(Shared { directory, open: Mutex::default() }))
    }

    fn work<T: Send + 'static>(&self, work: impl FnOnce(&mut Open) -> io::Result<T> + Send + 'static) -> Stored<'_, T> {
        let shared = Arc::clone(&self.0);
        Box::pin(on_thread(move || {
            let mut open = shared.open.lock().unwrap_or_else(PoisonError::into_inner);
            let worked = match &mut *open {
                Some(open) => work(open),
                None => Open::new(&shared.directory).and_then(|new| work(open.insert(new))),
            };
            let advice = "the sort of the changes needs a directory with room for them: name one in TMPDIR";
            worked.map_err(|error| io::Error::new(error.kind(), format!("{error}; {advice}")))
        }))
    }
}

impl Open {
    fn new(directory: &Path) -> io::Result<Self> {
        let mut key = [0; 32];
        SystemRandom::new().fill(&mut key).map_err(|_| io::Error::other("the system gives no random numbers"))?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("the key has 32 bytes"));
        let path = directory.join(format!("raftyard-sort-{:x}", entropy_seed()));
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(path)?;
        Ok(Self { file, key, length: 0 })
    }
}

/// No two blocks have one place.
fn nonce(place: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&place.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl Scratch for TemporaryFile {
    fn name(&self) -> String {
        format!("a temporary file in {}", self.0.directory.display())
    }

    fn append(&self, block: Bytes) -> Stored<'_, u64> {
        self.work(move |Open { file, key, length }| {
            let disk = rustix::fs::fstatvfs(&*file)?;
            let [free, all] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
            if all > 0 && free < block.len() as u64 + LEFT_BYTES.min(all / 10) {
                return Err(io::Error::new(
                    io::ErrorKind::StorageFull,
                    format!("the disk is nearly full after {length} bytes"),
                ));
            }
            let place = *length;
            // Before the write: the place of a failed one must not be used again.
            *length += (block.len() + MAX_TAG_LEN) as u64;
            let mut sealed = Vec::from(block);
            key.seal_in_place_append_tag(nonce(place), Aad::empty(), &mut sealed)
                .expect("a block is far below the cipher's limit");
            file.write_all_at(&sealed, place).map(|()| place)
        })
    }

    fn read(&self, place: u64, bytes: usize) -> Stored<'_, Bytes> {
        self.work(move |Open { file, key, .. }| {
            let mut block = vec![0; bytes + MAX_TAG_LEN];
            file.read_exact_at(&mut block, place)?;
            key.open_in_place(nonce(place), Aad::empty(), &mut block).map_err(|_| io::Error::other("it is damaged"))?;
            block.truncate(bytes);
            Ok(block.into())
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures::executor::block_on;

    use super::*;

    #[test]
    fn the_file_has_no_name_and_no_plain_byte_and_shows_damage() {
        let directory = tempfile::tempdir().unwrap();
        let scratch = TemporaryFile::new(directory.path().to_owned());
        let places = ["a secret", "another"].map(|block| block_on(scratch.append(block.into())).unwrap());
        assert_eq!(block_on(scratch.read(places[1], 7)).unwrap(), "another");
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);

        let file = scratch.0.open.lock().unwrap().as_ref().unwrap().file.try_clone().unwrap();
        let mut stored = [0; 8];
        file.read_exact_at(&mut stored, places[0]).unwrap();
        assert_ne!(&stored, b"a secret");
        file.write_all_at(&[stored[0] ^ 1], places[0]).unwrap();
        assert!(block_on(scratch.read(places[0], 8)).unwrap_err().to_string().contains("damaged"));
    }

    #[test]
    fn a_missing_directory_gets_the_way_out() {
        let scratch = TemporaryFile::new("/no/such/directory".into());
        assert!(block_on(scratch.append("block".into())).unwrap_err().to_string().contains("TMPDIR"));
    }
}
