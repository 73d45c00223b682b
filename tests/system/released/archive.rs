//! Unpacking data directories.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// Unpacks an archive, such as `format-1/killed`, without the folders at its top.
pub fn unpack(name: &str) -> TempDir {
    extract(name, 1)
}

/// The same with these folders.
pub fn unpack_whole(name: &str) -> TempDir {
    extract(name, 0)
}

fn extract(name: &str, stripped: usize) -> TempDir {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name).with_extension("tar.zst");
    let mut files = ruzstd::decoding::StreamingDecoder::new(File::open(path).unwrap()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--extract", &format!("--strip-components={stripped}"), "--directory"]).arg(directory.path());
    let mut tar = tar.stdin(Stdio::piped()).spawn().unwrap();
    io::copy(&mut files, &mut tar.stdin.take().unwrap()).unwrap();
    assert!(tar.wait().unwrap().success());
    directory
}
