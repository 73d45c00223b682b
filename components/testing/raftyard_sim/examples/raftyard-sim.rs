//! The command line of the simulator; the library beside it is the program.

use std::process::ExitCode;

fn main() -> ExitCode {
    raftyard_sim::main()
}
