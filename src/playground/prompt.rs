//! The commands of the prompt.

use std::collections::BTreeSet;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser, Subcommand};
use types::units::duration;
use types::{KeyRange, StoreId};

use super::network::Sides;
use super::words::{OpenQuote, split_words};
use crate::ctl::args::{CtlCommand, SchedulerCommand};
use crate::ctl::data::{Columns, KeyRequest};

/// Pairs that `scan` shows unless it is told otherwise.
const SCAN_LIMIT: usize = 20;

/// Most pairs that `scan` shows.
const MAX_SCAN_LIMIT: usize = 1000;

/// A command.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
#[command(disable_help_subcommand = true)]
pub enum PromptCommand {
    /// Show the stores.
    Stores,
    /// Show the regions.
    Regions,
    /// End a store as a crash would.
    Kill {
        /// The store's id.
        #[arg(value_name = "STORE")]
        store: u64,
    },
    /// Start a killed store again, on its data and its ports.
    Restart {
        /// The store's id.
        #[arg(value_name = "STORE")]
        store: u64,
    },
    /// Transfer a region's leadership to its peer on a store.
    Transfer {
        /// The region's id.
        #[arg(value_name = "REGION")]
        region: u64,
        /// The store's id.
        #[arg(value_name = "STORE")]
        store: u64,
    },
    /// Split regions at keys.
    Split {
        /// The keys; each begins a region then.
        #[arg(value_name = "KEY…", required = true, allow_hyphen_values = true)]
        keys: Vec<String>,
    },
    /// Merge a region into its neighbour.
    Merge {
        /// The region that ends.
        #[arg(value_name = "REGION")]
        region: u64,
        /// The neighbour that gets its keys.
        #[arg(value_name = "INTO")]
        into: u64,
    },
    /// Replace a region's peer on one store by one on another.
    Move {
        /// The region's id.
        #[arg(value_name = "REGION")]
        region: u64,
        /// The store that gives it away.
        #[arg(value_name = "FROM")]
        from: u64,
        /// The store that gets it.
        #[arg(value_name = "TO")]
        to: u64,
    },
    /// Start one more store; the coordinator fills it.
    AddStore,
    /// Empty a store, end it and remove its data.
    RemoveStore {
        /// The store's id.
        #[arg(value_name = "STORE")]
        store: u64,
    },
    /// Show the schedulers; or pause NAME [TIME], resume NAME, evict STORE, unevict STORE.
    Scheduler {
        /// What is asked for; see [`scheduler_command`].
        #[arg(value_name = "[ACTION…]")]
        words: Vec<String>,
    },
    /// Cut the network between sides of stores, such as 1|2 3; stores not named are one side.
    Partition {
        /// The sides; see [`sides`].
        #[arg(value_name = "STORE…|STORE…", required = true)]
        words: Vec<String>,
    },
    /// Reconnect all stores.
    Heal,
    /// Show the stores, the moves and the regions as they change, until Enter.
    Watch,
    /// Set a key.
    Put {
        /// The key.
        #[arg(value_name = "KEY", allow_hyphen_values = true)]
        key: String,
        /// The value.
        #[arg(value_name = "VALUE", allow_hyphen_values = true)]
        value: String,
    },
    /// Show a key's value.
    Get {
        /// The key.
        #[arg(value_name = "KEY", allow_hyphen_values = true)]
        key: String,
    },
    /// Remove a key.
    Delete {
        /// The key.
        #[arg(value_name = "KEY", allow_hyphen_values = true)]
        key: String,
    },
    /// List keys from START on, before END; a number at the end is the LIMIT.
    Scan {
        /// The range and the limit; see [`scan_request`].
        #[arg(value_name = "[START [END]] [LIMIT]", num_args = 0..=3, allow_hyphen_values = true)]
        words: Vec<String>,
    },
    /// Run any command of `raftyard ctl` on this cluster; `ctl help` lists them.
    Ctl {
        /// The command and its own flags; see [`CtlLine`].
        #[arg(value_name = "COMMAND…", required = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
    /// Show this list.
    Help,
    /// Stop everything gracefully and quit.
    #[command(visible_alias = "exit")]
    Quit,
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
struct Line {
    #[command(subcommand)]
    command: PromptCommand,
}

/// The commands of `raftyard ctl`, for this playground. Of the options of every command, only `--yes` is taken.
#[derive(Parser)]
#[command(bin_name = "ctl", no_binary_name = true)]
pub struct CtlLine {
    /// Do not ask before a command that lowers the number of copies or cannot be undone.
    #[arg(long, short, global = true)]
    pub yes: bool,
    #[command(subcommand)]
    pub command: CtlCommand,
}

/// A line that is no command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromptError {
    /// There is no such command.
    #[error("there is no command {given:?}{}", suggestion(.nearest))]
    Unknown {
        /// What was said.
        given: String,
        /// What may have been meant.
        nearest: Option<String>,
    },
    /// Several commands begin so.
    #[error("{given:?} may be {}", .meant.join(", "))]
    Ambiguous {
        /// What was said.
        given: String,
        /// The commands.
        meant: Vec<String>,
    },
    /// The command needs other arguments.
    #[error("{problem}; usage: {usage}")]
    Usage {
        /// What is wrong.
        problem: String,
        /// The usage.
        usage: String,
    },
    /// The sides of a cut are not valid.
    #[error("{0:?} is no side: write the stores of each side by their ids, and a bar between two sides, such as 1|2 3")]
    Sides(String),
    /// The line cannot be split into words.
    #[error(transparent)]
    Quote(#[from] OpenQuote),
}

fn suggestion(nearest: &Option<String>) -> String {
    nearest.as_ref().map_or_else(|| "; `help` lists them".to_owned(), |nearest| format!("; did you mean {nearest:?}?"))
}

/// What a line asks for; `None` when it is empty.
///
/// # Errors
/// When it is no command.
pub fn parse(line: &str) -> Result<Option<PromptCommand>, PromptError> {
    let mut words = split_words(line)?;
    // Hints name the commands of `ctl` as a shell takes them.
    if matches!(&words[..], [program, command, ..] if program == "raftyard" && command == "ctl") {
        words.remove(0);
    }
    let Some(first) = words.first_mut() else {
        return Ok(None);
    };
    let meant = names_beginning_with(first);
    match &meant[..] {
        [name] => name.clone_into(first),
        [_, _, ..] => return Err(PromptError::Ambiguous { given: first.clone(), meant }),
        [] => {}
    }
    match Line::try_parse_from(&words) {
        Ok(line) => Ok(Some(line.command)),
        Err(error) => Err(explain(&words[0], &error)),
    }
}

/// The commands whose names begin so, in any case; one alone that is called so.
pub fn names_beginning_with(beginning: &str) -> Vec<String> {
    let beginning = beginning.to_ascii_lowercase();
    let line = Line::command();
    let names = line.get_subcommands().flat_map(clap::Command::get_name_and_visible_aliases);
    let names: Vec<String> = names.filter(|name| name.starts_with(&beginning)).map(str::to_owned).collect();
    if names.contains(&beginning) { vec![beginning] } else { names }
}

fn explain(first: &str, error: &clap::Error) -> PromptError {
    let Some(usage) = usage_of(first) else {
        let nearest = match error.get(ContextKind::SuggestedSubcommand) {
            Some(ContextValue::Strings(names)) => names.first().cloned(),
            Some(ContextValue::String(name)) => Some(name.clone()),
            _ => None,
        };
        return PromptError::Unknown { given: first.to_owned(), nearest };
    };
    let problem = match error.kind() {
        ErrorKind::MissingRequiredArgument => format!("{first:?} needs more arguments"),
        ErrorKind::UnknownArgument | ErrorKind::TooManyValues => format!("{first:?} takes fewer arguments"),
        _ => match error.get(ContextKind::InvalidValue) {
            Some(ContextValue::String(value)) => format!("{value:?} is not valid"),
            _ => format!("{first:?} has invalid arguments"),
        },
    };
    PromptError::Usage { problem, usage }
}

/// The usage of a command; `None` when there is no such command.
fn usage_of(name: &str) -> Option<String> {
    Line::command().find_subcommand(name).map(usage)
}

fn usage(command: &clap::Command) -> String {
    let names = command.get_positionals().flat_map(|argument| argument.get_value_names().into_iter().flatten());
    names.fold(command.get_name().to_owned(), |usage, name| format!("{usage} {name}"))
}

/// The sides of a cut: stores by their ids, with white space or commas between them, and bars between two sides.
///
/// # Errors
/// When something is no id, or a store is on two sides.
pub fn sides(words: &[String]) -> Result<Sides, PromptError> {
    let mut named = BTreeSet::new();
    let mut one = |text: &str| {
        let id = text.parse().map(StoreId).ok().filter(|store| !named.contains(store));
        named.extend(id);
        id.ok_or_else(|| PromptError::Sides(text.to_owned()))
    };
    let said = words.join(" ");
    let mut sides = Vec::new();
    for side in said.split('|') {
        let ids = side.split([' ', ',']).filter(|text| !text.is_empty());
        let side: BTreeSet<StoreId> = ids.map(&mut one).collect::<Result<_, _>>()?;
        if !side.is_empty() {
            sides.push(side);
        }
    }
    if sides.is_empty() { Err(PromptError::Sides(said)) } else { Ok(Sides(sides)) }
}

/// Every command with what it does.
pub fn help() -> String {
    let line = Line::command();
    let rows = line.get_subcommands().map(|command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        format!("  {:<28}{about}\n", usage(command))
    });
    rows.collect::<String>() + "Quote words with spaces: put \"two words\" \"a value\"."
}

/// The command in the words behind `scheduler`. The coordinator checks the names of schedulers, and rounds a pause up.
///
/// # Errors
/// When they are no such command.
pub fn scheduler_command(words: &[String]) -> Result<SchedulerCommand, PromptError> {
    let command = || {
        Some(match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [] | ["show"] => SchedulerCommand::Show,
            ["pause", name] => SchedulerCommand::Pause { name: name.into(), duration: None },
            ["pause", name, time] => SchedulerCommand::Pause { name: name.into(), duration: Some(duration(time)?) },
            ["resume", name] => SchedulerCommand::Resume { name: name.into() },
            ["evict", store] => SchedulerCommand::Evict { store: store.parse().ok()? },
            ["unevict", store] => SchedulerCommand::Unevict { store: store.parse().ok()? },
            _ => return None,
        })
    };
    command().ok_or_else(|| PromptError::Usage {
        problem: format!("{:?} is not valid", words.join(" ")),
        usage: "scheduler [pause NAME|all [90s] | resume NAME|all | evict STORE | unevict STORE]".to_owned(),
    })
}

