//! `raftyard ctl watch` in a raw cluster: a JSON line for each notice (W17).

use std::io;
use std::pin::pin;

use client::PdClient;
use client::feed::RemoteNotices;
use proto::feed::NoticesRequest;
use types::KeyRange;

use super::lines::{self, Lines};
use super::{CtlArgs, CtlError, Output, Trouble, WatchArgs, next_signal};

pub(super) async fn run(
    args: &CtlArgs,
    pd: PdClient,
    output: Output,
    wanted: &WatchArgs,
    range: KeyRange,
) -> Result<(), CtlError> {
    check_flags(wanted)?;
    let request =
        NoticesRequest { start_key: range.start, end_key: range.end, cf: String::new(), with_pairs: wanted.snapshot };
    let mut notices = RemoteNotices::new(pd, args.pd.clone(), request);
    let mut lines = Lines::new(output.keys, false)?;
    let mut trouble = Trouble::new(args);
    let mut signal = pin!(next_signal()?);
    let mut closed = pin!(lines::closed());
    loop {
        let next = tokio::select! {
            next = notices.next() => next,
            () = &mut signal => return Ok(()),
            () = &mut closed => return Ok(()),
        };
        let Some(notice) = trouble.bear(next)?.and_then(|notice| notice.kind) else { continue };
        trouble.note_progress();
        match lines.write_notice(&notice) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            written => written?,
        }
    }
}

/// Refuses the flags that need a history.
fn check_flags(wanted: &WatchArgs) -> Result<(), CtlError> {
    let flags = [
        ("--cursor-file", wanted.cursor_file.is_some()),
        ("--after", wanted.after.is_some()),
        ("--once", wanted.once),
        ("--previous", wanted.previous),
        ("--marks", wanted.marks),
        ("--any-order", wanted.any_order),
    ];
    match flags.into_iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(CtlError::Usage(format!(
            "{flag} needs a transactional cluster: this cluster is raw, and keeps no history; watch it without that flag"
        ))),
        None => Ok(()),
    }
}
