"""etcd3gw parses each chunk of HTTP as one answer. If an answer is cut, its watch falls silent. Argument: A,B,C."""

import faulthandler
import sys

from etcd3gw.client import Etcd3Client


def connect(address: str) -> Etcd3Client:
    host, port = address.split(":")
    return Etcd3Client(host, int(port))


def watch(writer: Etcd3Client, watcher: Etcd3Client, prefix: str, before: list[str], after: list[str]) -> None:
    """Puts some values before the watch begins, and some after. All must arrive, in their order."""
    writer.put("start", "now")
    start = int(writer.get("start", metadata=True)[0][1]["mod_revision"])
    puts = [(f"{prefix}{number}", value) for number, value in enumerate(before + after)]
    for key, value in puts[: len(before)]:
        writer.put(key, value)
    events, cancel = watcher.watch_prefix(prefix, start_revision=start)
    for key, value in puts[len(before) :]:
        writer.put(key, value)
    for key, value in puts:
        found = next(events)["kv"]
        assert (found["key"], found["value"]) == (key.encode(), value.encode()), f"the event of {key} is {found}"
    cancel()
    print(f"{prefix}: all {len(puts)} events have arrived")


# The client has no timeout for an event.
faulthandler.dump_traceback_later(120, exit=True)
first, second, third = map(connect, sys.argv[1].split(","))
watch(first, second, "large", before=[], after=["v" * 200_000, "last"])
watch(first, third, "catch-up", before=[f"{number:04}" * 250 for number in range(250)], after=["last"])
