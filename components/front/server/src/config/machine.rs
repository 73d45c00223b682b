//! The cores and the memory that this process may use.

use std::fs;
use std::path::{Path, PathBuf};

/// The memory of a system that does not tell.
const ASSUMED_MEMORY_BYTES: u64 = 4 << 30;

/// What a process may use, within the limits of its container or service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// Processor cores.
    pub cores: usize,
    /// Memory.
    pub memory_bytes: u64,
}

impl Machine {
    /// Asks the system.
    pub fn of_process() -> Self {
        let memory = memory_bytes(&read_text);
        Self { cores: runtime::spawn::cores(), memory_bytes: memory.unwrap_or(ASSUMED_MEMORY_BYTES) }
    }

    /// The part for one of several stores in a process.
    #[must_use]
    pub fn shared_by(self, stores: usize) -> Self {
        let stores = stores.max(1);
        Self { cores: self.cores.div_ceil(stores), memory_bytes: self.memory_bytes / stores as u64 }
    }
}

/// A file of the kernel; empty if it does not exist. Names of mount points and groups may be in any encoding.
fn read_text(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// The least of the machine's memory and the limits of the process's control group and of all groups above it.
fn memory_bytes(read: &dyn Fn(&Path) -> String) -> Option<u64> {
    let [info, groups, mounts] =
        ["/proc/meminfo", "/proc/self/cgroup", "/proc/self/mountinfo"].map(|path| read(path.as_ref()));
    let kib =
        info.lines().find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok());
    let limits = mounts.lines().filter_map(|mount| group_limit(mount, &groups, read));
    limits.chain(kib.map(|kib| kib.saturating_mul(1024))).min()
}

/// The limit that a line of `mountinfo` leads to, if the line is of control groups for memory.
fn group_limit(mount: &str, groups: &str, read: &dyn Fn(&Path) -> String) -> Option<u64> {
    let (place, kind) = mount.split_once(" - ")?;
    let (controller, files): (_, &[_]) = match kind.split(' ').next()? {
        "cgroup2" => ("", &["memory.max", "memory.high"]),
        "cgroup" => ("memory", &["memory.limit_in_bytes", "memory.stat"]),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(Path::new(group))
    })?;
    // A container may have only its own part of the tree mounted.
    let mut fields = place.split(' ').map(|field| field.replace("\\040", " ").replace("\\134", "\\"));
    let root = fields.nth(3)?;
    let directory = PathBuf::from(fields.next()?);
    let groups = group.strip_prefix(root).ok()?.ancestors();
    let paths =
        groups.map(|group| directory.join(group)).flat_map(|group| files.iter().map(move |file| group.join(file)));
    // This line of the statistics also knows the groups above the mounted part.
    let limit = |line: &str| line.trim_start_matches("hierarchical_memory_limit ").parse().ok();
    paths.filter_map(|path| read(&path).lines().find_map(limit)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(groups: &str, mounts: &str, limits: &[(&str, &str)]) -> Option<u64> {
        let system =
            [("/proc/meminfo", "MemTotal:    8 kB\n"), ("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)];
        memory_bytes(&|path| {
            system.iter().chain(limits).filter(|file| path == Path::new(file.0)).map(|file| file.1).collect()
        })
    }

    #[test]
    fn the_least_limit_above_the_process_counts() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / /cg rw shared:4 - cgroup2 cgroup2 rw";
        let limits = [("/cg/a/b/memory.max", "max\n"), ("/cg/a/memory.max", "512\n"), ("/cg/c/memory.high", "100\n")];
        let found = ["0::/a/b", "0::/c", "0::/d", "no group"].map(|groups| memory(groups, mounts, &limits));
        assert_eq!(found, [512, 100, 8192, 8192].map(Some));
        assert_eq!(memory("0::/", mounts, &[("/cg/memory.max", "512")]), Some(512), "in a namespace");
        assert_eq!(memory_bytes(&|_| String::new()), None);
    }

    #[test]
    fn a_mount_point_in_latin_1_hides_no_limit() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let mounts = b"1 0 8:1 / /gr\xFCn rw - ext4 /dev/a rw\n2 1 0:2 / /cg rw - cgroup2 cgroup2 rw";
        fs::write(&file, mounts).expect("a temporary file");
        assert_eq!(memory("0::/", &read_text(file.path()), &[("/cg/memory.max", "512")]), Some(512));
    }

    #[test]
    fn a_container_may_have_a_part_of_the_first_version_of_groups() {
        let groups = "5:cpu:/\n4:memory:/box/7\n0::/";
        let mounts = "2 1 0:2 /box/7 /cg ro - cgroup cgroup rw,memory";
        let found = ["512\n", "9223372036854771712\n"]
            .map(|limit| memory(groups, mounts, &[("/cg/memory.limit_in_bytes", limit)]));
        assert_eq!(found, [Some(512), Some(8192)]);
        let statistics = ("/cg/memory.stat", "cache 4\nhierarchical_memory_limit 256\nhierarchical_memsw_limit 9\n");
        assert_eq!(memory(groups, mounts, &[statistics]), Some(256), "the limit of a pod");
        let groups = r"4:memory:/a\x2db c";
        let mounts = r"2 1 0:2 /a\134x2db\040c /cg ro - cgroup cgroup rw,memory";
        assert_eq!(memory(groups, mounts, &[statistics]), Some(256), "a name with escapes");
    }
}
