#!/usr/bin/env bash
# The steps of tests/deb.sh inside the virtual machine. It runs at each boot.
set -Eeuo pipefail
trap 'echo "FAILED: $BASH_COMMAND"; journalctl -n 20 --no-pager -u "raftyard*"' ERR
export DEBIAN_FRONTEND=noninteractive
config=/etc/raftyard/raftyard.toml data=/var/lib/raftyard/store server=raftyard@server

typed() { echo "\$ $*"; "$@"; }
property() { systemctl show --value -p "$1" "${2:-$server}"; }
is() { [ "$(property "$1" "${3:-}")" = "$2" ]; }
wait_for() { until "$@" >/dev/null 2>&1; do ((SECONDS < 600)) && sleep 1 || return; done; }
has() { wait_for raftyard ctl kv get "$1"; [ "$(raftyard ctl kv get "$1")" = "$2" ]; echo "ok: $1 is $2"; }
install() { typed dpkg --force-confold -i "/root/$1.deb" | sed -n '1p;/^Unpacking/p'; }
journal_has() { [[ $(journalctl -b -u "$1") = *"$2"* ]]; }

# The server ends with this text, and systemd does not start it again.
refused() {
    systemctl restart $server
    wait_for is ActiveState failed
    # Longer than RestartSec.
    sleep 7
    is ActiveState failed
    is NRestarts 0
    is ExecMainStatus 2
    journalctl -b -u $server -o cat | grep -F "$1" | tail -n 1
    echo "ok: status 2, and no restart"
}

install_and_write() {
    install old
    [ -z "$(systemctl list-units --no-legend 'raftyard*')" ]
    sed -i 's/^single = false/single = true/; /^pd-endpoints/d; s/^api = .*/api = "txn"/' $config
    typed systemctl enable --now $server
    wait_for raftyard ctl kv put fruit apple
    has fruit apple
    typed systemctl start reboot.target
}

upgrade_and_lose_power() {
    has fruit apple
    local process
    process=$(property MainPID)
    install new
    is MainPID "$process"
    typed systemctl restart $server
    has fruit apple
    [ "$(readlink "/proc/$(property MainPID)/exe")" = /usr/bin/raftyard ]
    typed raftyard --version
    wait_for raftyard ctl upgrade finish --yes
    typed raftyard ctl upgrade status

    typed systemctl enable --now raftyard-backup raftyard-standby
    wait_for journal_has raftyard-backup 'saved up to'
    wait_for journal_has raftyard-standby 'this cluster is a primary'
    echo 'ok: the log backup saves, and the replicator waits'

    process=$(property MainPID)
    typed logrotate --force /etc/logrotate.d/raftyard
    wait_for sh -c "ls -l /proc/$process/fd | grep -q 'server.log$'"
    is MainPID "$process"
    typed systemctl kill --signal KILL $server
    wait_for is NRestarts 1
    has fruit apple
    sync
    typed raftyard ctl kv put colour green
    echo '== a reset, without a sync'
    echo b >/proc/sysrq-trigger
}

refuse_and_remove() {
    has colour green
    wait_for journal_has raftyard-backup 'saved up to'
    cp $config $data/ROLE /root

    echo '== an unknown setting'
    echo 'colour = 1' >>$config
    refused RY-SERVER-001
    echo '== another kind of cluster'
    sed 's/^api = .*/api = "raw"/' /root/raftyard.toml >$config
    refused RY-SERVER-012
    cp /root/raftyard.toml $config
    echo '== data of a later release'
    echo 'store of a newer release (level 99: use a newer build)' >$data/ROLE
    refused RY-SERVER-007
    cat /root/ROLE >$data/ROLE

    echo '== a port in use'
    raftyard coordinator --addr 127.0.0.1:20160 --data-dir /root/other >/dev/null 2>&1 &
    wait_for bash -c ': </dev/tcp/127.0.0.1/20160'
    systemctl restart $server
    wait_for is NRestarts 2
    kill $!
    has fruit apple

    typed dpkg --purge raftyard
    [ -z "$(systemctl list-units --no-legend --state active,activating 'raftyard*.service')" ]
    [ -z "$(find /etc/systemd -name 'raftyard*')" ]
    [ ! -e /usr/bin/raftyard ]
    install new
    cp /root/raftyard.toml $config
    typed systemctl start $server
    has fruit apple
    has colour green
    echo '== all steps have passed'
    systemctl start poweroff.target
}

echo >>/root/boots
boot=$(wc -l </root/boots)
steps=(install_and_write upgrade_and_lose_power refuse_and_remove)
echo "== boot $boot, $(systemctl --version | sed -n 1p)"
"${steps[boot - 1]}"
