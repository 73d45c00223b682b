//! The flags and variables that name certificates. `server`, `coordinator` and `ctl` share them, and `raftyard cert`
//! makes the files.

use std::path::{Path, PathBuf};

use clap::Args;
use server::config::SecurityConfig;
use server::config::variables::{CA_PATH, CERT_PATH, CERTS_DIR, KEY_PATH};

/// The file with the certificate of the authority.
pub const CA_FILE: &str = "ca.pem";

const HEADING: &str = "TLS";

/// The owner of a certificate. A directory has at most one certificate for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Server,
    Client,
}

impl Holder {
    /// The names of the files with the certificate and with its key.
    pub const fn files(self) -> [&'static str; 2] {
        match self {
            Self::Server => ["server.pem", "server-key.pem"],
            Self::Client => ["client.pem", "client-key.pem"],
        }
    }

    /// The paths of the authority, the certificate and the key in a directory.
    pub fn paths(self, directory: &Path) -> [PathBuf; 3] {
        let [cert, key] = self.files();
        [CA_FILE, cert, key].map(|file| directory.join(file))
    }

    /// The directory of a server has no certificate for clients, and a server's certificate serves a client too.
    fn or_stand_in(self, directory: &Path) -> Self {
        let has = |holder: Self| directory.join(holder.files()[0]).exists();
        if !has(self) && has(Self::Server) { Self::Server } else { self }
    }
}

// Clap does not read the variables, because a server must tell them from flags: see `apply`.
#[derive(Clone, Debug, Default, Args)]
pub struct TlsArgs {
    /// A directory of `raftyard cert`, in the place of the next three flags [env: RAFTYARD_CERTS_DIR]
    #[arg(long, global = true, help_heading = HEADING, value_name = "DIR")]
    certs_dir: Option<PathBuf>,
    /// The trusted certificate authorities: a PEM file [env: RAFTYARD_CA_PATH]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    ca_path: Option<PathBuf>,
    /// The certificate to show: a PEM file [env: RAFTYARD_CERT_PATH]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    cert_path: Option<PathBuf>,
    /// Its private key: a PEM file [env: RAFTYARD_KEY_PATH]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    key_path: Option<PathBuf>,
}

impl TlsArgs {
    /// The directory, the authority, the certificate and the key.
    pub fn of_paths([certs_dir, ca_path, cert_path, key_path]: [Option<PathBuf>; 4]) -> Self {
        Self { certs_dir, ca_path, cert_path, key_path }
    }

    /// The values of the variables. An empty variable counts as not set.
    pub fn of_variables(environment: &[(String, String)]) -> Self {
        let value = |wanted: &str| {
            let found = environment.iter().find(|(name, value)| name == wanted && !value.is_empty());
            found.map(|(_, value)| PathBuf::from(value))
        };
        Self {
            certs_dir: value(CERTS_DIR),
            ca_path: value(CA_PATH),
            cert_path: value(CERT_PATH),
            key_path: value(KEY_PATH),
        }
    }

    /// The paths of the authority, the certificate and the key. A flag overrides a variable, and a file overrides a
    /// directory.
    pub fn paths(&self, variables: &Self, holder: Holder) -> [Option<PathBuf>; 3] {
        let sources = [self, variables].map(|source| source.own_paths(holder));
        std::array::from_fn(|place| sources.iter().find_map(|paths| paths[place].clone()))
    }

    fn own_paths(&self, holder: Holder) -> [Option<PathBuf>; 3] {
        let inside = self.certs_dir.as_deref().map(|directory| holder.or_stand_in(directory).paths(directory));
        let files = [&self.ca_path, &self.cert_path, &self.key_path];
        std::array::from_fn(|place| files[place].clone().or_else(|| Some(inside.as_ref()?[place].clone())))
    }

    /// Writes the paths over the settings of a process. The variables count only if the settings name no file: a shell
    /// may hold a client's certificate in them, for `ctl`.
    pub fn apply(&self, environment: &[(String, String)], security: &mut SecurityConfig) {
        let settings = [&mut security.ca_path, &mut security.cert_path, &mut security.key_path];
        let has_settings = settings.iter().any(|path| !path.as_os_str().is_empty());
        let variables = if has_settings { Self::default() } else { Self::of_variables(environment) };
        for (setting, path) in settings.into_iter().zip(self.paths(&variables, Holder::Server)) {
            if let Some(path) = path {
                *setting = path;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Vec<(String, String)> {
        variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn applied(flags: &TlsArgs, variables: &[(&str, &str)], mut security: SecurityConfig) -> String {
        flags.apply(&environment(variables), &mut security);
        [security.ca_path, security.cert_path, security.key_path].map(|path| path.display().to_string()).join(" ")
    }

    #[test]
    fn flags_override_variables_and_files_override_directories() {
        let variables = [(CERTS_DIR, "v"), (CA_PATH, "v.pem"), (KEY_PATH, "")];
        let with = |flags: TlsArgs| applied(&flags, &variables, SecurityConfig::default());
        assert_eq!(with(TlsArgs::default()), "v.pem v/server.pem v/server-key.pem");
        let key = TlsArgs { key_path: Some("f.pem".into()), ..TlsArgs::default() };
        assert_eq!(with(key.clone()), "v.pem v/server.pem f.pem");
        assert_eq!(with(TlsArgs { certs_dir: Some("f".into()), ..key }), "f/ca.pem f/server.pem f.pem");
    }

    #[test]
    fn the_variables_of_a_client_do_not_replace_the_settings_of_a_server() {
        let settings =
            SecurityConfig { ca_path: "a".into(), cert_path: "b".into(), key_path: "c".into(), ..Default::default() };
        let variables = [(CERT_PATH, "client.pem")];
        assert_eq!(applied(&TlsArgs::default(), &variables, settings.clone()), "a b c");
        let flags = TlsArgs { cert_path: Some("new.pem".into()), ..TlsArgs::default() };
        assert_eq!(applied(&flags, &variables, settings), "a new.pem c");
    }

    #[test]
    fn a_client_takes_the_certificate_of_a_server_if_there_is_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let flags = TlsArgs { certs_dir: Some(directory.path().to_owned()), ..TlsArgs::default() };
        for file in ["server.pem", "client.pem"] {
            std::fs::write(directory.path().join(file), "").unwrap();
            assert_eq!(flags.paths(&TlsArgs::default(), Holder::Client)[1], Some(directory.path().join(file)));
        }
    }
}
