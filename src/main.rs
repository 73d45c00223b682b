//! The `raftyard` binary: a store, a coordinator, a whole cluster to play with, or a tool for one that runs. [`cli`] is
//! where to begin.

mod bench;
mod cli;
mod commands;
mod ctl;
mod hints;
mod playground;
mod progress;
mod resolver;
mod stdout;
mod waiting;

use std::process::ExitCode;

fn main() -> ExitCode {
    resolver::avoid_plugins();
    cli::run()
}
