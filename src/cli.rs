//! The command line.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::commands::{cert, coordinator, explain, manual, process_args, server};
use crate::{bench, ctl, hints, playground};

/// A distributed key-value store with transactions, for Rust programs and for the clients of etcd and TiKV.
#[derive(Debug, Parser)]
#[command(name = "raftyard", version, propagate_version = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a server: a store, and its part of the coordinator.
    Server(server::ServerArgs),
    /// Run a coordinator (PD in TiKV): it places regions, and tells clients where they are.
    Coordinator(coordinator::CoordinatorArgs),
    /// Run a whole cluster in this process, with a prompt for experiments.
    Playground(playground::PlaygroundArgs),
    /// Read and write keys, and manage a running cluster.
    Ctl(ctl::CtlArgs),
    /// Measure the throughput and latency of a running cluster, or of an etcd.
    Bench(bench::BenchArgs),
    /// Make certificates for TLS.
    Cert(cert::CertArgs),
    /// Print the cause and the remedy of an error code, such as RY-CTL-004.
    Explain(explain::ExplainArgs),
    /// Print shell completions.
    Completions(manual::CompletionsArgs),
    /// Print the manual page, or write a page for each command.
    Man(manual::ManArgs),
}

/// The command line, with the default settings in the help of their flags.
fn command_line() -> clap::Command {
    let ::server::config::Config { server, coordinator, log, .. } = ::server::config::Config::default();
    let of_server = [server.addr, server.status_addr, server.data_dir.display().to_string(), log.level.clone()];
    let of_coordinator =
        [coordinator.addr, coordinator.status_addr, coordinator.data_dir.display().to_string(), log.level];
    Cli::command()
        .mut_subcommand("server", |command| process_args::with_defaults(command, of_server))
        .mut_subcommand("coordinator", |command| process_args::with_defaults(command, of_coordinator))
}

/// Does what the command line asks for. Each error is one line on standard error. Scripts rely on that, so only a
/// terminal gets a second line.
pub fn run() -> ExitCode {
    let refuse = |error: clap::Error| -> ! {
        if error.use_stderr() && names_export(std::env::args_os()) {
            ctl::mark_failed_export();
        }
        error.exit()
    };
    let grouped = command_line().mut_subcommand("ctl", |command| ctl::args::with_groups(command, "raftyard ctl"));
    let matches = grouped.try_get_matches().unwrap_or_else(|error| refuse(error));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| refuse(error));
    warn_of_variables(&cli.command);
    if let Some(flags) = matches.subcommand_matches("ctl") {
        hints::remember(flags);
    }
    let is_export = matches!(&cli.command, Command::Ctl(args) if ctl::exports_to_standard_output(args));
    let done = match cli.command {
        Command::Server(args) => server::run(&args),
        Command::Coordinator(args) => coordinator::run(&args),
        Command::Playground(args) => playground::run(&args).map_err(Into::into),
        Command::Ctl(args) => {
            let source = matches.subcommand_matches("ctl").and_then(|ctl| ctl.value_source("timeout"));
            let has_timeout = source == Some(ValueSource::CommandLine);
            let args = ctl::CtlArgs { has_timeout, ..args };
            ctl::run(&args).map_err(|error| error.into_failure(&args))
        }
        Command::Bench(args) => bench::run(&args),
        Command::Cert(args) => cert::run(&args),
        Command::Explain(args) => explain::run(&args),
        Command::Completions(args) => manual::completions(&args, Cli::command()),
        Command::Man(args) => manual::man(&args, command_line()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if is_export {
                ctl::mark_failed_export();
            }
            let is_terminal = io::stderr().is_terminal();
            hints::tell(&format!("raftyard: {}", if is_terminal { failure.to_string() } else { failure.line() }));
            if is_terminal && matches.subcommand_name() != Some("explain") {
                let program = hints::program(&io::stderr());
                eprintln!("For the cause and the remedy: {program} explain {}", failure.codes().join(" "));
            }
            failure.exit_code()
        }
    }
}

fn warn_of_variables(command: &Command) {
    let has_settings = matches!(command, Command::Server(_) | Command::Coordinator(_));
    let names: Vec<String> = process_args::environment().map(|(name, _)| name).collect();
    for warning in ::server::config::variables::warnings(names.iter().map(String::as_str), has_settings) {
        eprintln!("raftyard: warning: {warning}");
    }
}

