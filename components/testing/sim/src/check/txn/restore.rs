//! `restore`: a log backup has the history at each of its times, and the cluster keeps the changes that the backup
//! lacks (K13 to K15).

use super::history::{History, shown, told};
use crate::check::Violation;
use crate::observation::backup::BackupEvent;

const NAME: &str = "restore";

pub(super) fn observe(event: &BackupEvent, history: &History) -> Result<(), Violation> {
    let wrong = match event {
        BackupEvent::Restores { range, at, pairs } => {
            let mut keys = history.keys(range).chain(pairs.keys()).filter(|key| history.covers(key));
            keys.find(|key| history.visible(key, *at).and_then(|write| write.value) != pairs.get(*key)).map(|key| {
                let wanted = told(history.visible(key, *at));
                format!("a restore at {at} gives key {key:?} {}, and the history has {wanted}", shown(pairs.get(key)))
            })
        }
        BackupEvent::Holds { safe_point, end } => {
            (safe_point > end).then(|| format!("the safe point {safe_point} has passed the backup's end {end}"))
        }
        BackupEvent::Fails(cause) => Some(cause.clone()),
    };
    wrong.map_or(Ok(()), |message| Err(Violation::new(NAME, message)))
}
