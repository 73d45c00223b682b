//! The question before a command that lowers the number of copies, or that cannot be undone.

use std::io::{self, IsTerminal};

use super::error::CtlError;

/// Whether a person gets questions: not after `--yes`, and not in a script, which has no terminal or redirects one of
/// the three streams.
pub fn is_asked(yes: bool) -> bool {
    !yes && io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()
}

/// Asks a person whether to go on, if a person [is asked](is_asked).
///
/// # Errors
/// [`CtlError::Declined`] for every answer but yes.
pub fn confirm(yes: bool, consequence: &str) -> Result<(), CtlError> {
    if !is_asked(yes) {
        return Ok(());
    }
    eprint!("{consequence}\nGo on? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if ["y", "yes"].contains(&&*answer.trim().to_ascii_lowercase()) { Ok(()) } else { Err(CtlError::Declined) }
}
