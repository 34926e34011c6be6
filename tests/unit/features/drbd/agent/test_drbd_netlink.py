"""The request that connects a DRBD resource. `./scripts/vm mirror-model` tries it on the kernel's driver."""

import socket
import struct

import pytest

from orchestra.linux.netlink import decode_attributes, encode_attribute
from orchestra_agent.features.drbd.netlink import connect_request, refusal_in
from orchestra_agent.volumes.failures import VolumeFailure


def test_the_secret_and_the_addresses_are_attributes_of_the_request():
    request = connect_request("r", "192.0.2.1:7000", "fd00::2:7001", "sesame", discards_data=True)
    assert request[:12] == struct.pack("=BBxxIi", 10, 1, 0xFFFFFFFF, 0)
    context, settings = (decode_attributes(decode_attributes(request, 12)[kind]) for kind in (2, 5))
    assert context[3] == struct.pack("=H", socket.AF_INET) + bytes.fromhex("1b58 c0000201") + bytes(8)
    assert (len(context[4]), context[4][2:4]) == (28, bytes.fromhex("1b59"))
    assert (settings[1], settings[25]) == (b"sesame\0", b"\1")


def test_an_invalid_endpoint_is_named():
    with pytest.raises(VolumeFailure, match='"node:7000" is no IP address'):
        connect_request("r", "node:7000", "192.0.2.2:7000", "sesame", discards_data=False)


@pytest.mark.parametrize(
    ("result", "text", "refusal"),
    [
        (1, "", ""),
        (101, "", ""),
        (102, "", "the local address and port are already in use (code 102)"),
        (162, "connection endpoint(s) missing", "connection endpoint(s) missing (code 162)"),
        (-2, "", "the driver refuses (code -2)"),
    ],
)
def test_a_reply_says_why_the_driver_refuses(result, text, refusal):
    info = encode_attribute(1, encode_attribute(1, text)) if text else b""
    assert refusal_in(struct.pack("=BBxxIi", 10, 1, 0, result) + info) == refusal
