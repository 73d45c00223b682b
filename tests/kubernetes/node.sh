#!/usr/bin/env bash
# usage: tests/kubernetes/node.sh PROGRAM COMMAND…      as root; `make kubelet` does that
#
# Builds the image of etc/Containerfile around the program, and starts one real Kubernetes node: a kubelet with
# containerd and runc, a control plane, and CoreDNS. The apiserver keeps its state in three servers of the program. The
# command then runs in an empty directory, with `kubectl` and `raftyard` in its path. The node ends with the command.
#
# The node has namespaces of its own, and control groups below those of this script.
set -Eeuo pipefail
repository=$(realpath "$(dirname "$0")/../..")

# The node's address in the network of the pods.
export NODE_ADDRESS=10.88.0.1
IMAGE=docker.io/library/$(sed -n 's/^ *image: //p' "$repository/etc/kubernetes/raftyard.yml")
PAUSE_IMAGE=localhost/pause:1
CONTROL_PLANE=127.0.0.1:20161,127.0.0.1:20162,127.0.0.1:20163
START_SECONDS=300

# A minimal system from debootstrap stands for Debian's image, so no registry is needed.
build_images() {
    local system base
    system=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")/debootstrap-image
    "$repository/scripts/debian-system" "$system" apt
    "$repository/scripts/stage-program" "$program" files
    images() { BUILDAH_ISOLATION=chroot buildah --root images --runroot images-run --storage-driver vfs "$@"; }
    base=$(images from scratch)
    images add --quiet "$base" "$system" / >/dev/null
    images config --env PATH=/usr/sbin:/usr/bin:/sbin:/bin "$base"
    images commit --quiet "$base" docker.io/library/debian:bookworm-slim >/dev/null
    # Each pod has one container that only holds its namespaces.
    images config --entrypoint '["sleep", "infinity"]' "$base" 2>/dev/null
    images commit --quiet "$base" "docker-archive:pause.tar:$PAUSE_IMAGE" >/dev/null
    images build --pull-never -f "$repository/etc/Containerfile" --build-context files=files -t "$IMAGE" files >image.log 2>&1
    grep -E '^(\[.*\] )?(STEP|COMMIT)' image.log
    images push --quiet "$IMAGE" "docker-archive:raftyard.tar:$IMAGE"
}

# Prints the directory of this process in each hierarchy of control groups.
own_groups() {
    local controllers path
    while IFS=: read -r _ controllers path; do
        if [ -n "$controllers" ]; then findmnt -fno TARGET -t cgroup -O "$controllers"; else findmnt -fno TARGET -t cgroup2; fi |
            sed "s,\$,${path%/},"
    done </proc/self/cgroup
}

# Moves this process into a new group with this name, in each hierarchy.
enter_groups() {
    local group file
    for group in $(own_groups); do
        mkdir "$group/$1"
        # A new group of version 1 has no core and no memory.
        for file in cpuset.cpus cpuset.mems; do [ ! -f "$group/$1/$file" ] || cat "$group/$file" >"$group/$1/$file"; done
        echo $BASHPID >"$group/$1/cgroup.procs"
    done
}

isolate() {
    local target type options path
    while read -r target type options; do
        umount "$target"
        mount -t "$type" -o "$options" cgroup "$target"
    done <<<"$(findmnt -rno TARGET,FSTYPE,FS-OPTIONS -t cgroup,cgroup2)"
    # In version 2, a group with processes gives no controllers to its children.
    enter_groups daemons
    for path in /run /var/lib /var/log; do mount -t tmpfs none $path; done
    # The kubelet changes these settings of the whole kernel. It gets plain files in their place.
    for path in /proc/sys/kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes} /proc/sys/vm/{overcommit_memory,panic_on_oom}; do
        cat "$path" >"/run/${path##*/}"
        mount --bind "/run/${path##*/}" "$path"
    done
    mount --make-rshared /
    hostname node
    ip link set lo up
    ip link add pods up type bridge
    ip address add $NODE_ADDRESS/24 dev pods
    unset "${!RAFTYARD_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
}

wait_for() { until "$@" >/dev/null 2>&1; do ((SECONDS < START_SECONDS)) && sleep 0.5 || return; done; }
# daemon NAME COMMAND…
daemon() { "${@:2}" >"$1.log" 2>&1 & }

