//! The values that `txn.lease-prefix` has had at this store (X15).

use std::path::Path;
use std::{fs, io};

pub(crate) const FILE: &str = "LEASE_PREFIXES";

/// Notes the present prefix, and gives the other ones.
pub(crate) fn note(dir: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let path = dir.join(FILE);
    let mut all: Vec<String> = if path.try_exists()? { serde_json::from_slice(&fs::read(&path)?)? } else { Vec::new() };
    if !all.iter().any(|known| known == prefix) {
        all.push(prefix.to_owned());
        super::replace(dir, &path, &serde_json::to_vec(&all)?)?;
    }
    all.retain(|known| known != prefix);
    Ok(all)
}