/// Whether a command line that cannot be parsed was meant as `ctl export`.
fn names_export(words: impl Iterator<Item = OsString>) -> bool {
    let cli = Cli::command();
    let is_command =
        |word: &OsString| cli.find_subcommand("ctl").is_some_and(|ctl| ctl.find_subcommand(word).is_some());
    words.skip_while(|word| word != "ctl").find(is_command).is_some_and(|command| command == "export")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::error::ErrorKind::{
        DisplayHelp, DisplayHelpOnMissingArgumentOrSubcommand, InvalidValue, MissingSubcommand, ValueValidation,
    };
    use overview::watches::HoldRow;

    use super::*;
    use crate::playground::words::split_words;

    #[test]
    fn the_command_line_is_sound() {
        command_line().debug_assert();
    }

    #[test]
    fn the_help_of_a_process_has_its_defaults() {
        for (name, default) in
            [("server", "[default: 127.0.0.1:20160]"), ("coordinator", "[default: data/coordinator]")]
        {
            let help = command_line().try_get_matches_from(["raftyard", name, "--help"]).expect_err("the help");
            assert!(help.to_string().contains(default), "{help}");
        }
    }

    /// The product's code below a path, without tests and comments. Continued lines of strings are joined.
    fn code(path: &Path) -> String {
        if path.file_stem().is_some_and(|name| name == "tests" || name == "testing") {
            return String::new();
        }
        if let Ok(entries) = path.read_dir() {
            return entries.flatten().map(|entry| code(&entry.path())).collect();
        }
        // These files put commands together, and have none of their own.
        let is_frame = ["src/hints.rs", "remedy/words.rs"].iter().any(|file| path.ends_with(file));
        if path.extension().is_none_or(|extension| extension != "rs") || is_frame {
            return String::new();
        }
        let text = std::fs::read_to_string(path).expect("a source is text");
        let lines = text.lines().map(str::trim).take_while(|line| *line != "mod tests {");
        Vec::from_iter(lines.filter(|line| !line.starts_with("//"))).join("\n").replace("\\\n", "") + "\n"
    }

    #[test]
    fn each_command_in_a_message_is_understood() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let code = ["src", "components"].map(|folder| code(&root.join(folder))).concat();
        // This variable has the program and the flags of the cluster.
        let code = code.replace("{ctl}", "`raftyard ctl ");
        let starts = ["`raftyard ", "\nraftyard "].into_iter();
        let hints = starts.flat_map(|start| code.split(start).skip(1));
        let hints = Vec::from_iter(hints.filter_map(|rest| rest.split(['`', '\n', '"', '\\', '|', '<']).next()));
        assert!(hints.len() > 80 && hints.contains(&"ctl restore FOLDER --replace{hex}"), "{hints:?}");
        let mut cli = Cli::command();
        let mut wrong = Vec::new();
        for hint in hints {
            // A word in braces or in capitals stands for a value.
            let is_value = |word: &str| word.starts_with('{') || word.chars().all(char::is_uppercase);
            let words = hint.split_whitespace();
            let filled =
                words.clone().filter_map(|word| if is_value(word) { Some("1") } else { word.split('{').next() });
            let Err(error) = cli.try_get_matches_from_mut(std::iter::once("raftyard").chain(filled)) else { continue };
            match error.kind() {
                // The name of a family of commands, which shows them.
                DisplayHelp | DisplayHelpOnMissingArgumentOrSubcommand | MissingSubcommand => {}
                InvalidValue | ValueValidation if error.to_string().contains("'1'") && words.clone().any(is_value) => {}
                _ => wrong.push(format!("raftyard {hint}: {error}")),
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    /// A program runs these as they are, so the help of a family of commands is not enough, as it is for a hint.
    #[test]
    fn each_command_of_a_remedy_is_complete() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let code = ["src", "components"].map(|folder| code(&root.join(folder))).concat();
        let calls =
            ["Remedy::run(", "Remedy::run_if(", "Remedy::run_irreversible("].map(|call| code.match_indices(call));
        let command = |(at, call): (usize, &str)| {
            // The argument is a string, or a variable `command` that was made of one.
            let is_variable = code[at + call.len()..].trim_start().starts_with("&command");
            let from = if is_variable { code[..at].rfind("let command =").expect("the variable is made") } else { at };
            code[from..].split('"').nth(1).expect("a command is a string")
        };
        let commands = Vec::from_iter(calls.into_iter().flatten().map(command));
        assert!(commands.len() > 10 && commands.contains(&"store remove {id} --lost"), "{commands:?}");
        let value = |word| match word {
            "{loss}" => "newest",
            _ if str::starts_with(word, '{') => "1",
            _ => word,
        };
        let written = commands.iter().map(|command| command.split(' ').map(value).map(str::to_owned).collect());
        for args in written.chain(removals_of_holds()) {
            let args: Vec<String> = args;
            assert!(!args.iter().any(|arg| arg.chars().all(char::is_uppercase)), "a placeholder in {args:?}");
            let words = ["raftyard", "ctl"].into_iter().chain(args.iter().map(String::as_str));
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("{args:?}: {error}");
            }
        }
    }

    /// The arguments of the remedies that have a user's text in them.
    fn removals_of_holds() -> Vec<Vec<String>> {
        let hold = |name: &str| HoldRow {
            name: name.to_owned(),
            timestamp: 1,
            age_seconds: 9000,
            left_seconds: 0,
            standby_fault: None,
        };
        let mut poll = overview::Poll { holds: ["a b", "--json"].map(hold).to_vec(), ..Default::default() };
        let now = overview::answers::StoreNow { collection: Some(Default::default()), ..Default::default() };
        poll.probes.answers.insert(1.into(), now);
        let remedies = overview::Overview::new(&poll, 0).problems.into_iter().flat_map(|problem| problem.remedies);
        let args = |remedy| if let types::Remedy::RunIrreversible { args, .. } = remedy { Some(args) } else { None };
        let removals = Vec::from_iter(remedies.filter_map(args));
        assert_eq!(removals.len(), 2, "{removals:?}");
        removals
    }

    #[test]
    fn playground_takes_its_flags_within_bounds() {
        let parse = |words: &[&str]| Cli::try_parse_from(["raftyard", "playground"].iter().chain(words));
        assert!(parse(&["--stores", "5", "--regions", "64", "--load", "7", "--value-size", "9", "--exit"]).is_ok());
        for words in [["--stores", "0"], ["--regions", "0"], ["--regions", "100000000"], ["--value-size", "999999999"]]
        {
            assert!(parse(&words).is_err(), "{words:?}");
        }
    }

    /// Every `raftyard ctl …` of a document, wherever it stands.
    fn ctl_lines(document: &str) -> Vec<&str> {
        let line = |(at, _)| document[at..].split(['`', '\n', '#', '<', '>', '|']).next().unwrap_or_default().trim();
        document.match_indices("raftyard ctl ").map(line).collect()
    }

    #[test]
    fn the_commands_in_remedies_exist() {
        for known in embed::error_codes::all() {
            for line in ctl_lines(known.remedy) {
                let line = line.replace("STORE", "1").replace("REGION", "1");
                let error = Cli::try_parse_from(line.split(' ')).err().map(|error| error.kind());
                assert!(matches!(error, None | Some(DisplayHelp | DisplayHelpOnMissingArgumentOrSubcommand)), "{line}");
            }
        }
    }

    #[test]
    fn what_documents_say_of_ctl_is_understood() {
        let documents = [
            include_str!("../docs/operations.md"),
            include_str!("../docs/ctl.md"),
            include_str!("../docs/alerts.md"),
            include_str!("../docs/failures.md"),
            include_str!("../docs/configuration.md"),
            include_str!("../docs/kubernetes.md"),
            include_str!("../docs/transactions.md"),
            include_str!("../docs/placement.md"),
            include_str!("../docs/upgrading.md"),
            include_str!("../docs/diagnosing.md"),
            include_str!("../docs/reference/coordinators.md"),
            include_str!("../docs/rights.md"),
            include_str!("../docs/sharing.md"),
            include_str!("../docs/tour.md"),
            include_str!("../README.md"),
        ];
        let lines: Vec<&str> = documents.iter().flat_map(|document| ctl_lines(document)).collect();
        assert!(lines.len() > 20, "operations.md shows commands: {lines:?}");
        for line in lines {
            let words = split_words(line).expect("quotes come in pairs");
            if let Err(error) = Cli::try_parse_from(&words) {
                panic!("{line}: {error}");
            }
        }
    }
}
