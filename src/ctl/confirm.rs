//! The question before a command that lowers the number of copies, or that cannot be undone.

use std::io::{self, IsTerminal};

use super::error::CtlError;

/// Asks a person whether to go on, unless `yes` has answered already. A script is not asked: it has no terminal, or redirects one
/// of the three streams.
///
/// # Errors
/// [`CtlError::Declined`] for every answer but yes.
pub fn confirm(yes: bool, consequence: &str) -> Result<(), CtlError> {
    if yes || !(io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()) {
        return Ok(());
    }
    eprint!("{consequence}\nGo on? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if ["y", "yes"].contains(&&*answer.trim().to_ascii_lowercase()) { Ok(()) } else { Err(CtlError::Declined) }
}
