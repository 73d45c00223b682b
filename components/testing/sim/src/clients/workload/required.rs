//! Tasks that must succeed: the probes of regions, and the last read of every register.

use types::{ColumnFamily, KeyRange};

use super::layout;
use super::report::ProbeReport;
use super::shared::{Mode, WorkloadState};
use super::task::Task;
use crate::history::RegisterKind;

/// A task that is repeated until it succeeds.
#[derive(Clone, Debug)]
pub struct RequiredTask {
    /// The task.
    pub task: Task,
    /// The target of its probe, if it has one.
    pub probe: Option<Probed>,
}

/// A range that is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probed {
    /// The number of the probe. Results of an older probe do not count.
    pub round: u64,
    /// The range's index in the list.
    pub index: usize,
}

impl WorkloadState {
    pub fn begin_probe(&mut self, regions: &[KeyRange]) {
        self.mode = Mode::Required;
        self.probe_round += 1;
        self.required.retain(|required| required.probe.is_none());
        self.probed.clear();
        for (index, range) in regions.iter().enumerate() {
            let key = layout::key_in(range, "probe");
            let family = ColumnFamily::Default;
            let register = match self.history.owner(family, &key).flatten() {
                Some(register) => register,
                None => self.history.add(RegisterKind::Plain, family, vec![key]),
            };
            self.probed.push((range.clone(), Some("no client has tried it".to_owned())));
            let task = Task::Put { register, value: self.values.unique() };
            self.required.push_back(RequiredTask { task, probe: Some(Probed { round: self.probe_round, index }) });
        }
    }

    /// A required task has succeeded, or must be repeated.
    pub fn required_ended(&mut self, required: RequiredTask, done: Result<(), &str>) {
        let RequiredTask { mut task, probe } = required;
        match (done, &mut task) {
            (Ok(()), Task::Put { register, .. }) if probe.is_some() => {
                let task = Task::Get { register: *register, key: 0 };
                self.required.push_front(RequiredTask { task, probe });
            }
            (Ok(()), _) => self.probed(probe, None),
            (Err(why), task) => {
                self.probed(probe, Some(why));
                // What became of the old value is not known.
                if let Task::Put { value, .. } = task {
                    *value = self.values.unique();
                }
                if self.mode == Mode::Required {
                    self.required.push_back(RequiredTask { task: task.clone(), probe });
                }
            }
        }
    }

    fn probed(&mut self, probe: Option<Probed>, silence: Option<&str>) {
        let of_this_round = probe.filter(|probe| probe.round == self.probe_round);
        if let Some((_, told)) = of_this_round.and_then(|probe| self.probed.get_mut(probe.index)) {
            *told = silence.map(str::to_owned);
        }
    }

    pub fn probe_report(&self) -> ProbeReport {
        let mut report = ProbeReport::default();
        for (range, silence) in &self.probed {
            match silence {
                None => report.served.push(range.clone()),
                Some(why) => report.silent.push((range.clone(), why.clone())),
            }
        }
        report
    }
}
