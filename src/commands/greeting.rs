//! The line that ends the start of a process: it says how to connect, and its end is a command for a shell.

use std::path::Path;

use server::config::{Config, SecurityConfig};
use server::{CoordinatorNode, StoreNode};
use types::ClusterKind;

use super::tls::Holder;

/// Prints a line on standard output, so that it also shows beside a log file.
pub fn print(line: &str) {
    let line = line.replacen(": raftyard ctl ", &format!(": {} ctl ", crate::hints::program(&std::io::stdout())), 1);
    // A process serves also when its output is closed.
    let _ = crate::stdout::write(format!("raftyard: {line}\n").as_bytes());
}

/// For a server that has found no cluster.
pub fn without_cluster(config: &Config) -> String {
    let seeds = config.server.endpoints().join(",");
    let api = proposed_kind(config);
    // The default of --join is a separate coordinator, which takes no `init`.
    if config.server.pd_endpoints == Config::default().server.pd_endpoints && config.server.advertised() != seeds {
        return format!(
            "this server waits for a coordinator at {seeds}. For a cluster of several servers, start it again with \
             --join and their addresses. For a cluster of one server, start it again with: --single --api {api}"
        );
    }
    let ctl = ctl(&seeds, &config.security);
    format!(
        "this server waits for its cluster. To create a new one, start all seeds and run once: {ctl} init --api {api}"
    )
}

/// For a store that serves.
pub fn of_store(node: &StoreNode, config: &Config) -> String {
    let security = &config.security;
    let scheme = if security.is_on() { "https" } else { "http" };
    let etcd = node.etcd_address().map(|address| format!(", etcd's clients at {scheme}://{address}"));
    let page = format!("its status page at {scheme}://{}/", node.status_address());
    let kind = node.handle().kind();
    let clients = match kind {
        ClusterKind::Raw => "raw keys",
        ClusterKind::Open => "clients",
        ClusterKind::Layer(_) => "transactions",
    };
    // Not this store's own address: a separate coordinator is not reached there, and a new store learns of a hosted one
    // late.
    let seeds = if config.server.single { node.address().to_owned() } else { config.server.endpoints().join(",") };
    let ctl = ctl(&seeds, security);
    let next = if kind == ClusterKind::Open { without_kind(config, &ctl) } else { format!("Connect: {ctl} store") };
    let store = node.store_id();
    format!("store {store} serves {clients} at {}{}, and {page}. {next}", node.address(), etcd.unwrap_or_default())
}

/// The next step in a cluster that has no kind.
fn without_kind(config: &Config, ctl: &str) -> String {
    let api = proposed_kind(config);
    let advice = if api == ClusterKind::Raw {
        "This server's settings are for raw keys"
    } else {
        "For transactions (recommended)"
    };
    format!("The cluster has no kind yet, and a raw write makes it raw. {advice}: {ctl} init --api {api}")
}

/// The kind for `ctl init`: transactions, unless the settings ask for another one.
fn proposed_kind(config: &Config) -> ClusterKind {
    match config.kind_as_founder() {
        ClusterKind::Open => ClusterKind::TXN,
        kind => kind,
    }
}

/// For a coordinator in a process of its own.
pub fn of_coordinator(node: &CoordinatorNode, config: &Config) -> String {
    let security = &config.security;
    let address = node.address();
    format!("the coordinator waits for stores and clients at {address}. Connect: {} health", ctl(address, security))
}

/// `raftyard ctl` with its addresses and certificates. The paths are absolute, for a shell in another directory.
fn ctl(addresses: &str, security: &SecurityConfig) -> String {
    let command = format!("raftyard ctl --pd {}", quoted(addresses));
    if !security.is_on() {
        return command;
    }
    let paths = [&security.ca_path, &security.cert_path, &security.key_path].map(|path| absolute(path));
    let word = |path: &Path| quoted(&path.to_string_lossy());
    if let Some(directory) = paths[0].parent().filter(|directory| Holder::Server.paths(directory) == paths) {
        return format!("{command} --certs-dir {}", word(directory));
    }
    let [ca, cert, key] = paths.map(|path| word(&path));
    format!("{command} --ca-path {ca} --cert-path {cert} --key-path {key}")
}

fn absolute(path: &Path) -> std::path::PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The text as one word of a shell.
pub fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-:,+@".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_shell_reads_the_paths_and_addresses_as_they_are() {
        let words = |directory: &str, cert: &str| {
            let [ca_path, _, key_path] = Holder::Server.paths(Path::new(directory));
            let cert_path = Path::new(directory).join(cert);
            let command = ctl("[::1]:1,b:2", &SecurityConfig { ca_path, cert_path, key_path, ..Default::default() });
            let shell = std::process::Command::new("sh").arg("-c").arg(format!("printf '%s|' {command}")).output();
            String::from_utf8(shell.unwrap().stdout).unwrap()
        };
        assert_eq!(words("/it's $HOME *", "server.pem"), "raftyard|ctl|--pd|[::1]:1,b:2|--certs-dir|/it's $HOME *|");
        let files = "--ca-path|/a b/ca.pem|--cert-path|/a b/own.pem|--key-path|/a b/server-key.pem|";
        assert_eq!(words("/a b", "own.pem"), format!("raftyard|ctl|--pd|[::1]:1,b:2|{files}"));
    }

    #[test]
    fn the_proposed_kind_fits_the_settings() {
        let mut config = Config::default();
        assert!(without_cluster(&config).ends_with(": --single --api txn"));
        config.server.pd_endpoints = vec![config.server.addr.clone()];
        assert!(without_cluster(&config).ends_with(": raftyard ctl --pd 127.0.0.1:20160 init --api txn"));
        assert!(without_kind(&config, "ctl").ends_with("(recommended): ctl init --api txn"));
        config.storage.enable_ttl = true;
        assert!(without_kind(&config, "ctl").ends_with("raw keys: ctl init --api raw"));
        assert!(without_cluster(&config).ends_with("init --api raw"));
        config.storage.enable_ttl = false;
        config.coordinator.split_keys = vec!["m".to_owned()];
        assert!(without_cluster(&config).ends_with("init --api raw"));
    }
}
