//! `raftyard ctl health`: the problems of the cluster now.

use client::admin::{AdminClient, Watch};
use overview::{Overview, Problem, RegionCondition};
use serde_json::json;

use super::error::CtlError;
use super::output::Output;
use crate::hints::hint;

/// Shows the problems, and fails when there are some: scripts look at the status alone.
pub async fn run(cluster: &AdminClient, output: Output) -> Result<(), CtlError> {
    let overview = Watch::new(cluster, Vec::new).overview().await;
    let Overview { kind, safe_points, holds, standby, problems, notices, region_count, unhealthy_regions, .. } =
        &*overview;
    let answer = json!({
        "problems": problems, "notices": notices, "region_count": region_count, "unwell_regions": unhealthy_regions,
        "kind": kind, "safe_points": safe_points, "holds": holds, "standby": standby,
    });
    output.show(&answer, || told(&overview))?;
    if problems.is_empty() { Ok(()) } else { Err(CtlError::Problems) }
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
