//! Lets the faults strike that hit a whole site, a replicator or a log backup. No code here ends a fault.

use super::machine::State;
use super::service::Service;
use super::site::{Fate, Site};
use super::words::{Duty, ServiceFault, Side, SiteFault};
use super::world::World;

pub async fn strike_site(fault: SiteFault, side: Side, world: &mut World) {
    world.clock.tell(format_args!("FAULT {} at the site {}", fault.word(), side.word()));
    match fault {
        SiteFault::Dead => world[side].lose(Fate::Dead),
        SiteFault::Dark => world[side].lose(Fate::Dark),
        SiteFault::CutLink => world.set_sites_cut(true),
        SiteFault::RemovedHold => {
            let hold = format!("standby/{}", world[side.other()].cluster);
            if let Err(said) = world[side].ctl(&["hold", "remove", &hold]).await {
                world.clock.tell(format_args!("the hold stays: {said}"));
            }
        }
    }
}

pub fn strike_service(fault: ServiceFault, duty: Duty, world: &mut World) {
    let clock = world.clock;
    let side = if duty == Duty::Replicator { world.primary.other() } else { world.primary };
    let far_hosts = Vec::from_iter(world.partner(side).into_iter().flat_map(Site::hosts).cloned());
    let site = world.sites.get_mut(side as usize).filter(|site| !site.is_lost());
    let Some(service) = site.and_then(|site| active(site, duty)) else {
        return clock.tell(format_args!("FAULT {} finds no {}", fault.word(), duty.word()));
    };
    clock.tell(format_args!("FAULT {} at {}", fault.word(), service.name));
    match fault {
        ServiceFault::Dead => {
            service.halt(State::Dead);
            service.host.unplug();
        }
        ServiceFault::Stopped => service.halt(State::Off),
        ServiceFault::Frozen => service.freeze(),
        ServiceFault::LostRoute => far_hosts.iter().for_each(|host| service.host.set_cut(host, true)),
        ServiceFault::MissingCertificate => service.hide_certificate(),
    }
}

/// The service that does the work, as far as its log shows that.
fn active(site: &mut Site, duty: Duty) -> Option<&mut Service> {
    let waits = |service: &Service| service.whole_log().lines().last().is_some_and(|line| line.contains(" waits"));
    let candidates = site.services.iter_mut().filter(|service| service.duty == duty && service.is_in_use());
    candidates.min_by_key(|service| (service.state != State::Running, waits(service)))
}
