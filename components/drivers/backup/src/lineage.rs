//! Which history of which cluster a generation belongs to (K18). It has a file of its own, which release 0.3 ignores.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::Timestamp;

use crate::error::Result;
use crate::folder::{Folder, failed};
use crate::frame::{self, Need};

const FILE: &str = "lineage.jsonl";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// The cluster's birth (W21), or zero.
    pub(crate) birth: Timestamp,
    /// Rises with each recovery of a part of the range.
    pub(crate) recoveries: u64,
}

#[derive(Deserialize, Serialize)]
struct FirstLine {
    format: String,
    version: u64,
    needs: Vec<Need>,
    birth: u64,
    recoveries: u64,
}

impl Lineage {
    /// `None` in a generation of release 0.3.
    pub(crate) async fn read(folder: &dyn Folder) -> Result<Option<Self>> {
        let Some(text) = frame::read(folder, FILE).await? else { return Ok(None) };
        let of = |line: FirstLine| Ok(Self { birth: Timestamp(line.birth), recoveries: line.recoveries });
        frame::decode(&text).and_then(|(first, _)| first.parse(of)).map(Some).map_err(|fault| fault.at(folder, FILE))
    }

    pub(crate) async fn write(self, folder: &dyn Folder) -> Result<()> {
        let needs = vec![Need::Segments];
        let line = FirstLine {
            format: frame::FORMAT.to_owned(),
            version: frame::version(&needs),
            needs,
            birth: self.birth.get(),
            recoveries: self.recoveries,
        };
        let text = Bytes::from(frame::encode(&line, std::iter::empty()));
        folder.put(FILE, text).await.map_err(|error| failed(folder, FILE, &error))
    }
}
