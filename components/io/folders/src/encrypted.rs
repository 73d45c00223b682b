//! A folder that encrypts each file (K16).

use std::io::{self, Read};
use std::path::Path;

use backup::{BackupError, ENCRYPTED_FILE, Folder, Stored, Work};
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};

const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 32;
/// These bytes come from key and salt. They tell a wrong key from a damaged file.
const CHECK_BYTES: usize = 32;
const HEADER_BYTES: usize = ENCRYPTED_FILE.len() + SALT_BYTES + CHECK_BYTES;
const OVERHEAD: usize = HEADER_BYTES + MAX_TAG_LEN;
/// No key file is longer. The bound ends the read of a device or of a wrong file.
const MAX_KEY_FILE_BYTES: u64 = 1024;

/// The secret of encrypted backups. Without it they cannot be read.
#[derive(Clone)]
pub struct Key([u8; KEY_BYTES]);

impl std::fmt::Debug for Key {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Key(secret)")
    }
}

impl Key {
    /// The key of these bytes, which must be random.
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Reads a file with 32 bytes, or with 64 digits of hex.
    ///
    /// # Errors
    /// `Io`, or `Usage` for another content.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, BackupError> {
        let file = path.as_ref().display().to_string();
        let mut content = Vec::new();
        let read = std::fs::File::open(path).and_then(|file| file.take(MAX_KEY_FILE_BYTES).read_to_end(&mut content));
        read.map_err(|error| BackupError::Io { file: file.clone(), cause: error.to_string() })?;
        Self::parse(&content).ok_or_else(|| {
            BackupError::Usage(format!(
                "{file} is no key: a key file has 32 random bytes, or 64 digits of hex; `openssl rand -hex 32` makes a key"
            ))
        })
    }

    fn parse(content: &[u8]) -> Option<Self> {
        let text = str::from_utf8(content).ok().map(|text| text.trim_start_matches('\u{feff}').trim());
        // Random bytes are as good as never printable. 32 letters are a password or half a key, and an editor would
        // change them.
        match text.filter(|text| text.bytes().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())) {
            Some(text) => types::hex::decode(text)?.try_into().ok().map(Self),
            None => content.try_into().ok().map(Self),
        }
    }

    /// The key of one file, and the check of this key.
    fn derive(&self, salt: &[u8]) -> (LessSafeKey, [u8; CHECK_BYTES]) {
        const FITS: &str = "HKDF gives 32 bytes";
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let key = secret.expand(&[b"raftyard-backup key"], &AES_256_GCM).expect(FITS);
        let mut check = [0; CHECK_BYTES];
        secret.expand(&[b"raftyard-backup check"], HKDF_SHA256).and_then(|okm| okm.fill(&mut check)).expect(FITS);
        (LessSafeKey::new(key.into()), check)
    }
}

/// Each file has a key of its own, so one nonce serves all.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Encrypts the files of another folder, for backups of all kinds. A file is read only whole, and a plain file is
/// refused.
pub struct Encrypted {
    folder: Box<dyn Folder>,
    key: Key,
}

impl Encrypted {
    /// The folder, seen through this key.
    pub fn new(folder: Box<dyn Folder>, key: Key) -> Self {
        Self { folder, key }
    }

    fn seal(&self, file: &str, content: Bytes) -> io::Result<Bytes> {
        let failed = |_| io::Error::other("the system gives no random numbers");
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new().fill(&mut salt).map_err(failed)?;
        let (key, check) = self.key.derive(&salt);
        let mut sealed = [ENCRYPTED_FILE, &salt, &check, &content, &[0; MAX_TAG_LEN]].concat();
        let (body, room) = sealed[HEADER_BYTES..].split_at_mut(content.len());
        let tag = key
            .seal_in_place_separate_tag(nonce(), Aad::from(file), body)
            .expect("a file is far below the cipher's limit");
        room.copy_from_slice(tag.as_ref());
        Ok(sealed.into())
    }

    fn unseal(&self, file: &str, sealed: Bytes) -> io::Result<Bytes> {
        let path = format!("{}/{file}", self.name().trim_end_matches('/'));
        let wrong_key =
            |cause: &str| io::Error::other(BackupError::Key { file: path.clone(), cause: cause.to_owned() });
        let damaged =
            |cause: &str| io::Error::other(BackupError::Damaged { file: path.clone(), cause: cause.to_owned() });
        if sealed.len() < OVERHEAD {
            return Err(damaged("it is too short for an encrypted file"));
        }
        let Some(rest) = sealed.strip_prefix(ENCRYPTED_FILE) else {
            return Err(wrong_key("it is not encrypted as this release does it: for a plain backup, give no key"));
        };
        let (key, check) = self.key.derive(&rest[..SALT_BYTES]);
        if rest[SALT_BYTES..][..CHECK_BYTES] != check {
            return Err(wrong_key(
                "it was encrypted with another key, or its start is damaged: give the backup's own key",
            ));
        }
        let mut body = Vec::from(sealed);
        let opened = key.open_in_place(nonce(), Aad::from(file), &mut body[HEADER_BYTES..]);
        let length = opened.map_err(|_| damaged("it was changed, cut or renamed after its encryption"))?.len();
        Ok(Bytes::from(body).slice(HEADER_BYTES..HEADER_BYTES + length))
    }
}

