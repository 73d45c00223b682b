//! `raftyard ctl operator`.

use std::time::Duration;

use client::admin::AdminClient;
use client::http::Method;
use runtime::clock::{SystemWallClock, WallClock};
use serde_json::{Value, json};
use types::range::HexKey;

use super::answers::{Operator, OperatorRecord, OperatorState};
use super::args::{CtlArgs, NewOperator, OperatorCommand, SplitBy};
use super::confirm::confirm;
use super::error::CtlError;
use super::output::{Output, card, duration, left, right, table};
use crate::hints::hint;

/// Shows operators, adds one or cancels one.
pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    command: Option<&OperatorCommand>,
) -> Result<(), CtlError> {
    match command {
        None | Some(OperatorCommand::List) => {
            let answer = cluster.pd(Method::Get, "/operators?object", None).await?;
            output.show_as(&answer, |operators: Vec<Operator>| under_way(&operators))
        }
        Some(OperatorCommand::Show { region }) => {
            let answer = cluster.pd(Method::Get, &format!("/operators/{region}"), None).await?;
            match plain(&answer) {
                Some(text) => output.show(&answer, || text),
                None => output.show_as(&answer, |state| one(&state)),
            }
        }
        Some(OperatorCommand::History) => {
            let answer = cluster.pd(Method::Get, "/operators/records?object", None).await?;
            match plain(&answer) {
                Some(text) => output.show(&answer, || text),
                None => output.show_as(&answer, |records: Vec<_>| ended(&records, SystemWallClock.unix_ms())),
            }
        }
        Some(OperatorCommand::Add(new)) => {
            let (region, request) = request(cluster, new, output).await?;
            if let NewOperator::RemovePeer { .. } = new {
                let store = &request["store_id"];
                let replica = format!("the replica of region {region} on store {store}");
                confirm(args.yes, &format!("This deletes {replica}, before another one exists."))?;
            }
            let answer = cluster.add_operator(request).await?;
            output.show(&answer, || {
                hint(&format!("the operator was added; `raftyard ctl operator show {region}` shows its progress"))
            })
        }
        Some(OperatorCommand::Cancel { region }) => {
            let answer = cluster.pd(Method::Delete, &format!("/operators/{region}"), None).await?;
            output.show(&answer, || format!("the operator of region {region} is cancelled"))
        }
    }
}

/// The region, and the request for its operator, as JSON.
pub async fn request(
    cluster: &AdminClient,
    new: &NewOperator,
    Output { keys, borders, .. }: Output,
) -> Result<(u64, Value), CtlError> {
    Ok(match new {
        NewOperator::TransferLeader { region, store } => {
            let store = store.id(cluster).await?;
            (*region, json!({ "name": "transfer-leader", "region_id": region, "to_store_id": store }))
        }
        NewOperator::AddPeer { region, store } => {
            let store = store.id(cluster).await?;
            (*region, json!({ "name": "add-peer", "region_id": region, "store_id": store }))
        }
        NewOperator::RemovePeer { region, store } => {
            let store = store.id(cluster).await?;
            (*region, json!({ "name": "remove-peer", "region_id": region, "store_id": store }))
        }
        NewOperator::Merge { region, into } => {
            (*region, json!({ "name": "merge-region", "source_region_id": region, "target_region_id": into }))
        }
        NewOperator::MovePeer { region, from, to } => {
            let from = from.id(cluster).await?;
            let to = to.id(cluster).await?;
            (*region, json!({ "name": "transfer-peer", "region_id": region, "from_store_id": from, "to_store_id": to }))
        }
        NewOperator::Split { region, keys: at, .. } if !at.is_empty() => {
            let at: Result<Vec<_>, _> = at.iter().map(|key| keys.parse(key).map(|key| borders.stored(key))).collect();
            let at: Vec<String> = at?.iter().map(|key| HexKey(key).to_string()).collect();
            (*region, json!({ "name": "split-region", "region_id": region, "policy": "usekey", "keys": at }))
        }
        NewOperator::Split { region, policy, .. } => {
            let policy = match policy {
                None | Some(SplitBy::Approximate) => "approximate",
                Some(SplitBy::Scan) => "scan",
            };
            (*region, json!({ "name": "split-region", "region_id": region, "policy": policy }))
        }
    })
}

/// Operators that are told as text and not as objects, as TiKV's `pd-server` does: a line for each.
fn plain(answer: &Value) -> Option<String> {
    let lines = match answer {
        Value::Array(lines) if !lines.is_empty() => lines.as_slice(),
        one => std::slice::from_ref(one),
    };
    lines.iter().map(Value::as_str).collect::<Option<Vec<_>>>().map(|lines| lines.join("\n"))
}

fn under_way(operators: &[Operator]) -> String {
    let row = |operator: &Operator| {
        let age = operator.age_seconds.map(|age| duration(Duration::from_secs_f64(age.max(0.0))));
        [
            right("region", operator.region_id),
            left("what", &operator.desc),
            left("asked by", &operator.origin),
            left("priority", &operator.priority),
            left("step", step(operator)),
            right("for", age.unwrap_or_default()),
        ]
    };
    table(operators.iter().map(row), "no operator is under way")
}

