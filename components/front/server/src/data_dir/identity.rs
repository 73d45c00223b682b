//! A copy of the store's ident, for a store whose engines stay shut (H5).

use std::path::Path;
use std::{fs, io};

use engine::StoreIdent;
use types::codec::{Reader, Writer};

pub(super) const NAME: &str = "IDENT";
const VERSION: u8 = 1;

/// Who a directory is, and where it belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) ident: StoreIdent,
    /// Where the store has last run well.
    pub(crate) address: String,
}

impl Identity {
    /// `None` if the file is missing or damaged. The next start with open engines writes it anew.
    pub(crate) fn read(dir: &Path) -> Option<Self> {
        let bytes = fs::read(dir.join(NAME)).ok()?;
        let (_, mut reader) = Reader::open("identity", VERSION, &bytes, crc32fast::hash).ok()?;
        let ident = StoreIdent::decode(reader.bytes().ok()?).ok()?;
        Some(Self { ident, address: String::from_utf8(reader.bytes().ok()?.to_vec()).ok()? })
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let record = Writer::record(VERSION).bytes(&self.ident.encode()).bytes(self.address.as_bytes());
        super::replace(dir, &dir.join(NAME), &record.seal(crc32fast::hash))
    }
}
