//! Unpacking data directories.

use std::ffi::{c_uint, c_void};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// More than any archive holds.
const MAX_BYTES: usize = 64 << 20;

// Not every machine has a program that reads Zstandard. RocksDB brings the library, so it is part of each of our programs.
unsafe extern "C" {
    fn ZSTD_decompress(to: *mut c_void, room: usize, from: *const c_void, bytes: usize) -> usize;
    fn ZSTD_isError(result: usize) -> c_uint;
}

/// Unpacks an archive, such as `format-1/killed`, without the one folder that everything in it lies in.
pub fn unpack(name: &str) -> TempDir {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name).with_extension("tar.zst");
    let files = decompress(&fs::read(path).unwrap());
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--strip-components=1", "--directory"]).arg(directory.path());
    let mut tar = tar.stdin(Stdio::piped()).spawn().unwrap();
    tar.stdin.take().unwrap().write_all(&files).unwrap();
    assert!(tar.wait().unwrap().success());
    directory
}

fn decompress(packed: &[u8]) -> Vec<u8> {
    let mut files = vec![0; MAX_BYTES];
    // SAFETY: both buffers are as long as it is told, and it keeps neither.
    let bytes =
        unsafe { ZSTD_decompress(files.as_mut_ptr().cast(), files.len(), packed.as_ptr().cast(), packed.len()) };
    // SAFETY: a function of a number.
    assert_eq!(unsafe { ZSTD_isError(bytes) }, 0, "the archive is damaged, or larger than {MAX_BYTES} bytes");
    files.truncate(bytes);
    files
}
