//! Choosing what to do next.

use routes::RangeWalk;
use types::seed::Rng;

use super::shared::WorkloadState;
use super::task::{Task, TaskKind};
use super::verdict;
use crate::check::linearizability::Verdict;
use crate::history::{RegisterId, RegisterKind};

/// How often a client draws before it asks for a timestamp instead.
const MAX_DRAWS: u32 = 16;

impl WorkloadState {
    /// Something to do.
    pub fn pick(&mut self, rng: &mut Rng) -> Task {
        for _ in 0..MAX_DRAWS {
            if let Some(task) = self.draw(rng) {
                return task;
            }
        }
        Task::Timestamps { count: 1 }
    }

    fn draw(&mut self, rng: &mut Rng) -> Option<Task> {
        let kind = TaskKind::draw(rng);
        match kind {
            TaskKind::Scan => {
                let (family, range) = self.layout.pick_range(rng);
                return Some(Task::Scan {
                    family,
                    walk: RangeWalk::new(range, false),
                    limit: 1 + rng.below(64) as usize,
                });
            }
            TaskKind::Timestamps => return Some(Task::Timestamps { count: 1 + rng.below(9) as u32 }),
            TaskKind::Ids => return Some(Task::Ids { count: 1 + rng.below(9) as u32 }),
            TaskKind::Put | TaskKind::Delete | TaskKind::Get | TaskKind::Swap | TaskKind::Count => {}
        }
        let (slot, register) = self.layout.pick(rng, |register| kind.suits(register))?;
        let register = self.usable(slot, register)?;
        Some(match kind {
            TaskKind::Put => Task::Put { register, value: self.values.unique() },
            TaskKind::Delete => Task::Delete { register, as_range: rng.one_in(2) },
            TaskKind::Swap | TaskKind::Count => Task::Swap { register, swap: None },
            _ => {
                let keys = self.history.register(register).keys.len() as u64;
                Task::Get { register, key: rng.below(keys) as usize }
            }
        })
    }

    /// The register, or a fresh one when it is full; `None` while it is too busy.
    fn usable(&mut self, slot: usize, id: RegisterId) -> Option<RegisterId> {
        let register = self.history.register(id);
        let deletes = matches!(register.kind, RegisterKind::Deletable | RegisterKind::Expiring | RegisterKind::Group);
        if deletes && register.users >= self.config.users_per_deletable {
            return None;
        }
        if register.operations.len() < self.config.operations_per_register {
            return Some(id);
        }
        if register.users > 0 {
            return None;
        }
        let result = verdict::check_register(register);
        let result = result.map(|verdict| self.tally.undecided_registers += u64::from(verdict == Verdict::Undecided));
        self.note(result);
        self.tally.retired_registers += 1;
        self.history.retire(id);
        Some(self.layout.renew(slot, &mut self.history))
    }

    /// What a swap puts in the place of what was found.
    pub fn successor(&mut self, kind: RegisterKind, found: Option<u64>, rng: &mut Rng) -> Option<u64> {
        match kind {
            RegisterKind::Counter => Some(found.unwrap_or(0) + 1),
            RegisterKind::Deletable | RegisterKind::Expiring if found.is_some() && rng.one_in(4) => None,
            RegisterKind::Plain | RegisterKind::Deletable | RegisterKind::Expiring | RegisterKind::Group => {
                Some(self.values.unique())
            }
        }
    }
}
