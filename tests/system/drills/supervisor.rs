//! What systemd does when a process ends. The rules come from the units of the Debian package.

use std::process::ExitStatus;
use std::time::Duration;

use super::machine::State;

/// The text of a unit, followed by that of its environment file.
#[derive(Clone, Copy)]
pub struct Unit(&'static str);

impl Unit {
    pub const SERVER: Self = Self(include_str!("../../../etc/debian/raftyard@.service"));
    pub const REPLICATOR: Self = Self(concat!(
        include_str!("../../../etc/debian/raftyard-standby.service"),
        include_str!("../../../etc/debian/standby.env")
    ));
    pub const BACKUP: Self = Self(concat!(
        include_str!("../../../etc/debian/raftyard-backup.service"),
        include_str!("../../../etc/debian/backup.env")
    ));

    fn value(self, key: &str) -> &'static str {
        let found = self.0.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        found.unwrap_or_else(|| panic!("the unit lacks {key}"))
    }

    /// The flags that the package gives to a replicator or a log backup.
    pub fn arguments(self) -> impl Iterator<Item = &'static str> {
        self.value("ARGUMENTS").split_whitespace()
    }

    /// What becomes of a process that has just ended with this status.
    pub fn state_after(self, status: ExitStatus, now: Duration) -> State {
        let is_wanted = match self.value("Restart") {
            "always" => true,
            "on-failure" => !status.success(),
            other => panic!("the drills do not know Restart={other}"),
        };
        let mut prevented = self.value("RestartPreventExitStatus").split(' ');
        if !is_wanted || prevented.any(|code| code.parse().ok() == status.code()) {
            return State::Off;
        }
        State::Restarting(now + Duration::from_secs(self.value("RestartSec").parse().unwrap()))
    }
}

#[test]
fn only_a_failure_that_may_pass_is_followed_by_a_start() {
    use std::os::unix::process::ExitStatusExt;

    let is_started = |unit: Unit, raw| unit.state_after(ExitStatus::from_raw(raw), Duration::ZERO) != State::Off;
    let after_codes = |unit| [0, 1, 2, 4].map(|code| is_started(unit, code << 8));
    assert_eq!(after_codes(Unit::SERVER), [false, true, false, true]);
    assert_eq!(after_codes(Unit::REPLICATOR), [true, true, false, false]);
    assert_eq!(after_codes(Unit::BACKUP), [true, true, false, true]);
    assert!(is_started(Unit::SERVER, libc::SIGKILL));
}
