//! The runner of `make test`. It is an example, so that `cargo install --git` finds only one program in the repository.

use std::process::ExitCode;

fn main() -> ExitCode {
    tools::suite::main()
}
