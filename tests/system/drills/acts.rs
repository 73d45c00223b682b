//! Carries out the operator's choices, and notes which losses the operator has accepted by them.

use std::time::Duration;

use types::Timestamp;

use super::advice::{Act, answer_in, remedies_in};
use super::clients::Clients;
use super::facts::{Facts, cuts_of, idle_replicators, targets};
use super::machine::State;
use super::operator::{Choice, REACTION};
use super::probe::Role;
use super::site::Site;
use super::survey::View;
use super::words::Side;
use super::world::World;

pub struct Actor<'a> {
    pub world: &'a mut World,
    pub clients: &'a Clients,
    /// The view on which the operator has chosen.
    pub view: &'a View,
    pub first_fault: Duration,
}

impl Actor<'_> {
    /// Does what the choice says, and then what the error of a refused command says. The error is that of a command.
    pub async fn follow(&mut self, choice: &Choice) -> Result<(), String> {
        let Err(said) = self.act(choice).await else { return Ok(()) };
        let facts = Facts { world: self.world, clients: self.clients, view: self.view, problem: &choice.problem };
        let remedies = said.lines().find_map(remedies_in).unwrap_or_default();
        let Some(next) = remedies.iter().find_map(|remedy| Choice::of(remedy, &facts)) else { return Err(said) };
        let outcome = self.act(&next).await;
        // Another command replaces the refused one. For example, a recovery has found a worse loss than health.
        if next.act.words().is_empty() { Err(said) } else { outcome }
    }

    async fn act(&mut self, choice: &Choice) -> Result<(), String> {
        let Choice { problem, act, side } = choice;
        self.world.clock.tell(format_args!("ACT {act:?} for {}", problem.identity()));
        match act {
            Act::Run { .. } | Act::RunAt { .. } => return self.run(*side, &act.words()).await,
            Act::RepairSiteLink => self.world.set_sites_cut(false),
            Act::DeleteKeys { prefix, etcd } => self.delete(prefix, *etcd == Some(true)).await,
            _ => work_at(&mut self.world[*side], choice),
        }
        Ok(())
    }

    /// Only the primary takes deletes, whichever site has asked for them.
    async fn delete(&self, prefix: &str, is_tenants: bool) {
        let site = &self.world[self.world.primary];
        if is_tenants {
            let tenant = self.clients.tenant.as_ref().expect("it was possible");
            if let Err(error) = tenant.delete(site, prefix).await {
                site.clock.tell(format_args!("a delete fails: {error}"));
            }
        } else if let Some(machine) = site.in_use().find(|machine| machine.state == State::Running) {
            self.clients.delete_junk(&machine.etcd_address).await;
        }
    }

    async fn run(&mut self, side: Side, words: &[&str]) -> Result<(), String> {
        if words.starts_with(&["standby", "failover"]) {
            return self.fail_over(side, words).await;
        }
        let outcome = self.world.command(side, words).await;
        // A recovery that has failed halfway may have lost writes too.
        if let Some(["--accept", loss]) = words.windows(2).find(|pair| pair[0] == "--accept") {
            self.accept_recovery(side, loss);
        }
        outcome?;
        match words {
            ["standby", "fence", ..] => self.world.outdated = Some(side),
            ["standby", "create", "--replace"] => {
                self.world.sites.iter_mut().for_each(|site| site.is_recovered = false)
            }
            _ => {}
        }
        Ok(())
    }

    fn accept_recovery(&mut self, side: Side, loss: &str) {
        self.world[side].is_recovered = true;
        // The recovery of a standby loses only copies.
        if side == self.world.primary {
            // A survivor may have missed all writes since the first fault.
            self.clients.forgive(if loss == "newest" {
                self.first_fault.saturating_sub(REACTION)
            } else {
                Duration::ZERO
            });
        }
    }

    async fn fail_over(&mut self, side: Side, words: &[&str]) -> Result<(), String> {
        // A failover that fails halfway may have promoted the site, and prints no checkpoint.
        let before = self.world[side].ctl(&["--json", "standby"]).await;
        let outcome = self.world.command(side, words).await;
        let answer = answer_in(outcome.as_deref().or(before.as_deref()).unwrap_or_default());
        if let Some(checkpoint) = answer["checkpoint"].as_u64() {
            self.clients.forgive_after(Timestamp(checkpoint));
        }
        if words.contains(&"--partial") {
            self.clients.forgive(Duration::ZERO);
        }
        // The manual's steps must not hide a failover beside a working primary from the judge.
        let other = side.other();
        let is_alone = self.world[other].is_lost() || self.view[other].role == Some(Role::Standby);
        self.world.outdated = (is_alone && side != self.world.primary).then_some(other);
        outcome.map(drop)
    }
}

/// Does an act that needs no command.
fn work_at(site: &mut Site, Choice { problem, act, .. }: &Choice) {
    for place in targets(site, problem, act) {
        let machine = &mut site.machines[place];
        match act {
            Act::Start { .. } if machine.state != State::Running => machine.start(),
            Act::Stop { .. } => machine.halt(State::Retired),
            Act::ReplaceDisk { .. } => {
                machine.halt(State::Off);
                machine.empty_disk();
                machine.start();
            }
            Act::FreeSpace { .. } if machine.disk.has_foreign_file() => machine.disk.remove_foreign_file(),
            _ => {}
        }
    }
    match act {
        Act::RestoreFiles { path } => {
            site.machines.iter_mut().filter(|it| it.misses(path)).for_each(|it| it.restore(path));
            site.services.iter_mut().filter(|it| it.misses(path)).for_each(|it| it.restore(path));
        }
        Act::RepairLink { stores } => {
            cuts_of(site, stores).into_iter().for_each(|(one, other)| site.set_cut(one, other, false))
        }
        Act::AddServer { labels } => {
            let spare =
                site.machines.iter_mut().find(|machine| machine.state == State::Spare).expect("it was possible");
            spare.commission(labels.get("zone").and_then(|zone| zone.chars().next()));
        }
        Act::StartReplicator => idle_replicators(site).into_iter().for_each(|place| site.services[place].start()),
        _ => {}
    }
}
