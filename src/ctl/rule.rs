//! `raftyard ctl rule`.

use std::path::Path;

use bytes::Bytes;
use client::admin::{AdminClient, read};
use client::http::Method;
use overview::answers::HexBytes;
use overview::balance::Rule;
use serde_json::json;

use super::args::{CtlArgs, RuleCommand};
use super::confirm::confirm;
use super::error::{CtlError, Whom};
use super::keys::Notation;
use super::output::Output;
use super::rule_file;
use crate::hints::hint;
use crate::stdout;

/// Shows, sets or removes rules.
pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    command: Option<&RuleCommand>,
) -> Result<(), CtlError> {
    match command {
        None | Some(RuleCommand::Show) => {
            let keys = if output.json { Notation::Hex } else { output.keys };
            stdout::write(rule_file::write(&rules(cluster, output).await?, keys).as_bytes())?;
        }
        Some(RuleCommand::Set { file }) => set(cluster, output, file, args.yes).await?,
        Some(RuleCommand::Remove { id }) => {
            confirm_change(cluster, output, args.yes, |rules| rules.retain(|rule| rule.id != *id)).await?;
            let answer = cluster.remove_rule(id).await?;
            output.show(&answer, || format!("rule {id} is removed"))?;
        }
    }
    Ok(())
}

/// All rules, with plain keys.
async fn rules(cluster: &AdminClient, output: Output) -> Result<Vec<Rule>, CtlError> {
    let mut rules = cluster.rules().await?;
    rules.iter_mut().for_each(|rule| output.borders.make_plain([&mut rule.start_key, &mut rule.end_key]));
    Ok(rules)
}

async fn set(cluster: &AdminClient, output: Output, file: &Path, yes: bool) -> Result<(), CtlError> {
    let new = rule_file::load(file, output.keys)?;
    let replace = |rules: &mut Vec<Rule>| {
        rules.retain(|old| new.iter().all(|new| new.id != old.id));
        rules.extend_from_slice(&new);
    };
    confirm_change(cluster, output, yes, replace).await?;
    if new.is_empty() {
        let text = "the list is empty, so nothing was changed; `raftyard ctl rule remove ID` removes a rule";
        return output.show(&json!({ "message": text }), || hint(text));
    }
    let border = |key: &HexBytes| HexBytes(output.borders.stored(key.0.clone()));
    let stored =
        |rule: &Rule| Rule { start_key: border(&rule.start_key), end_key: border(&rule.end_key), ..rule.clone() };
    let answer = cluster.set_rules(&new.iter().map(stored).collect::<Vec<_>>()).await?;
    let line = |rule: &Rule| format!("rule {} is set for the keys from {}", rule.id, output.keys.range(&rule.range()));
    output.show(&answer, || new.iter().map(line).collect::<Vec<_>>().join("\n"))
}

/// Asks before a change of the rules that deletes replicas.
async fn confirm_change(
    cluster: &AdminClient,
    output: Output,
    yes: bool,
    change: impl FnOnce(&mut Vec<Rule>),
) -> Result<(), CtlError> {
    let before = rules(cluster, output).await?;
    let mut config = cluster.pd(Method::Get, "/config/replicate", None).await?;
    let default: usize = read(Whom::Pd, config["max-replicas"].take())?;
    let mut after = before.clone();
    change(&mut after);
    match fewer_replicas(&before, &after, default) {
        Some((had, keep)) => confirm(yes, &format!("This deletes replicas: some regions keep {keep} of {had}.")),
        None => Ok(()),
    }
}

/// Of the keys that lose replicas, those that keep the fewest: their replicas before and after.
fn fewer_replicas(before: &[Rule], after: &[Rule], default: usize) -> Option<(usize, usize)> {
    let replicas = |rules: &[Rule], key: &Bytes| {
        rules.iter().find(|rule| rule.range().contains(key)).map_or(default, |rule| rule.replicas)
    };
    // The number changes only at a border.
    let borders = before.iter().chain(after).flat_map(|rule| [&rule.start_key.0, &rule.end_key.0]);
    let changes = borders.map(|key| (replicas(before, key), replicas(after, key)));
    changes.filter(|(had, keep)| (1..*had).contains(keep)).min_by_key(|(_, keep)| *keep)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(from: &'static str, to: &'static str, replicas: usize) -> Rule {
        Rule { start_key: HexBytes(from.into()), end_key: HexBytes(to.into()), replicas, ..Rule::default() }
    }

    #[test]
    fn only_a_change_that_deletes_replicas_is_asked_about() {
        let one = [rule("b", "d", 1)];
        let five = [rule("b", "d", 5)];
        assert_eq!(fewer_replicas(&[], &one, 3), Some((3, 1)));
        assert_eq!(fewer_replicas(&five, &[], 3), Some((5, 3)));
        assert_eq!(fewer_replicas(&five, &[rule("b", "c", 5)], 3), Some((5, 3)), "the keys from c on");
        assert_eq!(fewer_replicas(&one, &[rule("b", "", 1)], 3), Some((3, 1)), "the keys from d on");
        for (before, after) in [(&one[..], &one[..]), (&one, &[]), (&[], &five), (&one, &five)] {
            assert_eq!(fewer_replicas(before, after, 3), None);
        }
    }
}
