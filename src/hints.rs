//! Messages name commands as `raftyard …`. A terminal gets them as a person must type them: with the program's path if
//! `PATH` lacks it, and with the flags by which `ctl` has reached its cluster. Scripts and logs get the plain text.

use std::env;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::OnceLock;

use clap::ArgMatches;
use clap::parser::ValueSource;

use crate::commands::greeting::quoted;

const PLAIN: &str = "raftyard ctl ";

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

/// The start of a command of `ctl` for the reader of a stream, with a space behind it.
pub fn ctl(stream: &impl IsTerminal) -> String {
    let flags = FLAGS.get().filter(|_| stream.is_terminal());
    flags.map_or_else(|| PLAIN.to_owned(), |flags| format!("{} ctl {flags}", program(stream)))
}

/// A sentence with a command, for standard output. Not for tables, which have the users' text without quotes.
pub fn hint(sentence: &str) -> String {
    completed(sentence, &ctl(&io::stdout()))
}

/// Prints a message on standard error. A closed output must not end a command.
pub fn tell(text: &str) {
    drop(writeln!(io::stderr(), "{}", completed(text, &ctl(&io::stderr()))));
}

/// Servers send their hints as text. A command stands in backticks. Keys and names stand in quotes, and must stay.
fn completed(text: &str, ctl: &str) -> String {
    let mut done = String::new();
    let mut quote = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let is_in_word = done.ends_with(char::is_alphanumeric);
        done.push(letter);
        match (quote, letter) {
            (None, '\'' | '"') if !is_in_word => quote = Some(letter),
            (None, '`') if letters.as_str().starts_with(PLAIN) => {
                done += ctl;
                letters = letters.as_str()[PLAIN.len()..].chars();
            }
            (Some(_), '\\') => done.extend(letters.next()),
            _ if quote == Some(letter) => quote = None,
            _ => {}
        }
    }
    done
}

#[cfg(test)]
mod tests {
    #[test]
    fn quoted_text_stays() {
        for name in ["'`raftyard ctl du`'", r#""\" `raftyard ctl du`""#, r"$'\' `raftyard ctl du`'", "the stores' key"]
        {
            let told = super::completed(&format!("{name}: see `raftyard ctl du`"), "ctl ");
            assert_eq!(told, format!("{name}: see `ctl du`"));
        }
    }
}
