//! Messages name commands as `raftyard …`. A terminal gets them as a person must type them: with the program's path if
//! `PATH` lacks it, and with the flags by which `ctl` has reached its cluster. Scripts and logs get the plain text.

use std::env;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::OnceLock;

use clap::ArgMatches;
use clap::parser::ValueSource;

use crate::commands::greeting::quoted;

/// The flags of this run of `ctl` that name a cluster, each with a space behind it.
static FLAGS: OnceLock<String> = OnceLock::new();

/// Keeps the flags of `ctl`. Variables need no flag, because the next command has them too.
pub fn remember(ctl: &ArgMatches) {
    let flag = |id: &str| {
        let values = ctl.get_raw(id).filter(|_| ctl.value_source(id) == Some(ValueSource::CommandLine))?;
        let value = Vec::from_iter(values.map(|value| value.to_string_lossy())).join(",");
        Some(format!("--{} {} ", id.replace('_', "-"), quoted(&value)))
    };
    let ids = ["pd", "certs_dir", "ca_path", "cert_path", "key_path"];
    FLAGS.get_or_init(|| ids.into_iter().filter_map(flag).collect());
}

/// The path of this program, unless a shell finds it as `raftyard`.
pub fn outside_of_path() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path).find_map(|directory| directory.join("raftyard").canonicalize().ok());
    env::current_exe().ok().filter(|own| found.as_ref() != Some(own))
}

/// The word that starts this program, for the reader of a stream.
pub fn program(stream: &impl IsTerminal) -> String {
    let path = stream.is_terminal().then(outside_of_path).flatten();
    path.map_or_else(|| "raftyard".to_owned(), |path| quoted(&path.to_string_lossy()))
}

/// A message of `ctl` for the reader of a stream. Not for the users' values.
pub fn completed(text: &str, stream: &impl IsTerminal) -> String {
    let Some(flags) = FLAGS.get().filter(|_| stream.is_terminal()) else { return text.to_owned() };
    let ctl = format!("{} ctl {flags}", program(stream));
    // A command stands in backticks, or in an indented line.
    text.replace("`raftyard ctl ", &format!("`{ctl}")).replace("\n  raftyard ctl ", &format!("\n  {ctl}"))
}

/// Prints a message on standard error.
pub fn tell(text: &str) {
    eprintln!("{}", completed(text, &io::stderr()));
}
