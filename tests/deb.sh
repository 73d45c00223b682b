#!/usr/bin/env bash
# usage: tests/deb.sh PACKAGE [OLDER_PACKAGE]      as root on x86-64; `make deb-test` makes the package, and calls this
#
# Tries the Debian package under systemd, in a virtual machine without a network. Without an older package, the upgrade
# installs the same one again. The system is made once, in target/debootstrap-systemd.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/..")
system=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")/debootstrap-systemd

LONGEST_SECONDS=1800

refuse() { echo "deb-test: $*" >&2; exit 1; }

[ "$(id -u) $(uname -m)" = '0 x86_64' ] || refuse 'run it as root, on x86-64'
"$repository/scripts/debian-system" "$system" systemd-sysv,udev,adduser,logrotate,linux-image-cloud-amd64
work=$(mktemp -d "$system.XXXXXX")
trap 'rm -rf "$work"' EXIT
root=$work/root
cp -al "$system" "$root"
cp "$1" "$root/root/new.deb"
cp "${2:-$1}" "$root/root/old.deb"
cp "$repository/tests/deb-guest.sh" "$root/root"
cat >"$root/etc/systemd/system/trial.service" <<'END'
[Unit]
After=multi-user.target
FailureAction=poweroff-force
[Service]
ExecStart=/bin/bash /root/deb-guest.sh
StandardOutput=file:/dev/ttyS0
END
ln -s ../trial.service "$root/etc/systemd/system/multi-user.target.wants"
ln -s /dev/null "$root/etc/systemd/system/serial-getty@ttyS0.service"
mke2fs -q -t ext4 -d "$root" "$work/disk" 16G >/dev/null

# Without KVM: inside another virtual machine it may open, and then stop the guest at an instruction that it lacks.
timeout $LONGEST_SECONDS qemu-system-x86_64 -accel tcg -cpu max -m 2G -nic none -display none -serial stdio \
    -drive "file=$work/disk,format=raw,if=virtio" -kernel "$root"/boot/vmlinuz-* -initrd "$root"/boot/initrd.img-* \
    -append 'root=/dev/vda rw console=ttyS0 quiet' </dev/null | sed -u 's,\r,,g' | tee "$work/said"
grep -qx '== all steps have passed' "$work/said" || refuse 'a step has failed'
