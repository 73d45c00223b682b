//! Lines from standard input, read by a thread of their own: a blocked read must not keep the process from ending.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::time::Duration;

use runtime::spawn::{Spawner, ThreadSpawner};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::editor::Editor;
use super::env::PlaygroundEnv;
use super::error::PlaygroundError;

/// Longest line.
const MAX_LINE_BYTES: u64 = 1 << 20;

/// What stands in front of a command.
pub const PROMPT: &str = "raftyard> ";

/// What the thread that reads is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ask {
    /// A command, with a prompt on a terminal.
    Command,
    /// Enter, which ends what is shown meanwhile.
    Enter,
}

/// Reads commands.
pub struct Console {
    asks: mpsc::Sender<Ask>,
    lines: mpsc::Receiver<io::Result<String>>,
    /// Whether the thread reads already.
    is_asked: bool,
    is_terminal: bool,
    /// How a terminal was before its lines were edited. The thread that edits one does not clean up when the process
    /// does.
    edited: Option<Termios>,
}

impl Console {
    /// Begins to read.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn open() -> Result<Self, PlaygroundError> {
        let (asks, mut asked) = mpsc::channel(1);
        let (sender, lines) = mpsc::channel(1);
        let is_terminal = io::stdin().is_terminal();
        let edited = if is_terminal && io::stdout().is_terminal() { tcgetattr(io::stdin()).ok() } else { None };
        let mut editor = if edited.is_some() { Some(Editor::open()?) } else { None };
        let read = move || {
            while let Some(ask) = asked.blocking_recv() {
                let line = match (ask, &mut editor) {
                    (Ask::Command, Some(editor)) => editor.read(PROMPT),
                    _ => read_line(&mut io::stdin().lock()),
                };
                let Some(line) = line.transpose() else { return };
                let is_last = line.is_err();
                if sender.blocking_send(line).is_err() || is_last {
                    return;
                }
            }
        };
        ThreadSpawner.spawn("console", Box::new(read)).map_err(PlaygroundError::Threads)?;
        Ok(Self { asks, lines, is_asked: false, is_terminal, edited })
    }

    /// Whether the input is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// The thread's next line; `None` behind the last.
    async fn line(&mut self, ask: Ask) -> io::Result<Option<String>> {
        if !self.is_asked {
            // Fails when the thread has ended; then there is no line either.
            self.is_asked = self.asks.send(ask).await.is_ok();
        }
        let line = self.lines.recv().await;
        self.is_asked = false;
        line.transpose()
    }

    /// Waits for the next line; `None` behind the last.
    ///
    /// # Errors
    /// When reading fails, or the process shall end.
    pub fn next(&mut self, env: &PlaygroundEnv) -> Result<Option<String>, PlaygroundError> {
        let is_terminal = self.is_terminal;
        let is_edited = self.edited.is_some();
        if is_terminal && !is_edited {
            write!(io::stdout(), "{PROMPT}")?;
            io::stdout().flush()?;
        }
        let line = env.wait(self.line(Ask::Command)).and_then(|line| Ok(line?));
        match &line {
            Ok(Some(line)) if !is_terminal => writeln!(io::stdout(), "{PROMPT}{line}")?,
            // What follows begins on a line of its own. The editor sees to that, unless the process shall end.
            Ok(None) if is_terminal && !is_edited => writeln!(io::stdout())?,
            Err(_) if is_terminal => writeln!(io::stdout())?,
            _ => {}
        }
        line
    }

    /// Waits for Enter, or the end, for this long at most; says whether it came.
    ///
    /// # Errors
    /// When reading fails, or the process shall end.
    pub fn entered(&mut self, env: &PlaygroundEnv, within: Duration) -> Result<bool, PlaygroundError> {
        let line = env.wait(async { timeout(within, self.line(Ask::Enter)).await })?;
        Ok(line.ok().transpose()?.is_some())
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        if let Some(terminal) = &self.edited {
            // Fails when the terminal is gone.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, terminal);
        }
    }
}

/// The next line without its end; `None` behind the last.
fn read_line(input: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    input.take(MAX_LINE_BYTES + 1).read_until(b'\n', &mut line)?;
    if line.len() as u64 > MAX_LINE_BYTES {
        let reason = format!("a line is longer than {MAX_LINE_BYTES} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    if line.is_empty() {
        return Ok(None);
    }
    Ok(Some(String::from_utf8_lossy(&line).trim_end().to_owned()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn lines_are_read_to_the_end() {
        let mut input = &b"one\r\n\ntwo"[..];
        let lines: Vec<String> = std::iter::from_fn(|| read_line(&mut input).unwrap()).collect();
        assert_eq!(lines, ["one", "", "two"]);
    }

    #[test]
    fn a_line_has_a_bound() {
        let long = vec![b'x'; MAX_LINE_BYTES as usize + 1];
        assert!(read_line(&mut &long[..]).is_err());
        assert_eq!(read_line(&mut &long[1..]).unwrap().unwrap().len() as u64, MAX_LINE_BYTES);
    }
}
