//! The mark of a directory that has lost against another one of the same store (H7). Without it, a service manager
//! would start the copy until the original is restarted, and the copy would then win.

use std::path::Path;
use std::{fs, io};

const NAME: &str = "COPY";

/// Writes the mark, with the proof.
pub(crate) fn mark(dir: &Path, proof: &str) -> io::Result<()> {
    super::replace(dir, &dir.join(NAME), format!("{proof}\n").as_bytes())
}

/// The proof, if the directory has the mark.
pub(crate) fn read(dir: &Path) -> Option<String> {
    let path = dir.join(NAME);
    let proof = || fs::read_to_string(&path).ok().filter(|text| !text.is_empty());
    path.exists().then(|| proof().map_or_else(|| "its store runs elsewhere".to_owned(), |text| text.trim().to_owned()))
}
