//! The probe's look at all sites, and at what joins them: the roles, the copy to the standby, and the log backups.
//!
//! The standby and the backups are always a little behind. So what they lack is at first only a *doubt*. A doubt that
//! lasts is a flaw.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Index;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;

use super::clients::Clients;
use super::markers::Markers;
use super::probe::{self, Role, Sight};
use super::words::{Duty, Side};
use super::world::World;

/// A doubt becomes a flaw after this time.
const GRACE: Duration = Duration::from_secs(30);

/// This doubt may be there before the first fault, because the manual lets rights come on at the primary alone.
pub const OPEN_STANDBY: &str = "rights are off at the standby";

/// What the probe sees of all sites at one time.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The sight of a site that is lost, or does not exist, is empty.
    pub sights: [Sight; 2],
    /// Why the sites are not whole.
    pub flaws: Vec<String>,
    /// What is no flaw yet.
    pub doubts: Vec<String>,
}

impl Index<Side> for View {
    type Output = Sight;

    fn index(&self, side: Side) -> &Sight {
        &self.sights[side as usize]
    }
}

#[derive(Default)]
pub struct Survey {
    turn: u64,
    markers: Markers,
    /// The bytes in the folder of each log backup, by the name of its service.
    backup_bytes: BTreeMap<String, u64>,
    /// Since when there are doubts about each subject: the standby, or a log backup. Their cause may change meanwhile.
    doubted_since: BTreeMap<String, Duration>,
}

impl Survey {
    /// Also notes which site is the primary.
    pub async fn look(&mut self, world: &mut World, clients: &Clients) -> View {
        self.turn += 1;
        let (turn, primary) = (self.turn, world.primary);
        let looks = world.sites.iter_mut().filter(|site| !site.is_lost()).map(async |site| {
            let expected = if site.side == primary { Role::Primary } else { Role::Standby };
            (site.side, probe::look(site, expected, clients, turn).await)
        });
        let mut view = View::default();
        for (side, sight) in join_all(looks).await {
            view.flaws.extend_from_slice(&sight.flaws);
            view.sights[side as usize] = sight;
        }

        let mut doubts = self.doubt_backups(world);
        doubts.extend(self.doubt_standby(world, clients, &view).await.map(|it| ("standby".to_owned(), it.to_owned())));
        self.doubted_since.retain(|subject, _| doubts.contains_key(subject));
        let now = world.clock.now();
        for (subject, doubt) in doubts {
            let since = *self.doubted_since.entry(subject).or_insert(now);
            if now - since >= GRACE { view.flaws.push(doubt) } else { view.doubts.push(doubt) }
        }

        let is_primary = |side: Side| view[side].role == Some(Role::Primary);
        if is_primary(primary.other()) && !is_primary(primary) && world.outdated != Some(primary.other()) {
            // A killed command may have done its work.
            world.primary = primary.other();
            world.forget_complaints();
        }
        view
    }

    async fn doubt_standby(&mut self, world: &World, clients: &Clients, view: &View) -> Option<&'static str> {
        let (primary, standby) = (&world[world.primary], world.partner(world.primary)?);
        if primary.is_lost() {
            return Some("the primary is lost");
        } else if standby.is_lost() {
            return view[primary.side].has_standby_hold.then_some("the primary keeps its history for a lost standby");
        } else if world.outdated.is_some() {
            return Some("the steps after a failover are not done");
        }
        if let Some(doubt) = self.markers.look(primary, standby, view).await {
            return Some(doubt);
        }
        let is_open = clients.has_rights() && standby.ask("/raftyard/auth").await?["policy"]["enabled"] != true;
        is_open.then_some(OPEN_STANDBY)
    }

    /// The application never rests, so the folder of a working backup keeps growing. Returns the doubts by their
    /// subjects.
    fn doubt_backups(&mut self, world: &World) -> BTreeMap<String, String> {
        let mut doubts = BTreeMap::new();
        for backup in world.present().flat_map(|site| site.services_for(Duty::Backup)) {
            let bytes = bytes_in(&backup.folder());
            if self.backup_bytes.insert(backup.name.clone(), bytes).unwrap_or(0) == bytes {
                doubts.insert(backup.name.clone(), format!("{} saves nothing", backup.name));
            }
        }
        doubts
    }
}

fn bytes_in(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}
