//! Each embedded member keeps a copy of a range of raw keys, by the notices of a watch. The checker `notices` judges
//! the copies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use node::notices::Notice;
use node::route::ScanOptions;
use node::{Error, StaticNode};
use types::{ColumnFamily, KeyRange};

use super::network::MemberNetwork;
use crate::chance::Dice;
use crate::observation::{CopyEvent, Event};

/// The pause before a new watch, after an error.
const PAUSE: Duration = Duration::from_millis(100);

/// The program of one process. It ends with the process.
pub(crate) async fn keep_copy(node: Arc<StaticNode>, network: Arc<MemberNetwork>, borders: Vec<Bytes>, mut dice: Dice) {
    let family = if dice.one_in(4) { ColumnFamily::Lock } else { ColumnFamily::Default };
    let mut border = || borders.get(dice.place(2 * borders.len() + 1)).cloned().unwrap_or_default();
    let range = Some(KeyRange::new(border(), border())).filter(|range| !range.is_empty()).unwrap_or_else(KeyRange::all);
    network.life.observe(|| Event::Copy(CopyEvent::Begins { family, range: range.clone() }));
    loop {
        let ended = follow(&node, &network, family, &range, &mut dice).await;
        network.life.explain(|| format!("the watch has ended: {ended:?}"));
        network.timers.sleep(PAUSE).await;
    }
}

async fn follow(
    node: &StaticNode,
    network: &MemberNetwork,
    family: ColumnFamily,
    range: &KeyRange,
    dice: &mut Dice,
) -> Result<(), Error> {
    let mut notices = node.notices(family, range.clone());
    while let Some(notice) = notices.try_next().await? {
        let event = match notice {
            Notice::Changed { key, value } => CopyEvent::Changed { key, value },
            Notice::Rescan(range) => {
                let options = ScanOptions { family, ..ScanOptions::default() };
                CopyEvent::Scanned { pairs: node.reader().stream(range.clone(), options).try_collect().await?, range }
            }
            other => unreachable!("the simulator does not know the notice {other:?}"),
        };
        network.life.observe(|| Event::Copy(event));
        if dice.one_in(100) {
            network.timers.sleep(dice.millis(1, 500)).await;
        }
    }
    Ok(())
}
