//! What systemd does when a server ends. The rules come from the unit of the Debian package.

use std::process::ExitStatus;
use std::time::Duration;

const UNIT: &str = include_str!("../../../etc/debian/raftyard@.service");

fn value(key: &str) -> &'static str {
    let found = UNIT.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    found.unwrap_or_else(|| panic!("the unit lacks {key}"))
}

/// The time until the next start of a server that has ended with this status. `None` if the server stays off.
pub fn restart_delay(status: ExitStatus) -> Option<Duration> {
    let is_wanted = match value("Restart") {
        "always" => true,
        "on-failure" => !status.success(),
        other => panic!("the drills do not know Restart={other}"),
    };
    let is_prevented = value("RestartPreventExitStatus").split(' ').any(|code| code.parse().ok() == status.code());
    (is_wanted && !is_prevented).then(|| Duration::from_secs(value("RestartSec").parse().unwrap()))
}

#[test]
fn only_a_failure_that_may_pass_is_followed_by_a_start() {
    use std::os::unix::process::ExitStatusExt;

    let [success, failure, refusal] = [0, 1, 2].map(|code| restart_delay(ExitStatus::from_raw(code << 8)));
    let kill = restart_delay(ExitStatus::from_raw(libc::SIGKILL));
    assert_eq!((success, refusal), (None, None));
    assert!(failure.is_some() && kill == failure);
}
