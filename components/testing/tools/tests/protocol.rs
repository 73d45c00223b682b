//! The generated code of the protocol is up to date.

use std::fs;
use std::process::Command;

use tools::root;

#[test]
fn the_checked_in_code_is_what_the_protocol_says() {
    let output = Command::new(root().join("scripts/protocol-checksum")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(
        output.stdout == fs::read(root().join("proto/checksum.txt")).unwrap(),
        "proto/*.proto, the generator or its code has changed: run `make protocol`, and review the difference"
    );
}
