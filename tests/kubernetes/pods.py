"""usage: unshare --net --mount --pid --fork --kill-child --mount-proc python3 pods.py PROGRAM KUBECTL; `make pods` does that.

Runs the pods of etc/kubernetes-secure without Kubernetes, with exactly their arguments, variables, mounts and probes.
Each pod has an address and a read-only root of its own. Rules of nftables stand for the network policy.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]

REPOSITORY = Path(__file__).resolve().parents[2]
PROGRAM, KUBECTL = (str(Path(argument).resolve()) for argument in sys.argv[1:3])
USER = 10001
LONGEST_SECONDS = 120
SERVERS = [f"raftyard-{number}.raftyard.default.svc" for number in range(3)]


def run(*words: str, given: str = "") -> str:
    done = subprocess.run(words, input=given, capture_output=True, text=True, timeout=2 * LONGEST_SECONDS)
    assert done.returncode == 0, f"{' '.join(words)}\n{done.stdout}{done.stderr}"
    return done.stdout


def until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + LONGEST_SECONDS
    while not holds():
        assert time.monotonic() < end, f"waited in vain: {what}"
        time.sleep(0.5)
    print(f"ok: {what}", flush=True)


def render() -> dict[str, Json]:
    """The objects of the overlay by their kind, with the log backup turned on."""
    for name in ["kubernetes", "kubernetes-secure"]:
        shutil.copytree(REPOSITORY / "etc" / name, name)
    base = Path("kubernetes/Kustomization")
    base.write_text(base.read_text().replace("# - backup.yml", "- backup.yml"))
    text = run(KUBECTL, "annotate", "--local", "-f-", "-ojson", "none-", given=run(KUBECTL, "kustomize", "kubernetes-secure"))
    return {it["kind"]: it for it in json.loads("[" + text.replace("\n}\n{", "\n},{") + "]")}


def write_secret(name: str, files: dict[str, str]) -> None:
    """As the kubelet does: each key is a link into `..data`, which changes in one step."""
    home = Path("secrets", name)
    home.mkdir(parents=True, exist_ok=True)
    version = Path(tempfile.mkdtemp(dir=home))
    version.chmod(0o755)
    for key, source in files.items():
        shutil.copy(source, version / key)
        os.chown(version / key, 0, USER)
        (version / key).chmod(0o440)
        if not (home / key).is_symlink():
            (home / key).symlink_to(f"..data/{key}")
    (home / "..new").symlink_to(version.name)
    (home / "..new").replace(home / "..data")


def write_tls(name: str, stem: str) -> None:
    write_secret(name, {"ca.crt": "certs/ca.pem", "tls.crt": f"{stem}.pem", "tls.key": f"{stem}-key.pem"})


class Host:
    """A network namespace with the labels of a pod."""

    all: list["Host"] = []

    def __init__(self, name: str, labels: dict[str, str], namespace: str = "default") -> None:
        self.name, self.labels, self.namespace = name, labels, namespace
        Host.all.append(self)
        number = len(Host.all)
        self.address = f"10.0.0.{number}"
        self.inside = ["ip", "netns", "exec", name]
        run("ip", "netns", "add", name)
        run("ip", "link", "add", f"pod{number}", "up", "master", "node", "type", "veth", "peer", "eth0", "netns", name)
        run(*self.inside, "ip", "-batch", "-", given=f"addr add {self.address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n")

    def reaches(self, other: "Host", port: int) -> bool:
        return subprocess.run([*self.inside, "timeout", "2", "bash", "-c", f": </dev/tcp/{other.address}/{port}"]).returncode == 0

    def fits(self, peer: Json) -> bool:
        wanted = peer.get("namespaceSelector", {}).get("matchLabels", {}).get("kubernetes.io/metadata.name", "default")
        return self.namespace == wanted and peer.get("podSelector", {}).get("matchLabels", {}).items() <= self.labels.items()


class Pod(Host):
    def __init__(self, name: str, template: Json, zone: str = "", secret_variables: dict[str, str] | None = None) -> None:
        super().__init__(name, template["metadata"]["labels"])
        self.container = template["spec"]["containers"][0]
        self.ports = {port["name"]: port["containerPort"] for port in self.container.get("ports", [])}
        fields = {"metadata.name": name, "metadata.namespace": "default", "metadata.labels['topology.kubernetes.io/zone']": zone}
        self.variables = dict(secret_variables or {})
        for it in self.container["env"]:
            self.variables[it["name"]] = it["value"] if "value" in it else fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
        secrets = {volume["name"]: volume["secret"]["secretName"] for volume in template["spec"]["volumes"] if "secret" in volume}
        Path(name).mkdir()
        os.chown(name, USER, USER)
        self.mounts = ["--bind", name, "/folder"] if secret_variables else []
        for mount in self.container["volumeMounts"]:
            source = ["--ro-bind", f"secrets/{secrets[mount['name']]}"] if mount["name"] in secrets else ["--bind", name]
            self.mounts += ["--dir", str(Path(mount["mountPath"]).parent), *source, mount["mountPath"]]

    def command(self, arguments: list[str]) -> list[str]:
        libraries = {str(Path(path).parent) for path in re.findall(r"/\S+", subprocess.getoutput(f"ldd {PROGRAM} /usr/bin/setpriv")) if ".so" in path}
        system = [word for path in ["/usr", "/sys", *sorted(libraries), PROGRAM] for word in ["--dir", str(Path(path).parent), "--ro-bind", path, path]]
        root = ["bwrap", "--dev", "/dev", "--proc", "/proc", "--dir", "/etc", "--ro-bind", "hosts", "/etc/hosts", *system, *self.mounts, "--remount-ro", "/"]
        user = ["/usr/bin/setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "--no-new-privs"]
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        return [*self.inside, *root, *user, "/usr/bin/env", "-i", *variables, PROGRAM, *arguments]

    def start(self) -> None:
        arguments = [re.sub(r"\$\((\w+)\)", lambda name: self.variables[name[1]], word) for word in self.container["args"]]
        print(f"{self.name}: raftyard {' '.join(arguments)}", flush=True)
        with open(f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(self.command(arguments), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self) -> None:
        """Signals the program, and not bwrap around it."""
        os.kill(int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text()), 15)
        assert self.process.wait(LONGEST_SECONDS) == 0

    def ctl(self, words: str) -> str:
        """As `kubectl exec`."""
        said = run(*self.command(["ctl", *words.split()]))
        print(f"{self.name}$ raftyard ctl {words}\n{said}", end="", flush=True)
        return said

    def passes(self, probe: str) -> bool:
        """The kubelet has no certificate, and checks none."""
        get = self.container[probe]["httpGet"]
        url = f"{get.get('scheme', 'HTTP').lower()}://{self.address}:{self.ports[get['port']]}{get['path']}"
        return subprocess.run([*self.inside, "curl", "-sfk", "--noproxy", "*", "-m5", "-o/dev/null", url]).returncode == 0

    def enforce(self, policy: Json) -> None:
        assert self.fits(policy)
        rules = ["iif lo accept", "ct state established accept"]
        for rule in policy["ingress"]:
            sources = ",".join(host.address for host in Host.all if any(map(host.fits, rule["from"])))
            rules += [f"ip saddr {{{sources}}} tcp dport {self.ports[port['port']]} accept" for port in rule["ports"]]
        chain = "; ".join(["type filter hook input priority 0", "policy drop", *rules])
        run(*self.inside, "nft", "-f-", given=f"table ip pod {{ chain input {{ {chain}; }}; }}")


def main() -> None:
    objects = render()
    run("mount", "-t", "tmpfs", "none", "/run")
    run("ip", "link", "add", "node", "up", "type", "bridge")
    run(PROGRAM, "cert", "create", "*.raftyard.default.svc")
    for name in ["shop", "stranger"]:
        run(PROGRAM, "cert", "client", name)
    Path("backup.key").write_text(os.urandom(32).hex())
    write_tls("raftyard-tls", "certs/server")
    write_tls("raftyard-backup-tls", "certs/client")
    write_secret("raftyard-backup-key", {"key": "backup.key"})

    # The last pod stands for a Kubernetes that tells no zone.
    pods = [Pod(f"raftyard-{at}", objects["StatefulSet"]["spec"]["template"], zone) for at, zone in enumerate(["a", "b", ""])]
    follower = Pod("follower", objects["Deployment"]["spec"]["template"], secret_variables={"FOLDER": "/folder"})
    client, other, prometheus = Host("client", {"raftyard-client": "true"}), Host("other", {}), Host("prometheus", {}, "monitoring")
    Path("hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{pod.address} {name}\n" for pod, name in zip(pods, SERVERS)))
    run("mount", "--bind", "hosts", "/etc/hosts")
    for pod in pods:
        pod.enforce(objects["NetworkPolicy"]["spec"])
        pod.start()
    until("all pods live, and none is ready", lambda: all(pod.passes("livenessProbe") and not pod.passes("readinessProbe") for pod in pods))

    page = (REPOSITORY / "docs/kubernetes.md").read_text()
    commands = re.findall(r"^kubectl exec raftyard-0 -- raftyard ctl (.*)", page.split("apply -k")[1], re.MULTILINE)
    assert any("auth enable" in words for words in commands), "the page turns no rights on"
    for words in [*commands, "role grant shop readwrite --prefix shop/", "role grant shop readwrite --etcd --prefix shop/", "user add shop --role shop"]:
        pods[0].ctl(words)
    until("all pods are ready", lambda: all(pod.passes("readinessProbe") for pod in pods))
    # The ids of the stores do not follow the numbers of the pods.
    store = next(row.split()[0] for row in pods[1].ctl("store").splitlines() if SERVERS[1] in row)
    assert "zone=b" in pods[1].ctl(f"store {store}")

    def ask(user: str, *words: str) -> str:
        command = [*client.inside, PROGRAM, "ctl", f"--certs-dir=certs/{user}", "--pd=" + ",".join(f"{name}:20160" for name in SERVERS), *words]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout

    def etcd_put(user: str) -> str:
        tls = ["--cacert", "certs/ca.pem", "--cert", f"certs/{user}/client.pem", "--key", f"certs/{user}/client-key.pem"]
        return run(*client.inside, "curl", "-sS", "--noproxy", "*", *tls, f"https://{SERVERS[1]}:2479/v3/kv/put", "-d", '{"key": "c2hvcC9h"}')

    until("a user writes its keys at both ports", lambda: "is set" in ask("shop", "kv", "put", "shop/tea", "12") and "revision" in etcd_put("shop"))
    for said in [ask("shop", "kv", "put", "blog/a", "1"), ask("stranger", "kv", "get", "shop/tea"), etcd_put("stranger")]:
        assert "permission denied" in said, said
    print("ok: other keys and other certificates are refused")
    reached = [[host.reaches(pods[0], port) for port in [20160, 20180, 2479]] for host in [client, prometheus, other]]
    assert reached == [[True] * 3, [False, True, False], [False] * 3], reached
    print("ok: a client reaches all ports, Prometheus the status port, and another pod none")

    follower.start()
    until("the log backup has a full backup", lambda: "saved up to" in Path("follower.log").read_text())

    run(PROGRAM, "cert", "server", "renewed", "*.raftyard.default.svc")
    write_tls("raftyard-tls", "certs/renewed/server")
    renewed = Path("certs/renewed/server.pem").read_text().strip()
    shown = [["curl", "-sk", "--noproxy", "*", "-w%{certs}", f"https://{name}:20180/livez"] for name in SERVERS]
    until("all servers show the renewed certificate", lambda: all(renewed in run(*client.inside, *words) for words in shown))

    for pod in pods:
        pod.stop()
        pod.start()
        until(f"{pod.name} is ready again", lambda: pod.passes("readinessProbe"))
        until("the key is there", lambda: ask("shop", "kv", "get", "shop/tea").strip() == "12")
    assert "permission denied" in ask("stranger", "kv", "get", "shop/tea")
    now = time.strftime("%FT%T.999Z", time.gmtime())
    listing = "backup list /folder --key-file=/etc/raftyard-backup/key"
    until("the log backup goes on", lambda: max(re.findall(r"\S+Z\b", run(*follower.command(["ctl", *listing.split()])))) > now)
    until("the cluster is healthy", lambda: "the cluster is healthy" in ask(".", "health"))
    follower.process.kill()
    for pod in pods:
        pod.stop()


# The end of the first process of a namespace ends all pods, and no other process.
assert os.getpid() == 1, __doc__
with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as work:
    os.chdir(work)
    try:
        main()
    except BaseException:
        for path in sorted(Path().glob("*.log")):
            print(f"== {path}", *path.read_text().splitlines()[-15:], sep="\n")
        raise
