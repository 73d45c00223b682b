//! Flags that stores and coordinators share.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Command};
use server::config::{Config, Loaded, LogConfig, Machine, SAMPLE};
use server::data_dir::role::NodeRole;
use server::process::check;

use super::tls::TlsArgs;
use super::{Failure, logging};

/// Flags that every process has. They override the environment, which overrides the file.
#[derive(Clone, Debug, Default, Args)]
pub struct ProcessArgs {
    /// The configuration file.
    #[arg(short = 'C', long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Where to listen for clients and stores.
    #[arg(long, value_name = "HOST:PORT")]
    addr: Option<String>,
    /// Where others reach this process, when that is not --addr.
    #[arg(long, value_name = "HOST:PORT")]
    advertise_addr: Option<String>,
    /// Where to listen for status requests over HTTP.
    #[arg(long, value_name = "HOST:PORT")]
    status_addr: Option<String>,
    /// Where others reach the status, when that is not --status-addr.
    #[arg(long, value_name = "HOST:PORT")]
    advertise_status_addr: Option<String>,
    /// The data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The lowest level that is logged: debug, info, warn or error.
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// The file to append the log to, instead of standard error.
    #[arg(long, value_name = "FILE")]
    log_file: Option<String>,
    /// Check the configuration, the ports, the files and the data directory, and end. Changes nothing.
    #[arg(long)]
    config_check: bool,
    /// Print the settings that a start would have, from the file, the environment and the flags, and end.
    #[arg(long, conflicts_with_all = ["config_check", "print_sample_config"])]
    print_config: bool,
    /// Print every setting with its default and end.
    #[arg(long)]
    print_sample_config: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// Where a kind of process keeps its addresses and its data directory in the configuration.
pub struct AddressFields<'a> {
    /// Where to listen.
    pub addr: &'a mut String,
    /// Where others reach it.
    pub advertise_addr: &'a mut String,
    /// Where to listen for status requests.
    pub status_addr: &'a mut String,
    /// Where others reach its status.
    pub advertise_status_addr: &'a mut String,
    /// The data directory.
    pub data_dir: &'a mut PathBuf,
}

impl ProcessArgs {
    /// The configuration to run with; `None` when the flags ask only for something to be printed, which is done then.
    /// `apply` writes the process's own flags over the file's and the environment's settings.
    ///
    /// # Errors
    /// When the configuration cannot be used. The log file has the reason, too, if the process was to start.
    pub fn resolve(
        &self,
        role: NodeRole,
        environment: impl IntoIterator<Item = (String, String)>,
        apply: impl FnOnce(&mut Config),
    ) -> Result<Option<Loaded>, Failure> {
        if self.print_sample_config {
            io::stdout().write_all(SAMPLE.as_bytes())?;
            return Ok(None);
        }
        let record = |log: &LogConfig, failure: &Failure| {
            if !self.config_check && !self.print_config {
                logging::record(log, failure);
            }
        };
        let environment = Vec::from_iter(environment);
        let loaded = Config::load(self.config.as_deref(), environment.clone()).map_err(Failure::from);
        let mut loaded = loaded.inspect_err(|failure| {
            // Of the log, only the flag is known then.
            let file = self.log_file.clone().unwrap_or_default();
            record(&LogConfig { file, ..LogConfig::default() }, failure);
        })?;
        set(&mut loaded.config.log.level, &self.log_level);
        set(&mut loaded.config.log.file, &self.log_file);
        self.tls.apply(&environment, &mut loaded.config.security);
        apply(&mut loaded.config);
        if role == NodeRole::Store {
            loaded.fit(Machine::of_process());
        }
        loaded.validate().map_err(Failure::from).inspect_err(|failure| record(&loaded.config.log, failure))?;
        if self.print_config {
            warn(&loaded);
            crate::stdout::write(loaded.config.to_toml()?.as_bytes())?;
            return Ok(None);
        }
        if self.config_check {
            return check(&loaded, role).map(|()| None);
        }
        Ok(Some(loaded))
    }

    /// Writes the addresses and the data directory to where this kind of process keeps them.
    pub fn place(&self, place: AddressFields<'_>) {
        set(place.addr, &self.addr);
        set(place.advertise_addr, &self.advertise_addr);
        set(place.status_addr, &self.status_addr);
        set(place.advertise_status_addr, &self.advertise_status_addr);
        set(place.data_dir, &self.data_dir);
    }
}

/// Writes the defaults of `--addr`, `--status-addr`, `--data-dir` and `--log-level` into their help. A default of
/// clap's own would override the file.
pub fn with_defaults(command: Command, defaults: [String; 4]) -> Command {
    ["addr", "status_addr", "data_dir", "log_level"].into_iter().zip(defaults).fold(
        command,
        |command, (id, default)| {
            command.mut_arg(id, |flag| {
                let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
                flag.help(format!("{help} [default: {default}]"))
            })
        },
    )
}

/// Prints the warnings that a start would log.
fn warn(loaded: &Loaded) {
    for warning in loaded.warnings() {
        eprintln!("raftyard: warning: {warning}");
    }
    if let Some(lowered) = loaded.config.raftstore.store_config(0).fit_to_transport() {
        eprintln!("raftyard: warning: {lowered}");
    }
}

/// Finds what a start would fail at, and changes nothing.
fn check(loaded: &Loaded, role: NodeRole) -> Result<(), Failure> {
    warn(loaded);
    let log = logging::check(&loaded.config.log).err();
    let problems = log.into_iter().chain(check::start(&loaded.config, role).into_iter().map(Failure::from));
    match problems.reduce(Failure::and) {
        Some(failure) => Err(failure),
        None => Ok(writeln!(io::stdout(), "config check successful")?),
    }
}

/// Overrides a setting by a flag that was given.
pub fn set<T: Clone>(setting: &mut T, flag: &Option<T>) {
    if let Some(value) = flag {
        setting.clone_from(value);
    }
}

/// The process's environment. A value that is not text is taken as near to it as can be, and fails its check then.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
}
