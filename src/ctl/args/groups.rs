//! The groups of the commands in the help.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Keys", &["kv", "import", "export"]),
    ("Diagnosis", &["status", "health", "top", "slow", "du", "locks", "log-level", "consistency-check"]),
    ("Cluster", &["init", "store", "coordinator", "config", "upgrade", "compact"]),
    ("Regions", &["region", "split", "transfer", "operator", "scheduler", "rule", "snapshots"]),
    ("Rights", &["user", "role", "auth", "quota"]),
    ("Backup and recovery", &["backup", "hold", "recover", "standby", "etcd"]),
];

/// Lets the help list the commands in groups, and leave out those that repeat another command. Clap has no groups of
/// commands, so its own list is hidden: do not make completions or manual pages from the result.
pub fn with_groups(ctl: Command, name: &str) -> Command {
    let row = |name: &&str| Some(format!("\n  {name:<19}{}", ctl.find_subcommand(*name)?.get_about()?));
    let groups =
        GROUPS.map(|(heading, names)| format!("{heading}:{}", names.iter().filter_map(row).collect::<String>()));
    ctl.mut_subcommands(|command| command.hide(true))
        .override_usage(format!("{name} [OPTIONS] <COMMAND>"))
        .before_help(groups.join("\n\n"))
        .help_template("{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}")
}

#[cfg(test)]
mod tests {
    use clap::Args;

    use super::*;
    use crate::ctl::CtlArgs;

    #[test]
    fn each_command_is_in_one_group_or_is_a_hidden_double() {
        let doubles = ["put", "get", "delete", "scan", "delete-range", "ttl", "watch", "restore"];
        let ctl = CtlArgs::augment_args(Command::new("ctl"));
        let help = with_groups(ctl.clone(), "ctl").render_help().to_string();
        for name in ctl.get_subcommands().map(Command::get_name) {
            let rows = help.matches(&format!("\n  {name} ")).count();
            assert_eq!(rows, usize::from(!doubles.contains(&name)), "give {name} one group:\n{help}");
        }
        for name in GROUPS.iter().flat_map(|(_, names)| *names) {
            assert!(ctl.find_subcommand(name).is_some(), "{name} is no command");
        }
        assert!(help.contains("--pd") && help.contains("Exit status"), "{help}");
    }
}
