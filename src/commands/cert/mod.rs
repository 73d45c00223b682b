//! `raftyard cert`: a certificate authority, and certificates for servers and clients.
//!
//! Each command makes one new directory, which `--certs-dir` takes. So it overwrites nothing, and a crash leaves all
//! files or none.

mod authority;
mod directory;
mod error;
mod names;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use runtime::clock::{SystemWallClock, WallClock};
use server::config::variables::CERTS_DIR;

use self::authority::{Authority, DAY_SECONDS, LIFE_DAYS};
use self::directory::File;
use self::error::CertError;
use super::Failure;
use super::greeting::quoted;
use super::tls::Holder;
use crate::stdout;

/// The common name of all servers, for `security.cert-allowed-cn`.
const SERVER_NAME: &str = "raftyard";

/// The common name of the first client.
const FIRST_CLIENT: &str = "admin";

/// Each server's certificate has these too, for clients on its machine and behind a forwarded port.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

const DEFAULT_DIRECTORY: &str = "certs";

/// The flags of `raftyard cert`.
#[derive(Clone, Debug, Args)]
pub struct CertArgs {
    /// The directory of the authority.
    #[arg(long, global = true, value_name = "DIR", env = CERTS_DIR, default_value = DEFAULT_DIRECTORY,
        value_parser = OsStringValueParser::new().map(directory_or_default))]
    certs_dir: PathBuf,
    /// The days for which the certificates of servers and clients are valid. The authority is valid for ten years.
    #[arg(long, global = true, value_name = "N", default_value_t = 730,
        value_parser = clap::value_parser!(u64).range(1..=LIFE_DAYS))]
    days: u64,
    #[command(subcommand)]
    command: CertCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum CertCommand {
    /// Make DIR, with a new authority, one certificate for the servers, and one for clients.
    Create {
        /// The names or IP addresses of the servers. localhost, 127.0.0.1 and ::1 are always included.
        #[arg(value_name = "HOST", value_delimiter = ',', value_parser = names::host)]
        hosts: Vec<String>,
    },
    /// Make DIR/NAME, with a certificate for further servers, or a renewed one.
    Server {
        /// The name of the new directory.
        #[arg(value_parser = names::name)]
        name: String,
        /// The names or IP addresses of the servers.
        #[arg(value_name = "HOST", required = true, value_delimiter = ',', value_parser = names::host)]
        hosts: Vec<String>,
    },
    /// Make DIR/NAME, with a certificate for a client.
    Client {
        /// The name of the client, which is its user, and of the new directory.
        #[arg(value_parser = names::name)]
        name: String,
        /// Make DIR/OUT instead. A renewed certificate needs this: it must keep its name to keep its rights.
        #[arg(long, value_name = "OUT", value_parser = names::name)]
        out: Option<String>,
        /// The client may read and watch, and may change nothing.
        #[arg(long)]
        read_only: bool,
    },
}

/// An empty variable counts as not set, as it does for `server` and `ctl`.
fn directory_or_default(text: OsString) -> PathBuf {
    if text.is_empty() { PathBuf::from(DEFAULT_DIRECTORY) } else { PathBuf::from(text) }
}

/// Makes the directory, and says how to use it.
///
/// # Errors
/// When the directory exists, or the authority cannot be used.
pub fn run(args: &CertArgs) -> Result<(), Failure> {
    let report = make(args, SystemWallClock.unix_ms() / 1000)?;
    Ok(stdout::write(report.as_bytes())?)
}

/// `now` is in seconds since the Unix epoch. Gives the text for the user.
fn make(args: &CertArgs, now: u64) -> Result<String, CertError> {
    let home = &args.certs_dir;
    let (authority, path) = match &args.command {
        CertCommand::Create { .. } => (Authority::new(now)?, home.clone()),
        CertCommand::Server { name, .. }
        | CertCommand::Client { name, out: None, .. }
        | CertCommand::Client { out: Some(name), .. } => (Authority::read(home, now)?, home.join(name)),
    };
    let valid = now..authority.end.min(now + args.days * DAY_SECONDS);
    let for_servers = |hosts: &[String]| {
        let mut all = hosts.to_vec();
        all.extend(LOCAL_HOSTS.map(str::to_owned).into_iter().filter(|host| !hosts.contains(host)));
        authority.issue(Holder::Server, SERVER_NAME, &all, valid.clone())
    };
    let for_client = |name: &str| authority.issue(Holder::Client, name, &[], valid.clone());
    let mut files = vec![authority.certificate_file()];
    let commands = match &args.command {
        CertCommand::Create { hosts } => {
            files.push(authority.key_file());
            files.extend(for_servers(hosts)?);
            files.extend(for_client(FIRST_CLIENT)?);
            "`raftyard server` and `raftyard ctl`"
        }
        CertCommand::Server { hosts, .. } => {
            files.extend(for_servers(hosts)?);
            "`raftyard server`"
        }
        CertCommand::Client { name, read_only, .. } => {
            let mark = if *read_only { rights::READ_ONLY_PREFIX } else { "" };
            files.extend(for_client(&format!("{mark}{name}"))?);
            "`raftyard ctl`"
        }
    };
    directory::create(&path, &files)?;
    Ok(report(&path, &files, valid.end, commands))
}

fn report(path: &Path, files: &[File], end: u64, commands: &str) -> String {
    let lines: Vec<String> =
        files.iter().map(|file| format!("{}  {}", path.join(file.name).display(), file.purpose)).collect();
    let last_day = observe::day(std::time::Duration::from_secs(end));
    let directory = quoted(&path.to_string_lossy());
    format!("{}\n\nvalid until {last_day}. Give {commands} the flag --certs-dir {directory}\n", lines.join("\n"))
}

#[cfg(test)]
mod tests;
