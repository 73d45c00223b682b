#!/usr/bin/env bash
# usage: tests/dist.sh ARCHIVE      as root; `make dist-test` makes the archive, and calls this
#
# Tries an archive in two roots: a system from debootstrap, where the first commands of docs/install.md are typed, and a
# root with nothing but the archive. The system is made once, in target/debootstrap.
set -euo pipefail
archive=$(realpath "$1")
repository=$(realpath "$(dirname "$0")/..")
system=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")/debootstrap

MOST_COMMANDS=10
LONGEST_SECONDS=300

refuse() { echo "dist-test: $*" >&2; exit 1; }

# isolated ROOT COMMAND… gives the command a network of its own, and ROOT a /proc. All its processes and mounts end with
# it.
isolated() {
    timeout --signal KILL $LONGEST_SECONDS unshare --net --pid --kill-child --mount-proc="$1/proc" \
        env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -c 'ip link set lo up && exec "$@"' isolated "${@:2}" </dev/null
}

# The first block of the page, with one command in each line.
commands() {
    awk '/^```/ { if (++fences == 2) exit; next } fences == 1 { if (sub(/\\$/, "")) printf "%s", $0; else print }' \
        "$repository/docs/install.md"
}

# Types the commands of the file `commands`. Like a person, it waits for the answer of the watch before it goes on.
type_commands() {
    said() { until grep -qE "$1" /root/said; do sleep 0.1; done; }
    mapfile -t lines </root/commands
    for line in "${lines[@]}"; do
        printf '\n$ %s\n' "$line"
        eval "$line"
        [[ $line != */v3/watch* ]] || said '"created": ?true'
    done
    said '"events":.*"value": ?"YmFy"'
    # The etcd port must demand the client's certificate.
    if curl -s --cacert certs/ca.pem https://127.0.0.1:23791/v3/kv/range -d '{"key": "Zm9v"}' | grep YmFy; then exit 1; fi
    printf '\n$ raftyard ctl store\n'
    raftyard ctl store
    # shellcheck disable=SC2046
    kill $(jobs -p)
    wait
}

try_page() {
    local root=$work/system count status=0
    cp -a "$system" "$root"
    [ -z "$(find "$root/usr/bin" -name cc -o -name 'gcc*' -o -name 'clang*' -o -name rustc)" ] || refuse 'the system has a compiler'
    cp "$archive" "$archive.sha256" "$root/root"
    (cd "$root/root" && sha256sum -c ./*.sha256)
    commands >"$root/root/commands"
    count=$(wc -l <"$root/root/commands")
    [ "$count" -le $MOST_COMMANDS ] || refuse "the page has $count commands, and may have $MOST_COMMANDS"
    isolated "$root" chroot "$root" bash -ec "$(declare -f type_commands); cd; type_commands" >>"$root/root/said" 2>&1 || status=$?
    cat "$root/root/said"
    [ $status = 0 ] || refuse "the commands of the page have failed, or have taken more than $LONGEST_SECONDS seconds"
    grep -qE '"kvs":.*"value": ?"YmFy"' "$root/root/said" || refuse 'curl has not read the value'
    [ "$(grep -cE ' Up +127.0.0.1:2016[123] ' "$root/root/said")" = 3 ] || refuse 'the cluster does not have three stores'
    echo "== $count commands: three servers with TLS, a key by curl, and a watch"
}

# Writes a key to a server that only /etc/hosts names.
put_by_name() {
    chroot "$1" raftyard server --single --api txn --data-dir /data --log-file /log >"$1/said" &
    until grep -qs 'raftyard ctl' "$1/said"; do sleep 0.1; done
    chroot "$1" raftyard ctl --pd store.test:20160 kv put foo bar
}

# Such a root has no C library, so it also stands for Alpine and for systems with an older glibc.
try_alone() {
    local root=$work/alone file
    mkdir -p "$root"/{dev,etc,proc,root,tmp}
    cp -a "$system"/dev/{null,urandom} "$root/dev"
    tar -xzf "$archive" -C "$root" --strip-components 1
    for file in man/man1/raftyard.1.gz bash-completion/completions/raftyard doc/raftyard/{LICENSE,licences.txt,docs/install.md}; do
        [ -s "$root/share/$file" ] || refuse "the archive lacks share/$file"
    done
    # The program must not ask for the plug-in that this file names.
    echo 'hosts: myhostname' >"$root/etc/nsswitch.conf"
    echo '127.0.0.1 store.test' >"$root/etc/hosts"
    isolated "$root" chroot "$root" raftyard playground --load 10000 --exit | grep 'read back 10000 keys' ||
        refuse 'the playground has failed without libraries'
    isolated "$root" bash -ec "$(declare -f put_by_name); put_by_name \"\$0\"" "$root" || refuse 'no key was put by the name of a host'
    echo '== the program runs without any library, and finds a host by its name'
}

[ "$(id -u)" = 0 ] || refuse 'run it as root'
command -v ip >/dev/null || refuse 'ip is missing: install iproute2'
"$repository/scripts/debian-system" "$system" curl
work=$(mktemp -d "$system.XXXXXX")
trap 'rm -rf "$work"' EXIT
try_page
try_alone
