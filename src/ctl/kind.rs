//! The question before a command that would give an open cluster its kind for life (T21).

use std::io::{self, IsTerminal};

use client::admin::{AdminClient, STATUS_TIMEOUT};
use types::ClusterKind;

use super::args::{CtlArgs, CtlCommand, NewOperator, OperatorCommand, RuleCommand};
use super::backup::{BackupCommand, BulkCommand};
use super::confirm::{confirm, is_asked};
use super::data::{self, EscapedCommand, KeyCommand, KvCommand};
use super::error::CtlError;

const CHOICE: &str = "\
This cluster has no kind yet. It keeps its kind for life:
  txn  transactions, etcd's clients, and restores to any second (recommended)
  raw  single keys for TiKV's raw clients, and keys with a TTL
Kind? [TXN/raw] ";

/// The line for scripts, and for people who have not chosen.
pub const STILL_OPEN: &str = "the cluster has no kind yet, and the first raw write makes it raw for life. For transactions \
                              (recommended), run `raftyard ctl init --api txn`";

/// What a person is asked in an open cluster.
enum Question {
    /// The command works in both kinds.
    Which,
    /// The command brings its own kind, as this sentence says.
    Whether(&'static str),
}

/// `None` for a command that decides nothing, or that names the kind.
fn question(command: &CtlCommand) -> Option<Question> {
    match command {
        CtlCommand::Kv(KvCommand::Keys(KeyCommand::Txn(_))) => {
            Some(Question::Whether("A transaction makes this cluster transactional for life."))
        }
        CtlCommand::Bulk(BulkCommand::Restore(_) | BulkCommand::Backup(BackupCommand::Restore(_))) => {
            Some(Question::Whether("This cluster has no kind yet. It takes the kind of the backup, for life."))
        }
        CtlCommand::Bulk(BulkCommand::Import(import)) if import.api.is_none() => Some(Question::Which),
        CtlCommand::Operator { command: Some(OperatorCommand::Add(NewOperator::Split { keys, .. })) }
            if !keys.is_empty() =>
        {
            Some(Question::Which)
        }
        CtlCommand::Kv(KvCommand::Keys(KeyCommand::Put { .. }))
        | CtlCommand::Escaped(EscapedCommand::Put { .. })
        | CtlCommand::Split { .. }
        | CtlCommand::Rule { command: Some(RuleCommand::Set { .. }) } => Some(Question::Which),
        _ => None,
    }
}

/// Lets a person choose the kind of an open cluster, before a command would decide it. A script is not asked.
pub async fn ask_first(args: &CtlArgs, cluster: &AdminClient) -> Result<(), CtlError> {
    let can_answer = is_asked(args.yes);
    let Some(question) = question(&args.command).filter(|_| can_answer || shows_kv_on_terminal(args)) else {
        return Ok(());
    };
    let kind = match cluster.with_timeout(STATUS_TIMEOUT).kind().await {
        Ok(kind) => kind,
        Err(_) => {
            // The coordinator may be starting. This waits as the command would, and has its errors.
            data::connect(args, args.timeout()).await?;
            cluster.kind().await.unwrap_or_default()
        }
    };
    match question {
        _ if kind != ClusterKind::Open => Ok(()),
        _ if !can_answer => Err(CtlError::Usage(format!("{STILL_OPEN}. For a raw cluster, give --yes"))),
        Question::Whether(consequence) => confirm(args.yes, consequence),
        Question::Which => decide(args, ask()?).await,
    }
}

/// In `kv put photo < photo.jpg` a person sees the output, but cannot answer: standard input is the value. The commands
/// with escapes go on then, because scripts rely on that.
fn shows_kv_on_terminal(args: &CtlArgs) -> bool {
    matches!(args.command, CtlCommand::Kv(_)) && !args.yes && io::stdout().is_terminal() && io::stderr().is_terminal()
}

/// Asks for the kind. Call it only if a person [is asked](is_asked).
pub fn ask() -> Result<ClusterKind, CtlError> {
    eprint!("{CHOICE}");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    chosen(&answer).ok_or(CtlError::NoKindChosen)
}

fn chosen(answer: &str) -> Option<ClusterKind> {
    // The end of the input is no answer, but Enter alone is one.
    match &*answer.strip_suffix('\n')?.trim().to_ascii_lowercase() {
        "" | "t" | "txn" => Some(ClusterKind::TXN),
        "r" | "raw" => Some(ClusterKind::Raw),
        _ => None,
    }
}

/// Gives an open cluster a kind. Fails if the cluster has another one.
pub async fn decide(args: &CtlArgs, wanted: ClusterKind) -> Result<(), CtlError> {
    let kind = data::connect(args, args.timeout()).await?.decide_kind(wanted).await?;
    if kind == wanted { Ok(()) } else { Err(CtlError::OtherKind { kind, wanted }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_answer_chooses_a_kind() {
        assert_eq!(
            ["\n", " TXN\r\n", "raw\n"].map(chosen),
            [ClusterKind::TXN, ClusterKind::TXN, ClusterKind::Raw].map(Some)
        );
        assert_eq!(["", "n\n", "y\n", "raftyard ctl get fruit\n"].map(chosen), [None; 4]);
    }
}
