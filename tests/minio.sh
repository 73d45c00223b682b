#!/usr/bin/env bash
# usage: unshare --net --pid --kill-child --mount-proc tests/minio.sh PROGRAM MINIO; `make minio` does that
#
# Makes a backup and a log backup in MinIO, with TLS, and restores both. MinIO is killed during each command.
set -Eeuo pipefail
[ $$ = 1 ] || { echo 'run it by make minio' >&2; exit 1; }
program=$(realpath "$1") minio=$(realpath "$2")
work=$(mktemp -d)
trap 'kill -KILL $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$work"' EXIT
trap '{ echo "FAILED: $BASH_COMMAND"; tail -n 10 ./*.log; } >&2' ERR
cd "$work"
ip link set lo up

LONGEST_SECONDS=400
OUTAGE_SECONDS=8

unset "${!AWS_@}" "${!RAFTYARD_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export AWS_ACCESS_KEY_ID=raftyard AWS_SECRET_ACCESS_KEY=only-for-this-test AWS_REGION=us-east-1
export AWS_ENDPOINT_URL=https://127.0.0.1:9000 SSL_CERT_FILE=$work/certs/ca.pem

wait_for() { until "$@" >/dev/null 2>&1; do ((SECONDS < LONGEST_SECONDS)) && sleep 0.1 || return; done; }
# ctl CLUSTER WORDS…
ctl() { timeout $LONGEST_SECONDS "$program" ctl --pd "127.0.0.1:2016$1" "${@:2}"; }
# Writes COUNT values of 1,000 bytes that hardly compress.
fill() { head -c $(($2 * 750)) /dev/urandom | base64 -w 1000 | nl -w 1 -s , | sed "s,^,$1/," | ctl 1 import --no-header -; }
# equals CLUSTER COUNT: it has the keys of the first cluster, and so many.
equals() { ctl 1 export - >wanted && ctl "$1" export - >found && cmp wanted found && [ "$(wc -l <found)" = "$2" ]; }
has_objects() { (($(find "s3/bucket/$1" -name xl.meta | wc -l) >= $2)); }

start_minio() {
    MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY MINIO_UPDATE=off MINIO_BROWSER=off \
        "$minio" server s3 --address 127.0.0.1:9000 --certs-dir tls >>minio.log 2>&1 &
    service=$!
    wait_for curl -f --cacert certs/ca.pem $AWS_ENDPOINT_URL/minio/health/cluster
}

# begin NAME CLUSTER WORDS… starts a command of `ctl backup`.
begin() {
    printf '\n$ raftyard ctl backup %s\n' "${*:3}"
    log=$1.log
    timeout $LONGEST_SECONDS "$program" ctl --pd "127.0.0.1:2016$2" backup "${@:3}" --key-file key >"$log" 2>&1 &
    command=$!
}

# Kills MinIO, runs its arguments, and starts MinIO again when the command has met the outage.
outage() {
    local lines
    lines=$(wc -l <"$log")
    kill -KILL $service
    wait $service 2>/dev/null || true
    "$@"
    sleep $OUTAGE_SECONDS
    wait_for awk "NR > $lines && /is repeated/ { found = 1 } END { exit !found }" "$log"
    start_minio
}

end() { wait $command; cat "$log"; }

"$program" cert create >/dev/null
install -D certs/server.pem tls/public.crt
install -D certs/server-key.pem tls/private.key
od -An -tx1 -N 32 /dev/urandom | tr -d ' \n' >key
mkdir -p s3/bucket
start_minio
"$minio" --version | sed -n 1p
for cluster in 1 2 3; do
    "$program" server --single --api txn --addr 127.0.0.1:2016$cluster --status-addr 127.0.0.1:2018$cluster --data-dir $cluster \
        --log-file $cluster.log >/dev/null &
    wait_for ctl $cluster health
done
fill a 150000

begin create 1 create s3://bucket/full --rate 10MB
wait_for has_objects full 3
outage
end
begin restore 2 restore s3://bucket/full --rate 10MB --workers 1
wait_for sh -c "'$program' ctl --pd 127.0.0.1:20162 kv scan --limit 1 | grep -q a/"
outage
end
equals 2 150000
echo 'ok: the restored keys are equal'

begin follow 1 follow s3://bucket/log --every 1s
wait_for grep -q 'saved up to' follow.log
fill b 5000
outage fill c 5000
ctl 1 kv delete a/1
written=$(date -u +%FT%T.%3NZ)
is_saved() { [[ $(ctl 1 backup list s3://bucket/log --key-file key | awk '/^generation-000001/ { print $3 }') > $written ]]; }
wait_for is_saved
kill $command
cat follow.log
begin verify 1 verify s3://bucket/log --against-cluster
end
begin replay 3 restore s3://bucket/log
end
equals 3 159999
echo 'ok: the log backup has the writes of the outage'
