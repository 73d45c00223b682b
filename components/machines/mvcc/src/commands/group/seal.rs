//! Serves `Seal`, which reads the etcd-style leases that some keys are attached to, for example before the revoke of a
//! lease deletes these keys (X17).
//!
//! A put may attach a key to a lease of another region only with a *ticket* from that region. Before this code runs,
//! the request has *sealed* the leases, so that this store refuses their older tickets. It has also waited for the
//! holders of the latches. So each put with an older ticket is applied by now, or never will be.

use layer::Step;
use proto::txn::leased_keys::Key;
use proto::txn::{SealRequest, SealResponse};
use types::{Timestamp, planted};

use crate::commands::progress::CommandProgress;
use crate::context::{Context, Evaluated};
use crate::errors::lock_info;
use crate::seals::lease_in;
use crate::versions::Version;

pub(in crate::commands) fn seal(
    context: Context<'_>,
    request: &SealRequest,
    progress: &mut CommandProgress,
) -> Evaluated<SealResponse> {
    // Read the newest versions: a put with an older ticket may have committed above the caller's start timestamp.
    // (`planted!` switches a bug on for tests, and is false in production.)
    let at = if planted!("seal-reads-at-start") { Timestamp(request.start_ts) } else { Timestamp::MAX };
    let versions = context.versions();
    for (row, key) in progress.rows.iter().zip(&request.keys).skip(progress.done) {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        // Report a lock, so that the caller resolves it. Its transaction may be committed, and the newest version is
        // then out of date.
        if let Some(lock) = context.lock(row)?.filter(|lock| lock.kind.is_data() && !planted!("seal-passes-lock")) {
            progress.locks.push(lock_info(key, &lock));
        } else if let Some(version) = versions.visible(row, at)?.filter(Version::has_value)
            && let Some(lease) = lease_in(&versions.value(row, version.record)?)
        {
            progress.leased.push(Key { key: key.clone(), lease });
        }
        progress.done += 1;
    }
    let leased = std::mem::take(&mut progress.leased);
    Ok(Step::Answer(SealResponse { leased, locks: std::mem::take(&mut progress.locks) }))
}
