//! Line editing on a terminal: history, in memory alone, and names of commands that Tab completes.

use std::io;

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::MemHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Helper};

use super::error::PlaygroundError;
use super::prompt;

/// Reads lines that people edit.
pub struct Editor(rustyline::Editor<CommandNames, MemHistory>);

impl Editor {
    /// An editor with an empty history.
    ///
    /// # Errors
    /// When the terminal cannot be used.
    pub fn open() -> Result<Self, PlaygroundError> {
        // Ctrl-C stays a signal, which ends the playground gracefully. Pasted lines are commands, one after the other.
        let config = Config::builder().enable_signals(true).bracketed_paste(false).auto_add_history(true);
        let config = config.completion_type(CompletionType::List).build();
        let editor = rustyline::Editor::with_history(config, MemHistory::new()).map_err(terminal)?;
        let mut editor = Self(editor);
        editor.0.set_helper(Some(CommandNames));
        Ok(editor)
    }

    /// The next line; `None` behind the last.
    ///
    /// # Errors
    /// When the terminal is gone.
    pub fn read(&mut self, prompt: &str) -> io::Result<Option<String>> {
        loop {
            match self.0.readline(prompt) {
                Ok(line) => return Ok(Some(line.trim_end().to_owned())),
                Err(ReadlineError::Eof | ReadlineError::Interrupted) => return Ok(None),
                // The terminal has another size.
                Err(ReadlineError::Signal(_)) => {}
                Err(error) => return Err(terminal(error)),
            }
        }
    }
}

fn terminal(error: ReadlineError) -> io::Error {
    match error {
        ReadlineError::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// Completes the first word of a line.
struct CommandNames;

impl Completer for CommandNames {
    type Candidate = String;

    fn complete(&self, line: &str, position: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok((0, prompt::names_beginning_with(&line[..position])))
    }
}

impl Helper for CommandNames {}

impl Highlighter for CommandNames {}

impl Validator for CommandNames {}

impl Hinter for CommandNames {
    type Hint = String;
}
