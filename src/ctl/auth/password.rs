//! A password comes from standard input, because other processes and the shell's history see the command line.

use std::io::{self, BufRead, Read};

use client::admin::AdminClient;
use rights::Password;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use services::access::random_secret;

use crate::ctl::error::CtlError;
use crate::ctl::upgrade::level;

const MAX_BYTES: usize = 1024;

/// Reads a password, and gives a hash that the cluster knows (J17, M6). A terminal asks twice, and does not show it.
pub async fn read(cluster: &AdminClient) -> Result<Password, CtlError> {
    let password = ask_password(&["Password: ", "Again: "])?;
    Ok(Password::at_level(level(cluster).await?, &password, random_secret()))
}

/// Reads a password. A terminal asks each of one or more questions, and the answers must be equal.
pub fn ask_password(questions: &[&str]) -> Result<String, CtlError> {
    let Ok(before) = tcgetattr(io::stdin()) else { return line() };
    let mut hidden = before.clone();
    hidden.local_modes = before.local_modes.difference(LocalModes::ECHO) | LocalModes::ECHONL;
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden).map_err(io::Error::from)?;
    let answers = Vec::from_iter(questions.iter().map(|question| {
        eprint!("{question}");
        line()
    }));
    tcsetattr(io::stdin(), OptionalActions::Now, &before).map_err(io::Error::from)?;
    let mut answers = answers.into_iter().collect::<Result<Vec<_>, _>>()?;
    let password = answers.pop().unwrap_or_default();
    if answers.iter().any(|answer| *answer != password) {
        return Err(CtlError::Usage("the two passwords differ: repeat the command".to_owned()));
    }
    Ok(password)
}

fn line() -> Result<String, CtlError> {
    let mut bytes = Vec::new();
    io::stdin().lock().take(2 * MAX_BYTES as u64).read_until(b'\n', &mut bytes)?;
    password_in(&bytes).map(str::to_owned).ok_or_else(|| {
        CtlError::Usage(format!(
            "give a password on standard input: 1 to {MAX_BYTES} bytes of UTF-8, without control characters, \
             and without a space at its start or end"
        ))
    })
}

/// A character that an editor adds unseen would lock the user out.
fn password_in(bytes: &[u8]) -> Option<&str> {
    let line = str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    ((1..=MAX_BYTES).contains(&line.len()) && line == line.trim() && !line.contains(char::is_control)).then_some(line)
}

#[cfg(test)]
mod tests {
    use super::password_in;

    #[test]
    fn no_unseen_character_becomes_part_of_a_password() {
        for file in ["ä b", "ä b\n", "ä b\r", "\u{feff}ä b\r\n"] {
            assert_eq!(password_in(file.as_bytes()), Some("ä b"), "{file:?}");
        }
        for file in ["", "\n", "a \n", " a", "a\0b\0\n"] {
            assert_eq!(password_in(file.as_bytes()), None, "{file:?}");
        }
    }
}
