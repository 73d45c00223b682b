//! `raftyard completions` and `raftyard man`: what shells and `man` know of the command line, made out of the command
//! line itself.

use std::fs;
use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use types::ErrorCode;

use super::Failure;
use crate::stdout;

/// The flags of `raftyard completions`.
#[derive(Clone, Debug, Args)]
pub struct CompletionsArgs {
    /// The shell that reads them.
    #[arg(value_enum)]
    shell: Shell,
}

/// The flags of `raftyard man`.
#[derive(Clone, Debug, Args)]
pub struct ManArgs {
    /// Write a page for each command into this directory, which is made when it is not there.
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
}

/// Writes a shell's completions to standard output.
///
/// # Errors
/// When nothing can be written there.
pub fn completions(args: &CompletionsArgs, mut command: Command) -> Result<(), Failure> {
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, name, &mut script);
    Ok(stdout::write(&script)?)
}

/// Writes the manual: one page to standard output, or all of them into a directory.
///
/// # Errors
/// When a page cannot be written.
pub fn man(args: &ManArgs, command: Command) -> Result<(), Failure> {
    let Some(directory) = &args.directory else {
        let mut page = Vec::new();
        Man::new(command).render(&mut page)?;
        return Ok(stdout::write(&page)?);
    };
    let written = fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(command, directory));
    let place = directory.display();
    written.map_err(|error| {
        let problem = format!("cannot write manual pages to {place}: {error}; name a directory that you may write to");
        Failure::failed(problem, ErrorCode("RY-CLI-006"))
    })?;
    Ok(stdout::write(format!("the pages are in {place}; `man {place}/raftyard.1` shows the first\n").as_bytes())?)
}
