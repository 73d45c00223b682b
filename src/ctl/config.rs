//! `raftyard ctl config`.

use client::admin::{AdminClient, Watch};
use client::http::Method;
use overview::problem::Kind;
use serde_json::{Map, Value};

use super::args::{ConfigCommand, CtlArgs};
use super::confirm::confirm;
use super::error::CtlError;
use super::output::{Output, left, printable, table};

/// The setting for the replicas of each region.
const MAX_REPLICAS: &str = "replication.max-replicas";

/// Where settings are found.
const LIST: &str = "`raftyard ctl config` lists them";

/// Shows or sets how regions are placed.
pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    command: Option<&ConfigCommand>,
) -> Result<(), CtlError> {
    match command {
        None | Some(ConfigCommand::Show { name: None }) => {
            let answer = cluster.pd(Method::Get, "/config", None).await?;
            output.show(&answer, || settings(&answer))?;
        }
        Some(ConfigCommand::Show { name: Some(name) }) => {
            let value = setting(&cluster.pd(Method::Get, "/config", None).await?, name).cloned();
            let value = value.ok_or_else(|| CtlError::Usage(format!("there is no setting {name:?}: {LIST}")))?;
            output.show(&value, || text(&value))?;
        }
        Some(ConfigCommand::Set { name, value }) => {
            let before = match name.strip_prefix("replication.").unwrap_or(name) {
                "max-replicas" => {
                    setting(&cluster.pd(Method::Get, "/config", None).await?, MAX_REPLICAS).and_then(Value::as_u64)
                }
                _ => None,
            };
            let change = before.zip(value.trim().parse().ok());
            if let Some((before, now)) = change.filter(|(before, now)| (1..*before).contains(now)) {
                confirm(args.yes, &format!("This deletes replicas: each region keeps {now} of {before}."))?;
            }
            let body = Map::from_iter([(name.clone(), typed(value))]);
            let answer = cluster.pd(Method::Post, "/config", Some(Value::Object(body))).await?;
            output.show(&answer, || format!("{name} is {value}"))?;
            if let Some(warning) = change.and_then(|(before, now)| fewer_replicas(before, now)) {
                crate::hints::tell(&format!("warning: {warning}"));
            }
            if name.ends_with("location-labels") || name.ends_with("isolation-level") {
                warn_of_isolation(cluster).await;
            }
        }
    }
    Ok(())
}

/// Says what health finds about the locations of replicas.
async fn warn_of_isolation(cluster: &AdminClient) {
    let overview = Watch::new(cluster, Vec::new).overview().await;
    for problem in overview.problems.iter().filter(|problem| problem.kind == Kind::NotIsolated) {
        crate::hints::tell(&format!("warning: {}", printable(&problem.text)));
    }
}

/// A setting by its full name.
fn setting<'a>(answer: &'a Value, name: &str) -> Option<&'a Value> {
    let (section, name) = name.split_once('.')?;
    answer.get(section)?.get(name)
}

/// What becomes of a cluster whose regions have fewer replicas than before.
fn fewer_replicas(before: u64, now: u64) -> Option<String> {
    let spare = now.saturating_sub(1) / 2;
    (now < before).then(|| {
        format!(
            "each region keeps {now} replicas of {before}, and serves while at most {spare} of their stores are down; \
             `raftyard ctl config set {MAX_REPLICAS} {before}` takes it back"
        )
    })
}

/// Numbers are numbers: TiKV's `pd-server` takes them as nothing else. All other values are text there, switches too.
fn typed(value: &str) -> Value {
    match serde_json::from_str(value) {
        Ok(number @ Value::Number(_)) => number,
        _ => Value::String(value.to_owned()),
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn settings(answer: &Value) -> String {
    let empty = Map::new();
    let mut rows = Vec::new();
    for (section, settings) in answer.as_object().unwrap_or(&empty) {
        for (name, value) in settings.as_object().unwrap_or(&empty) {
            rows.push([left("setting", format!("{section}.{name}")), left("value", text(value))]);
        }
    }
    table(rows, "there is no setting")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_numbers_are_sent_as_such() {
        assert_eq!(["64", "0.85"].map(typed), [json!(64), json!(0.85)]);
        for text in ["30m", "true", "zone,host", "007", "", "[1]"] {
            assert_eq!(typed(text), json!(text));
        }
    }

    #[test]
    fn fewer_replicas_are_warned_of() {
        let warning = fewer_replicas(3, 2).unwrap_or_default();
        assert!(warning.contains("at most 0 of their stores") && warning.contains("max-replicas 3"), "{warning}");
        assert!(fewer_replicas(5, 3).unwrap_or_default().contains("at most 1 of"));
        assert_eq!((fewer_replicas(3, 3), fewer_replicas(3, 5)), (None, None));
    }

    #[test]
    fn settings_have_their_full_names() {
        let answer = json!({"replication": {"max-replicas": 3}, "schedule": {"max-store-down-time": "30m"}});
        let shown = settings(&answer);
        assert!(shown.contains("replication.max-replicas      3"), "{shown}");
        assert!(shown.contains("schedule.max-store-down-time  30m"), "{shown}");
    }
}