impl Folder for Encrypted {
    fn name(&self) -> String {
        self.folder.name()
    }

    fn is_empty(&self) -> Stored<'_, bool> {
        self.folder.is_empty()
    }

    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64> {
        Box::pin(async move { Ok(self.folder.size(file).await?.saturating_sub(OVERHEAD as u64)) })
    }

    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes> {
        Box::pin(async move { self.unseal(file, self.folder.get(file, bytes + OVERHEAD).await?) })
    }

    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()> {
        Box::pin(async move { self.folder.put(file, self.seal(file, content)?).await })
    }

    fn list(&self) -> Stored<'_, Vec<String>> {
        self.folder.list()
    }

    fn compute(&self, work: Work) {
        self.folder.compute(work);
    }

    fn child(&self, name: &str) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(Self::new(self.folder.child(name)?, self.key.clone())))
    }

    fn remove<'a>(&'a self, name: &'a str) -> Stored<'a, ()> {
        self.folder.remove(name)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use backup::MemoryFolder;
    use futures::executor::block_on;
    use types::seed::Rng;

    use super::*;

    const SECRET: &[u8] = b"the balance of account 7";

    fn sealed(key: u8) -> Vec<u8> {
        let files = MemoryFolder::default();
        block_on(Encrypted::new(Box::new(files.clone()), Key([key; 32])).put("a-1.zst", SECRET.into())).unwrap();
        files.files()["a-1.zst"].to_vec()
    }

    /// As a reader of backups does it: the size first.
    fn read(name: &str, file: Vec<u8>) -> Result<Bytes, BackupError> {
        let files = MemoryFolder::from(std::collections::BTreeMap::from([(name.to_owned(), file.into())]));
        let folder = Encrypted::new(Box::new(files), Key([1; 32]));
        let size = block_on(folder.size(name)).unwrap();
        block_on(folder.get(name, size as usize)).map_err(|error| error.downcast().unwrap())
    }

    #[test]
    fn only_its_key_and_its_name_open_a_file() {
        assert_eq!(read("a-1.zst", sealed(1)).unwrap(), SECRET);
        assert!(!sealed(1).windows(7).any(|part| part == b"balance"));
        assert_ne!(sealed(1)[HEADER_BYTES..], sealed(1)[HEADER_BYTES..], "two files share a key and a nonce");
        assert!(matches!(read("a-2.zst", sealed(1)), Err(BackupError::Damaged { .. })));
        assert!(matches!(read("a-1.zst", sealed(2)), Err(BackupError::Key { .. })));
        assert!(matches!(read("a-1.zst", SECRET.repeat(9)), Err(BackupError::Key { .. })));
    }

    #[test]
    fn each_changed_bit_and_each_cut_is_refused() {
        let whole = sealed(1);
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(read("a-1.zst", changed).is_err() && read("a-1.zst", whole[..at].to_vec()).is_err(), "{at}");
        }
        assert!(read("a-1.zst", [&whole[..], b"\n"].concat()).is_err());
    }

    /// Another program has made these bytes by `docs/internals/format.md`.
    #[test]
    fn the_format_stays() {
        let body = types::hex::decode(
            &[
                "6b4074ca31db5583c8d1cc65495392c78a8a100cc284db3539f00d81a88ad9b0",
                "da0fb2ab8fe2d83f375ed83536fb870cfa7ac57a2b80764bddc8ccae3c83e286eff58c09cb5a85ae",
            ]
            .concat(),
        )
        .unwrap();
        assert_eq!(read("a-1.zst", [ENCRYPTED_FILE, &[2; SALT_BYTES], &body].concat()).unwrap(), SECRET);
    }

    #[test]
    fn a_key_is_read_as_people_save_it_and_nothing_else_is_a_key() {
        for seed in 0..500 {
            let rng = &mut Rng::new(seed);
            let key: [u8; 32] = std::array::from_fn(|_| rng.next_u64() as u8);
            let hex = types::range::HexKey(&key).to_string();
            let parse = |content: &[u8]| Key::parse(content).map(|key| key.0);
            assert_eq!(parse(&key), Some(key));
            for text in [hex.to_lowercase() + "\n", format!("\u{feff}{hex}\r\n"), format!(" {hex}")] {
                assert_eq!(parse(text.as_bytes()), Some(key), "{text}");
            }
            let cut = rng.below(64) as usize;
            assert_eq!(
                [parse(&hex.as_bytes()[..cut]), parse(&key[..cut / 2]), parse(&[&key[..], b"\n"].concat())],
                [None; 3]
            );
        }
    }
}
