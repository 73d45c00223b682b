"""gRPC's C++ core sends all addresses of its target as the authority of each request. Argument: A,B,C."""

import sys

import grpc


def field(number: int, value: bytes) -> bytes:
    """A field of protobuf, shorter than 128 bytes."""
    return bytes([number << 3 | 2, len(value)]) + value


addresses: list[str] = sys.argv[1].split(",")
# The channel takes the first address that answers, so each server comes first once.
for first in range(len(addresses)):
    target = "ipv4:///" + ",".join(addresses[first:] + addresses[:first])
    with grpc.insecure_channel(target, options=[("grpc.enable_http_proxy", 0)]) as channel:
        channel.unary_unary("/etcdserverpb.KV/Put")(field(1, b"target") + field(2, target.encode()), timeout=120)
        answer: bytes = channel.unary_unary("/etcdserverpb.KV/Range")(field(1, b"target"), timeout=120)
    assert field(5, target.encode()) in answer, f"{target} answers {answer!r}"
    print(f"{target} puts and gets")
