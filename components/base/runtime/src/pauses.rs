//! Whether this machine can stand still without its clocks showing it, which leases cannot tolerate (P3).
//!
//! That holds for every virtual machine. The clock in use tells nothing: Linux prefers the processor's counter where
//! the host offers it, and that counter also stands still between a snapshot and its restore.

use std::fs::File;
use std::io::Read;

/// How much of a file is read. `/proc/cpuinfo` repeats itself for each processor, and each part takes time.
const MAX_BYTES: u64 = 16 << 10;

/// Files of the system, each with the words that it has only in a virtual machine. Arm processors have no flag for
/// that, so the firmware's names count too.
const SIGNS: &[(&str, &[&str])] = &[
    ("/proc/cpuinfo", &["hypervisor"]),
    ("/sys/devices/system/clocksource/clocksource0/available_clocksource", &["kvm-clock", "xen", "hyperv"]),
    ("/sys/hypervisor/type", &["xen"]),
    ("/proc/device-tree/compatible", &["dummy-virt"]),
    ("/sys/class/dmi/id/product_name", &["KVM", "QEMU", "VMware", "Virtual", "Compute Engine", "OpenStack"]),
    ("/sys/class/dmi/id/sys_vendor", &["QEMU", "Amazon EC2"]),
];

/// What shows that this is a virtual machine, for a log; `None` on a real machine.
pub fn hypervisor() -> Option<String> {
    find_sign(|path| {
        let mut bytes = Vec::new();
        File::open(path).ok()?.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    })
}

fn find_sign(read: impl Fn(&str) -> Option<String>) -> Option<String> {
    SIGNS.iter().find_map(|(path, words)| {
        let text = read(path)?;
        words.iter().find(|word| text.contains(**word)).map(|word| format!("{word} in {path}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sign on a machine whose files, by the ends of their paths, have these texts.
    fn sign(files: &[(&str, &str)]) -> Option<String> {
        find_sign(|path| files.iter().find(|(end, _)| path.ends_with(end)).map(|(_, text)| (*text).to_owned()))
    }

    #[test]
    fn a_guest_is_found_with_any_clock() {
        let on_tsc = [("cpuinfo", "flags\t: fpu tsc hypervisor lahf_lm\n"), ("available_clocksource", "tsc acpi_pm\n")];
        assert_eq!(sign(&on_tsc).as_deref(), Some("hypervisor in /proc/cpuinfo"));
        for file in [
            ("available_clocksource", "tsc kvm-clock acpi_pm\n"),
            ("available_clocksource", "hyperv_clocksource_tsc_page arch_sys_counter\n"),
            ("hypervisor/type", "xen\n"),
            ("compatible", "linux,dummy-virt\0"),
            ("product_name", "KVM Virtual Machine\n"),
        ] {
            assert!(sign(&[("cpuinfo", "Features\t: fp asimd\n"), file]).is_some(), "{file:?}");
        }
    }

    #[test]
    fn a_real_machine_shows_no_sign() {
        let files = [
            ("cpuinfo", "flags\t: fpu tsc vmx\naddress sizes\t: 46 bits physical, 48 bits virtual\n"),
            ("available_clocksource", "tsc hpet acpi_pm\n"),
            ("product_name", "PowerEdge R650\n"),
        ];
        assert_eq!(sign(&files), None);
        assert_eq!(sign(&[]), None);
    }
}
