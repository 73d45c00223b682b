#!/usr/bin/env bash
# Watches a playground with the configuration beside this file, until the playground ends: playground.sh COMMAND…, where
# the command is `raftyard playground` with its flags. PROMETHEUS_PORT is the first port that is tried.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
dir=$(mktemp -d)
playground='' prometheus='' watcher=''

stop() {
  trap '' INT TERM
  kill $watcher $prometheus 2>/dev/null || true
  wait
  rm -rf "$dir"
}
trap stop EXIT
# Ctrl-C reaches the playground without help; at a second signal it would end at once.
trap : INT
trap 'kill $playground 2>/dev/null || true' TERM

port=${PROMETHEUS_PORT:-9090}
while (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do port=$((port + 1)); done

# A playground does not last long, so it is scraped more often; and it may listen elsewhere than the files say.
configure() {
  local script='s/_interval: 15s/_interval: 2s/' nth=0 address
  for address; do script+="; s|127.0.0.1:2018$((++nth))/targets?cluster=raftyard|$address/targets?cluster=playground|"; done
  sed "$script; /cluster=raftyard/d" "$here/prometheus.yml" >"$dir/prometheus.yml"
}
configure
cp "$here/recording.yml" "$here/alerts.yml" "$dir"
prometheus --config.file="$dir/prometheus.yml" --storage.tsdb.path="$dir/data" --web.listen-address="127.0.0.1:$port" \
  --web.external-url="http://127.0.0.1:$port" --web.user-assets="$here/../../docs" 2>"$dir/prometheus.log" &
prometheus=$!

# The addresses for status requests in what the playground says, behind this beginning of a line.
addresses() {
  sed -n "s|^$1\([^ ]*\).*|\1|p" "$dir/said"
}

watch() {
  until grep -q '^coordinator: ' "$dir/said" && grep -q 'Server is ready' "$dir/prometheus.log"; do sleep 0.2; done
  configure $(addresses ' *[0-9]*  [a-z][a-z]*   *127.0.0.1:[0-9]*   *')
  kill -HUP "$prometheus"
  # A hosted coordinator's metrics are among those of its store.
  grep -q '^the stores host' "$dir/said" ||
    echo "- {labels: {cluster: playground}, targets: ['$(addresses 'coordinator: .*http://')']}" >"$dir/coordinators.yml"
}

cat <<TEXT
Prometheus  http://127.0.0.1:$port/alerts (its log: $dir/prometheus.log)
Grafana     add a data source of the type Prometheus with this address, then import etc/grafana/*.json
            (Dashboards > New > Import). Debian has no package of it: see https://grafana.com/grafana/download
Try         kill 2 at the prompt: an alert fires half a minute later
Ctrl-C      ends all of it

TEXT

: >"$dir/said"
watch &
watcher=$!
# Without `<&0` a process in the background gets no input.
"$@" <&0 > >(tee -i "$dir/said") &
playground=$!

status=0
while kill -0 "$playground" 2>/dev/null; do
  status=0
  wait "$playground" || status=$?
done
exit "$status"
