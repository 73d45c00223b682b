//! `raftyard ctl health`: the problems of the cluster now.

use client::admin::{AdminClient, Watch};
use overview::{Overview, Problem, RegionCondition};
use serde_json::{Value, json};

use super::error::CtlError;
use super::output::Output;
use crate::hints::hint;

/// Shows the problems, and fails when there are some: scripts look at the status alone.
pub async fn run(cluster: &AdminClient, output: Output) -> Result<(), CtlError> {
    let overview = Watch::new(cluster, Vec::new).overview().await;
    output.show(&to_json(&overview), || told(&overview))?;
    if overview.problems.is_empty() { Ok(()) } else { Err(CtlError::Problems) }
}

fn to_json(overview: &Overview) -> Value {
    let Overview { kind, safe_points, holds, standby, problems, notices, region_count, unhealthy_regions, .. } =
        overview;
    json!({
        "problems": problems, "notices": notices, "region_count": region_count, "unwell_regions": unhealthy_regions,
        "kind": kind, "safe_points": safe_points, "holds": holds, "standby": standby,
    })
}

/// A line for each problem, then a line for each count of unhealthy regions, then the notices.
pub fn told(overview: &Overview) -> String {
    let line = |problem: &Problem| format!("{} {}", if problem.is_critical { "!!" } else { " !" }, problem.text);
    let count = |condition: RegionCondition| {
        let count = overview.unhealthy_regions.of(condition);
        let all = overview.region_count;
        let name = condition.name();
        (count > 0)
            .then(|| format!("   {name}: {count} of {all} regions; `raftyard ctl region --only {name}` lists them"))
    };
    let mut lines: Vec<String> =
        overview.problems.iter().map(line).chain(RegionCondition::ALL.into_iter().filter_map(count)).collect();
    if lines.is_empty() {
        lines.push("the cluster is healthy".to_owned());
    }
    lines.extend(overview.notices.iter().map(|notice| format!("note: {notice}")));
    Vec::from_iter(lines.iter().map(|line| hint(line))).join("\n")
}

#[cfg(test)]
mod tests {
    use overview::Poll;

    use super::*;

    fn unreachable() -> Overview {
        Overview::new(&Poll { pd_error: Some("refused".to_owned()), ..Poll::default() }, 0)
    }

    /// Other programs read these fields. Only `remedies` is not in release 0.5.0.
    #[test]
    fn the_json_has_the_released_fields() {
        let text = "The cluster cannot be examined: refused. Check the addresses and the certificates, and that the \
                    coordinator runs. See docs/alerts.md#a-process-does-not-answer.";
        let problem = json!({
            "kind": "pd-silent", "grave": true, "text": text, "store_ids": [], "region_ids": [],
            "remedies": [{ "do": "inspect", "page": "docs/alerts.md#a-process-does-not-answer" }],
        });
        let expected = json!({
            "problems": [problem], "notices": [], "region_count": 0, "kind": "raw", "safe_points": null, "holds": [],
            "unwell_regions": { "no-quorum": 0, "frozen": 0, "stalled": 0, "lacks-replica": 0, "not-isolated": 0 },
            "standby": null,
        });
        assert_eq!(to_json(&unreachable()), expected);
    }

    /// Scripts pass on only the lines that begin with a mark.
    #[test]
    fn the_advice_stands_on_the_line_of_its_problem() {
        let told = told(&unreachable());
        assert!(told.starts_with("!! The cluster") && told.contains("runs. See docs/alerts.md#"), "{told}");
    }
}
