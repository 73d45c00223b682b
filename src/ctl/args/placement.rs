//! The arguments of `scheduler`, `rule` and `config`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;

use crate::ctl::store_name::StoreName;

/// The schedulers, and the word for all of them.
const SCHEDULERS: [&str; 6] = ["load", "fill", "leaders", "slow", "evict", "all"];

/// What may be done with schedulers; without any of these, they are shown.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum SchedulerCommand {
    /// Show what each scheduler does, or why it does nothing, and the scores of the stores.
    Show,
    /// Pause a scheduler. Running operators and repairs continue.
    Pause {
        /// The scheduler.
        #[arg(value_parser = SCHEDULERS)]
        name: String,
        /// For how long, such as 90s, 30m or 1h30m; until `resume` when none is given.
        #[arg(value_parser = pause)]
        duration: Option<Duration>,
    },
    /// End the pause of a scheduler.
    Resume {
        /// The scheduler.
        #[arg(value_parser = SCHEDULERS)]
        name: String,
    },
    /// Take all leaders from a store, and wait until it leads no region. The wait fails after --timeout without
    /// progress.
    Evict {
        /// The store's id or address.
        store: StoreName,
    },
    /// Let an evicted store lead again.
    Unevict {
        /// The store's id or address.
        store: StoreName,
    },
}

fn pause(text: &str) -> Result<Duration, &'static str> {
    let duration = types::units::duration(text).filter(|duration| duration.as_secs() > 0);
    duration.ok_or("give at least one second, with a unit, such as 90s, 30m or 1h30m")
}

/// What may be done with rules; without any of these, they are shown.
#[derive(Clone, Debug, Subcommand)]
pub enum RuleCommand {
    /// Show all rules, in the form that `set` reads.
    Show,
    /// Add the rules of a file, or replace those with the same ids. Other rules stay.
    #[command(after_help = RULE_FILE)]
    Set {
        /// A JSON file with one rule or a list of rules; - for standard input.
        file: PathBuf,
    },
    /// Remove a rule. Its keys follow the replication settings again.
    Remove {
        /// The rule's id.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        id: String,
    },
}

const RULE_FILE: &str = r#"A rule:
  {"id": "logs", "from": "log/", "to": "log0", "replicas": 3,
   "label_constraints": [{"key": "disk", "op": "in", "values": ["hdd"]}],
   "leader_constraints": [{"key": "zone", "op": "notIn", "values": ["far"]}]}

Only id and replicas are required. The key `to` is the end of the range, exclusive. JSON needs each backslash of a key twice; start_key and end_key give the keys in hex instead. An op is in, notIn, exists or notExists."#;

/// What may be done with settings.
#[derive(Clone, Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show all settings, or one.
    #[command(alias = "get")]
    Show {
        /// The setting's name, such as schedule.store-limit.
        name: Option<String>,
    },
    /// Change a setting, for the whole cluster. It takes effect without a restart.
    Set {
        /// The setting's name, such as schedule.store-limit.
        name: String,
        /// The new value.
        value: String,
    },
}
