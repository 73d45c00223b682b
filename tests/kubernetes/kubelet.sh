#!/usr/bin/env bash
# usage: tests/kubernetes/node.sh PROGRAM "$PWD/tests/kubernetes/kubelet.sh" MINIO; `make kubelet` does that
#
# Follows the manual on a real node, with the files of etc/kubernetes: a first start, a log backup, a rolling restart
# under load, and a store that hangs. Then the cluster is deleted, and its backup is restored into a cluster with TLS
# and rights.
set -Eeuo pipefail
repository=$(realpath "$(dirname "$0")/../..")
minio=$1
trap '{ echo "FAILED: $BASH_COMMAND"; kubectl get pods,events; kubectl logs --prefix --tail 10 -l app.kubernetes.io/name; } >&2' ERR

WAIT_SECONDS=300
SERVERS=(-l app.kubernetes.io/name=raftyard)
image=$(sed -n 's/^ *image: //p' "$repository/etc/kubernetes/raftyard.yml")

# block PAGE HEADING [NUMBER] prints a block of commands from a section of the manual, by default the first one.
block() {
    awk -v heading="## $2" -v wanted="${3:-1}" '/^## / { ours = $0 == heading }
        ours && /^```/ { code = !code; number += code; next } ours && code && number == wanted' "$repository/docs/$1" | grep .
}
# Shows commands, and runs them.
type_in() { printf '\n$ %s\n' "$1"; eval "$1"; }
wait_for() {
    local end=$((SECONDS + WAIT_SECONDS))
    until "$@" >/dev/null 2>&1; do ((SECONDS < end)) && sleep 1 || return; done
}
ctl() { kubectl exec -i raftyard-0 -- raftyard ctl "$@"; }
# pods FIELD prints that field of each server's pod.
pods() { kubectl get pods "${SERVERS[@]}" -o jsonpath="{.items[*]$1}"; }
# are FIELD VALUES
are() { [ "$(pods "$1")" = "$2" ]; }
READY='.status.containerStatuses[0].ready'
RESTARTS='.status.containerStatuses[0].restartCount'
evict() {
    printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$1" |
        kubectl create --raw "/api/v1/namespaces/default/pods/$1/eviction" -f -
}

# The node is alone and small. Its files differ from the shipped ones in nothing else.
fit_files_to_node() {
    mkdir etc
    cp -r "$repository"/etc/kubernetes{,-secure} etc
    sed -i '/^      affinity:/,/matchLabels/d; s/requests: {cpu: "1", memory: 4Gi}/requests: {cpu: 100m, memory: 256Mi}/' etc/kubernetes/raftyard.yml
    sed -i 's/minDomains: 3/minDomains: 1/' etc/kubernetes-secure/zones.yml
    kubectl label node node topology.kubernetes.io/zone=a
    kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
    # Three volumes for each of the two clusters. They belong to root, as new disks do.
    for number in 1 2 3 4 5 6; do
        mkdir "volume-$number"
        kubectl create -f - >/dev/null <<END
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 100Gi}
  local: {path: $PWD/volume-$number}
  nodeAffinity: {required: {nodeSelectorTerms: [matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]]}}
END
    done
}

# start_cluster HEADING types the commands of that section. Like a person, it waits for the pods before it calls `ctl`.
start_cluster() {
    local commands
    commands=$(block kubernetes.md "$1")
    type_in "$(sed '/kubectl exec/,$d' <<<"$commands")"
    wait_for are .status.phase 'Running Running Running'
    # A liveness probe that fails would restart the pod within this time.
    sleep 75
    type_in 'kubectl get pods'
    are "$READY" 'false false false'
    type_in "$(sed -n '/kubectl exec/,$p' <<<"$commands")"
    wait_for are "$READY" 'true true true'
    are "$RESTARTS" '0 0 0'
    echo 'ok: the pods live before init, and are ready after it'
}

# folder NAME chooses the folder of the backup's pod.
folder() {
    printf '%s\n' "FOLDER=s3://bucket/$1" AWS_ACCESS_KEY_ID=raftyard AWS_SECRET_ACCESS_KEY=only-for-this-test AWS_REGION=us-east-1 \
        "AWS_ENDPOINT_URL=http://$NODE_ADDRESS:9000" AWS_ALLOW_HTTP=true >backup.env
}
follower_says() { [[ $(kubectl logs deployment/raftyard-backup) = *$1* ]]; }
is_saved_up_to() {
    local listed
    listed=$(kubectl exec deployment/raftyard-backup -- raftyard ctl backup list s3://bucket/orders --key-file /etc/raftyard-backup/key)
    [[ $(awk '/^generation-000001/ { print $3 }' <<<"$listed") > $1 ]]
}

start_backup() {
    mkdir -p s3/bucket
    MINIO_ROOT_USER=raftyard MINIO_ROOT_PASSWORD=only-for-this-test MINIO_UPDATE=off MINIO_BROWSER=off \
        "$minio" server s3 --address "$NODE_ADDRESS:9000" --certs-dir s3-certs >../minio.log 2>&1 &
    od -An -tx1 -N 32 /dev/urandom | tr -d ' \n' >backup.key
    folder orders
    seq -f 'invoices/%g,open' 20000 | ctl import --no-header -
    type_in "$(block reference/backups.md 'A log backup in Kubernetes')"
    wait_for follower_says 'saved up to'
    type_in 'kubectl logs deployment/raftyard-backup'
}

# The client writes one key after the other, and says what became of each write.
start_client() {
    kubectl create -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: client
      image: $image
      command: [sh, -c, 'for n in \$(seq 100000); do raftyard ctl kv put load/\$n x >&2 && echo wrote load/\$n || echo failed; sleep 0.1; done']
      env: [{name: RAFTYARD_PD, value: "$(echo raftyard-{0,1,2}.raftyard.default.svc:20160 | tr ' ' ,)"}]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
END
    wait_for sh -c 'kubectl logs client | grep ^wrote'
}

# Checks that each acknowledged write is there, and that at most so many writes have failed.
check_client() {
    kubectl logs client >client.said
    ctl export - --prefix load/ | cut -d '"' -f 4 | sort >found
    sed -n 's/^wrote //p' client.said | sort >written
    [ -z "$(comm -23 written found)" ]
    local failed
    failed=$(grep -c ^failed client.said || true)
    echo "the client: $(wc -l <written) writes are acknowledged and there, $failed have failed"
    ((failed <= $1))
}

restart_all_pods() {
    local before
    before=$(pods .metadata.uid)
    type_in 'kubectl set env statefulset/raftyard CHANGED=yes'
    sleep 10
    are .metadata.uid "$before"
    while sleep 0.5; do pods "$READY"; echo; done >readiness &
    type_in "$(block kubernetes.md 'Restarting the pods')"
    wait_for are '.spec.containers[0].env[?(@.name=="CHANGED")].value' 'yes yes yes'
    wait_for are "$READY" 'true true true'
    kill $!
    grep -q false readiness
    awk '!/true.*true/ { exit 1 }' readiness
    check_client 0
    echo 'ok: all pods have the change, and two pods were ready at each moment'
}

hang_a_store() {
    local stopped=$SECONDS refusal
    type_in "pkill -STOP -f -- --advertise-addr=raftyard-1[.]"
    wait_for are "$READY" 'true false true'
    wait_for kubectl wait pdb/raftyard --for jsonpath='{.status.disruptionsAllowed}'=0
    type_in 'kubectl get pods,pdb'
    refusal=$(! evict raftyard-2 2>&1)
    grep 'disruption budget' <<<"$refusal"
    wait_for are "$RESTARTS" '0 1 0'
    echo "the kubelet has restarted the store after $((SECONDS - stopped)) s"
    kubectl get events --field-selector involvedObject.name=raftyard-1,reason=Killing -o custom-columns=:message | grep liveness
    wait_for are "$READY" 'true true true'
    wait_for ctl health
    # The write that was on its way to the hanging store may fail.
    check_client 1
    echo 'ok: the budget has refused a second outage, and the liveness probe has ended the first one'
}

# The keys of this test lie behind the records of the etcd port, which a restore changes.
own_keys() { ctl export - --from etcd0; }

undo_a_mistake() {
    kubectl delete pod client
    own_keys >wanted
    (($(wc -l <wanted) > 20000))
    local good
    good=$(date -u +%FT%T.%3NZ)
    ctl kv delete-range --prefix invoices/ --yes
    wait_for is_saved_up_to "$(date -u +%FT%T.%3NZ)"
    type_in "$(block reference/backups.md 'A log backup in Kubernetes' 2) --at $good --prefix invoices/ --replace"
    own_keys | cmp wanted
    echo 'ok: a restore in the running cluster has undone a mistake'
}

restore_into_new_cluster() {
    wait_for is_saved_up_to "$(date -u +%FT%T.%3NZ)"
    type_in 'kubectl delete -f etc/kubernetes --cascade=foreground && kubectl delete pvc,secret --all'
    sed -i /--etcd-addr/d etc/kubernetes/raftyard.yml
    start_cluster 'With TLS, zones and rights'
    folder orders-2
    type_in "$(block reference/backups.md 'A log backup in Kubernetes' | sed '$d')"
    type_in 'raftyard cert client admin && kubectl create secret generic raftyard-backup-tls --from-file=ca.crt=certs/ca.pem \
  --from-file=tls.crt=certs/admin/client.pem --from-file=tls.key=certs/admin/client-key.pem'
    sed -i 's/# - backup.yml/- backup.yml/' etc/kubernetes/Kustomization
    type_in 'kubectl apply -k etc/kubernetes-secure'
    wait_for follower_says 'saved up to'
    type_in "$(block reference/backups.md 'A log backup in Kubernetes' 2)"
    own_keys | cmp wanted
    type_in 'kubectl exec raftyard-0 -- raftyard ctl health'
    echo "ok: a new cluster with TLS and rights has the $(wc -l <wanted) keys of the deleted one"
}

fit_files_to_node
start_cluster 'Starting a cluster'
start_backup
start_client
restart_all_pods
hang_a_store
undo_a_mistake
restore_into_new_cluster
type_in 'kubectl get pods'
type_in 'raftyard ctl --pd 127.0.0.1:20161 kv scan --etcd --prefix /registry/pods/ --keys-only | grep raftyard-0'
echo 'all steps have passed'
