//! The failures of drills whose causes are known and not mended yet. This list may only shrink.

use super::judge::{Failure, Oracle};
use super::plan::{Fault, Plan};
use super::site::Site;

/// The kinds of problems about a lack of space.
const LACK_OF_SPACE: [&str; 4] = ["disk-full", "disk-nearly-full", "low-on-space", "store-sheds"];

/// The cause of a failure, if it is known. No cause excuses a lost write, a false green, or harm.
pub fn cause(plan: &Plan, failure: &Failure, site: &Site) -> Option<&'static str> {
    if !plan.has_fault(Fault::FilledByClients) || !matches!(failure.oracle, Oracle::WholeEnd | Oracle::AdviceWorks) {
        return None;
    }
    let has_run_out =
        site.machines.iter().any(|machine| machine.process.whole_log().contains("No space left on device"));
    let is_about_space = LACK_OF_SPACE.iter().any(|kind| failure.family.contains(kind));
    let causes = [
        (has_run_out, "deletes use up the reserve of a full store, and stop it"),
        (is_about_space && failure.family.contains("delete-keys"), "a full cluster refuses deletes"),
        (is_about_space, "new servers take too few regions from full ones"),
    ];
    causes.into_iter().find_map(|(is_so, cause)| is_so.then_some(cause))
}