/// The request in the words behind `scan`: `[START [END]] [LIMIT]`. A last word that is a number is the limit; to begin
/// at a key that is a number, name a limit behind it.
pub fn scan_request(words: &[String]) -> KeyRequest {
    let number = |word: &String| word.bytes().all(|byte| byte.is_ascii_digit()).then(|| word.parse().ok()).flatten();
    let limited = words.split_last().and_then(|(last, before)| Some((number(last)?, before)));
    let (limit, keys) = limited.unwrap_or((SCAN_LIMIT, words));
    let key = |position: usize| keys.get(position).cloned().unwrap_or_default();
    KeyRequest::Scan {
        range: KeyRange::new(key(0), key(1)),
        limit: limit.min(MAX_SCAN_LIMIT),
        reverse: false,
        columns: Columns::Both,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use super::*;
    use crate::ctl::store_name::StoreName;

    #[test]
    fn the_command_line_is_sound() {
        Line::command().debug_assert();
        CtlLine::command().debug_assert();
    }

    #[test]
    fn commands_are_understood() {
        let cases = [
            ("stores", PromptCommand::Stores),
            ("kill 2", PromptCommand::Kill { store: 2 }),
            ("restart 2", PromptCommand::Restart { store: 2 }),
            ("transfer 5 3", PromptCommand::Transfer { region: 5, store: 3 }),
            ("split m t", PromptCommand::Split { keys: vec!["m".into(), "t".into()] }),
            ("merge 5 4", PromptCommand::Merge { region: 5, into: 4 }),
            ("move 4 1 5", PromptCommand::Move { region: 4, from: 1, to: 5 }),
            ("add-store", PromptCommand::AddStore),
            ("remove-store 2", PromptCommand::RemoveStore { store: 2 }),
            ("partition 1|2 3", PromptCommand::Partition { words: vec!["1|2".into(), "3".into()] }),
            ("heal", PromptCommand::Heal),
            ("watch", PromptCommand::Watch),
            ("put fruit -1", PromptCommand::Put { key: "fruit".into(), value: "-1".into() }),
            (r#"put "a key" "a value""#, PromptCommand::Put { key: "a key".into(), value: "a value".into() }),
            ("get --help", PromptCommand::Get { key: "--help".into() }),
            ("delete fruit", PromptCommand::Delete { key: "fruit".into() }),
            ("scan", PromptCommand::Scan { words: vec![] }),
            ("ctl region --limit 2", PromptCommand::Ctl { words: vec!["region".into(), "--limit".into(), "2".into()] }),
            ("help", PromptCommand::Help),
            ("exit", PromptCommand::Quit),
        ];
        for (line, command) in cases {
            assert_eq!(parse(line).unwrap(), Some(command), "{line}");
        }
        assert_eq!(parse("  ").unwrap(), None);
    }

    #[test]
    fn beginnings_and_capitals_are_understood() {
        for (line, command) in [
            ("st", PromptCommand::Stores),
            ("REG", PromptCommand::Regions),
            ("add", PromptCommand::AddStore),
            ("EXIT", PromptCommand::Quit),
            ("PUT Fruit A", PromptCommand::Put { key: "Fruit".into(), value: "A".into() }),
        ] {
            assert_eq!(parse(line).unwrap(), Some(command), "{line}");
        }
        assert_eq!(parse("re 2").unwrap_err().to_string(), "\"re\" may be regions, restart, remove-store");
        assert!(names_beginning_with("put ").is_empty());
    }

    #[test]
    fn unknown_commands_suggest_the_nearest() {
        let said = |line| parse(line).unwrap_err().to_string();
        assert_eq!(said("sotres"), "there is no command \"sotres\"; did you mean \"stores\"?");
        assert_eq!(said("xyzzy"), "there is no command \"xyzzy\"; `help` lists them");
        assert!(said("--help").contains("there is no command"), "{}", said("--help"));
    }

    #[test]
    fn wrong_words_are_answered_with_the_usage() {
        for (line, problem) in [
            ("kill", "needs more arguments"),
            ("kill two", "\"two\" is not valid"),
            ("put a", "needs more arguments"),
            ("put a b c", "takes fewer arguments"),
            ("scan a b 3 4", "takes fewer arguments"),
            ("get \"a", "quotation mark"),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains(problem), "{line}: {error}");
        }
        assert!(parse("transfer 1").unwrap_err().to_string().ends_with("transfer REGION STORE"));
    }

    #[test]
    fn sides_are_parted_by_bars() {
        let said = |line: &str| {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            sides(&words).map(|sides| format!("{:?}", sides.0)).map_err(|error| error.to_string())
        };
        for line in ["1|2 3", "1 | 2,3", "1|2  3|"] {
            assert_eq!(said(line).unwrap(), "[{1}, {2, 3}]", "{line}");
        }
        assert_eq!(said("2").unwrap(), "[{2}]");
        for (wrong, part) in [("1|one", "\"one\" is no side"), ("1|1", "\"1\" is no side"), ("|", "\"|\" is no side")] {
            let error = said(wrong).unwrap_err();
            assert!(error.starts_with(part), "{wrong}: {error}");
        }
    }

    #[test]
    fn schedulers_are_asked_with_the_words_of_ctl() {
        let asked = |line: &str| {
            let Some(PromptCommand::Scheduler { words }) = parse(line).unwrap() else { panic!("{line}") };
            scheduler_command(&words)
        };
        for (line, request) in [
            ("scheduler", SchedulerCommand::Show),
            ("scheduler pause all", SchedulerCommand::Pause { name: "all".into(), duration: None }),
            (
                "scheduler pause fill 2m",
                SchedulerCommand::Pause { name: "fill".into(), duration: Some(Duration::from_secs(120)) },
            ),
            ("scheduler resume fill", SchedulerCommand::Resume { name: "fill".into() }),
            ("scheduler evict 2", SchedulerCommand::Evict { store: StoreName::Id(2) }),
            ("scheduler unevict 2", SchedulerCommand::Unevict { store: StoreName::Id(2) }),
        ] {
            assert_eq!(asked(line), Ok(request), "{line}");
        }
        for wrong in ["pause", "pause fill soon", "evict two", "resume fill 2m", "stop"] {
            let error = asked(&format!("scheduler {wrong}")).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{wrong:?} is not valid; usage: scheduler [pause")), "{error}");
        }
    }

    #[test]
    fn a_last_number_limits_a_scan() {
        let scan = |line: &str| {
            let Some(PromptCommand::Scan { words }) = parse(line).unwrap() else { panic!("{line} is a scan") };
            scan_request(&words)
        };
        let request = |start: &'static str, end: &'static str, limit| KeyRequest::Scan {
            range: KeyRange::new(start, end),
            limit,
            reverse: false,
            columns: Columns::Both,
        };
        assert_eq!(scan("scan"), request("", "", SCAN_LIMIT));
        assert_eq!(scan("scan 5"), request("", "", 5));
        assert_eq!(scan("scan a"), request("a", "", SCAN_LIMIT));
        assert_eq!(scan("scan 7 5"), request("7", "", 5));
        assert_eq!(scan("scan a b"), request("a", "b", SCAN_LIMIT));
        assert_eq!(scan("scan a b 5"), request("a", "b", 5));
        assert_eq!(scan("scan 99999999"), request("", "", MAX_SCAN_LIMIT));
        assert_eq!(scan(r#"scan "" b"#), request("", "b", SCAN_LIMIT));
    }

    #[test]
    fn help_names_every_command_and_its_words() {
        let help = help();
        for usage in [
            "stores",
            "kill STORE",
            "transfer REGION STORE",
            "put KEY VALUE",
            "scan [START [END]] [LIMIT]",
            "quit",
            "split KEY…",
            "merge REGION INTO",
            "move REGION FROM TO",
            "add-store",
            "remove-store STORE",
            "scheduler [ACTION…]",
            "partition STORE",
            "heal",
            "watch",
        ] {
            assert!(help.contains(usage), "{usage} is missing in\n{help}");
        }
    }
}
