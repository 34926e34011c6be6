"""The fuzz target for the texts that users give to the VPN, and for the gateway's saved configuration."""

import re
from contextlib import suppress

from google.protobuf.message import DecodeError

from orchestra.base.errors import BadRequest
from orchestra.features.vpn.api.gateways import choose_cidr, parse_endpoint
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra_agent.features.vpn.destinations import parse_resource_name, resolve
from orchestra_agent.features.vpn.gateway import decode_config
from orchestra_agent.features.vpn.route_guard import RoutePolicy

_CONFIG = pb.GatewayConfig(
    cidr="10.94.0.0/22",
    peers=[pb.Peer(public_key=bytes(32), address="10.94.0.2")],
    accesses=[pb.Access(grants=[pb.Grant(namespace="a", resource_name="https:b:c")])],
)
SEEDS = [b"vpn.example.com:5000", b"[2001:db8::1]:1", b"10.94.0.0/22", _CONFIG.SerializeToString()]


def vpn_settings(data):
    text = data.decode(errors="replace")
    with suppress(BadRequest):
        endpoint = parse_endpoint(text)
        assert re.fullmatch(r"([a-z0-9.-]+|\[[0-9a-f:.]+\]):[1-9][0-9]*", endpoint)
        assert parse_endpoint(endpoint) == endpoint
    with suppress(BadRequest):
        choose_cidr(text, [], [])
    # An empty name would stand for all Services.
    assert bool(parse_resource_name(text)[0]) == bool(text)
    try:
        config = decode_config(data)
    except (DecodeError, ValueError):
        return
    resolve(config.accesses, {})
    RoutePolicy(config)