/// Which step it is at, and what that does.
fn step(operator: &Operator) -> String {
    let all = operator.steps.len();
    if all == 0 {
        return operator.brief.clone();
    }
    match operator.steps.get(operator.current_step) {
        Some(step) => format!("{}/{all}: {step}", operator.current_step + 1),
        None => format!("{all}/{all}: done"),
    }
}

fn one(state: &OperatorState) -> String {
    let operator = &state.operator;
    let mark = |number: usize| match number.cmp(&operator.current_step) {
        std::cmp::Ordering::Less => "done",
        std::cmp::Ordering::Equal => "now",
        std::cmp::Ordering::Greater => "then",
    };
    let steps = operator.steps.iter().enumerate().map(|(number, step)| format!("\n  {:<4}  {step}", mark(number)));
    let head = card(&[
        ("region", operator.region_id.to_string()),
        ("what", operator.desc.clone()),
        ("status", state.status.clone()),
        ("asked by", operator.origin.clone()),
        ("priority", operator.priority.clone()),
    ]);
    format!("{head}\nsteps{}", steps.collect::<String>())
}

fn ended(records: &[OperatorRecord], now_ms: u64) -> String {
    let row = |record: &OperatorRecord| {
        let ago = Duration::from_secs((now_ms / 1000).saturating_sub(record.finish_time));
        [
            right("region", record.operator.region_id),
            left("what", &record.operator.desc),
            left("asked by", &record.operator.origin),
            left("end", &record.status),
            left("because", &record.reason),
            right("lasted", duration(Duration::from_secs_f64(record.duration_seconds.max(0.0)))),
            right("ended", format!("{} ago", duration(ago))),
        ]
    };
    table(records.iter().map(row), "no operator has ended since the coordinator began to lead")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use client::admin::{Whom, read};

    use super::*;

    fn operator() -> Operator {
        let answer = json!({
            "id": 1, "desc": "admin-move-peer", "kind": "admin,region", "region_id": 4, "origin": "admin",
            "priority": "high", "steps": ["add learner 12 on store 4", "leave joint"], "current_step": 1,
            "age_seconds": 61.5,
        });
        serde_json::from_value(answer).unwrap()
    }

    #[test]
    fn an_operator_has_a_row() {
        let shown = under_way(&[operator()]);
        for part in ["admin-move-peer", "high", "2/2: leave joint", "1 min 1 s"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        assert_eq!(under_way(&[]), "no operator is under way");
        assert_eq!(step(&Operator { current_step: 2, ..operator() }), "2/2: done");
    }

    #[test]
    fn operators_of_other_placement_drivers_are_shown() {
        let answer = json!([{"desc": "admin-move-peer", "brief": "mv peer: store [1] to [4]", "region_id": 4, "kind": 129,
            "region_epoch": {"conf_ver": 5, "version": 2}, "timeout": "10m0s", "status": 1}]);
        let shown = under_way(&read::<Vec<_>>(Whom::Pd, answer.clone()).unwrap());
        assert!(shown.contains("admin-move-peer") && shown.ends_with("mv peer: store [1] to [4]"), "{shown}");
        assert_eq!(plain(&answer), None);
        assert_eq!(plain(&json!("status: RUNNING, operator: a")).as_deref(), Some("status: RUNNING, operator: a"));
        assert_eq!(plain(&json!(["a", "b"])).as_deref(), Some("a\nb"));
        assert_eq!(plain(&json!([])), None);
    }

    #[test]
    fn an_operator_shows_its_steps() {
        let state = OperatorState { operator: operator(), status: "RUNNING".to_owned() };
        let shown = one(&state);
        assert!(shown.ends_with("steps\n  done  add learner 12 on store 4\n  now   leave joint"), "{shown}");
    }

    #[test]
    fn an_ended_operator_says_why() {
        let record = OperatorRecord {
            operator: operator(),
            status: "SUCCESS".to_owned(),
            reason: "Finished".to_owned(),
            finish_time: 100,
            duration_seconds: 2.0,
        };
        let shown = ended(&[record], 105_000);
        for part in ["SUCCESS", "Finished", "2 s", "5 s ago"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
    }

    #[tokio::test]
    async fn operators_are_said_as_the_placement_driver_understands_them() {
        let cluster = AdminClient::new(Vec::new(), Duration::ZERO);
        let new = NewOperator::Split { region: 4, keys: vec!["m".to_owned(), r"\xff".to_owned()], policy: None };
        let (region, body) = request(&cluster, &new, Output::default()).await.unwrap();
        assert_eq!(region, 4);
        assert_eq!(body, json!({"name": "split-region", "region_id": 4, "policy": "usekey", "keys": ["6D", "FF"]}));
        let new = NewOperator::Split { region: 4, keys: vec![], policy: Some(SplitBy::Scan) };
        assert_eq!(request(&cluster, &new, Output::default()).await.unwrap().1["policy"], "scan");
        let new = NewOperator::Split { region: 4, keys: vec![r"\q".to_owned()], policy: None };
        assert!(matches!(request(&cluster, &new, Output::default()).await, Err(CtlError::Key(_))));
    }
}
