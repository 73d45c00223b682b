//! The last checks of a drill: all copies have all keys, and no process has panicked.

use std::time::Duration;

use super::clients::Clients;
use super::judge::{Failure, Oracle};
use super::site::Site;
use super::words::Duty;
use super::world::World;

/// A comparison may fail for a passing cause, such as an election. It is tried so often, with this pause.
const TRIES: u32 = 3;
const PAUSE: Duration = Duration::from_secs(10);

/// The sites must be whole.
pub async fn check_keys(world: &World, clients: &Clients) -> Result<(), Failure> {
    let port = &world[world.primary].in_use().next().expect("a whole cluster has a server").etcd_address;
    clients.audit(port).await.map_err(|lost| Failure::new(Oracle::NothingLost, "keys are lost", lost))?;
    if let Some(standby) = world.standby() {
        compare(standby, &["standby", "verify"], "the standby differs").await?;
    }
    for site in world.present() {
        for folder in site.services_for(Duty::Backup).map(|backup| backup.folder()) {
            let words = ["backup", "verify", folder.to_str().unwrap(), "--against-cluster"];
            compare(site, &words, "a log backup differs").await?;
        }
    }
    Ok(())
}

async fn compare(site: &Site, words: &[&str], family: &str) -> Result<(), Failure> {
    for _ in 1..TRIES {
        let Err(said) = site.ctl(words).await else { return Ok(()) };
        site.clock.tell(format_args!("a comparison fails: {said}"));
        site.clock.sleep(PAUSE).await;
    }
    site.ctl(words).await.map(drop).map_err(|said| Failure::new(Oracle::NothingLost, family, said))
}

pub fn check_logs(world: &World) -> Result<(), Failure> {
    let of_servers = world.sites.iter().flat_map(|site| &site.machines).map(|machine| machine.process.whole_log());
    let of_services = world.sites.iter().flat_map(|site| &site.services).map(|service| service.whole_log());
    for log in of_servers.chain(of_services) {
        if let Some(line) = log.lines().find(|line| line.contains("panicked at")) {
            return Err(Failure::new(Oracle::NoHarm, "a process panics", line));
        }
    }
    Ok(())
}