start_control_plane() {
    local n token
    for n in 1 2 3; do
        daemon store-$n raftyard server --addr 127.0.0.1:2016$n --status-addr 127.0.0.1:2018$n --etcd-addr 127.0.0.1:2379$n \
            --join $CONTROL_PLANE --data-dir control-plane/$n
    done
    raftyard ctl --pd $CONTROL_PLANE init --api txn
    raftyard cert create $NODE_ADDRESS >/dev/null
    token=$(od -An -tx1 -N 16 /dev/urandom | tr -d ' \n')
    echo "$token,admin,admin,system:masters" >tokens.csv
    export KUBECONFIG=$PWD/kubeconfig KUBECACHEDIR=$PWD/cache
    {
        kubectl config set-cluster node --server https://$NODE_ADDRESS:6443 --certificate-authority certs/ca.pem --embed-certs
        kubectl config set-credentials admin --token "$token"
        kubectl config set-context node --cluster node --user admin
        kubectl config use-context node
    } >/dev/null
    daemon apiserver kube-apiserver --etcd-servers http://127.0.0.1:23791,http://127.0.0.1:23792,http://127.0.0.1:23793 \
        --advertise-address $NODE_ADDRESS --service-cluster-ip-range 10.96.0.0/24 --authorization-mode RBAC --token-auth-file tokens.csv \
        --tls-cert-file certs/server.pem --tls-private-key-file certs/server-key.pem --kubelet-preferred-address-types InternalIP \
        --kubelet-client-certificate certs/client.pem --kubelet-client-key certs/client-key.pem --service-account-issuer node \
        --service-account-key-file certs/server.pem --service-account-signing-key-file certs/server-key.pem
    wait_for kubectl get --raw /readyz
    daemon manager kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --flex-volume-plugin-dir /var/lib/volume-plugins
    daemon scheduler kube-scheduler --kubeconfig kubeconfig --secure-port 0
    cat >Corefile <<END
. {
    bind $NODE_ADDRESS
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG node
    }
}
END
    daemon dns coredns
}

start_kubelet() {
    mkdir network
    cat >network/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "ipam": {"type": "host-local", "subnet": "${NODE_ADDRESS%.*}.0/24"}}]}
END
    cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$PAUSE_IMAGE"
restrict_oom_score_adj = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$PWD/network" }
END
    daemon containerd containerd --config containerd.toml
    wait_for ctr version
    for image in pause raftyard; do ctr --namespace k8s.io images import $image.tar; done
    cat >kubelet.yml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: certs/ca.pem}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$NODE_ADDRESS]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/volume-plugins
makeIPTablesUtilChains: false
oomScoreAdj: 0
# With this gate the kubelet also runs where root may not raise its limits.
featureGates: {KubeletInUserNamespace: true}
# The machine's swap, and the other files on its disk, do not concern the node.
failSwapOn: false
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
END
    daemon kubelet kubelet --config kubelet.yml --kubeconfig kubeconfig --node-ip $NODE_ADDRESS --root-dir "$PWD/kubelet"
    wait_for kubectl wait --for condition=Ready node/node
    wait_for kubectl get serviceaccount default
    kubectl get nodes -o wide
}

# The script starts itself again, as the first process of the node's namespaces. Its end ends all processes of the node.
if [ $$ = 1 ]; then
    isolate
    start_control_plane
    start_kubelet
    mkdir command
    cd command
    "$@"
    exit
fi

[ "$(id -u)" = 0 ] || { echo 'the node makes namespaces and control groups: run it as root' >&2; exit 1; }
program=$(realpath "$1")
script=$(realpath "$0")
work=$(mktemp -d)
group=raftyard-node-$$
clean_up() {
    [ $? = 0 ] || tail -n 10 "$work"/*.log >&2 || true
    for own in $(own_groups); do [ ! -d "$own/$group" ] || find "$own/$group" -depth -type d -delete; done
    rm -rf "$work"
}
trap clean_up EXIT
kubernetes=$("$repository/scripts/kubernetes")
coredns=$("$repository/scripts/conda" coredns)
PATH=$work/files/bin:$kubernetes:$coredns:$PATH
cd "$work"
build_images
(enter_groups $group && exec unshare --cgroup --ipc --net --uts --pid --kill-child --mount-proc "$script" "${@:2}")
