"""Fuzz targets for what an agent's mesh gets from other machines: the list of members, and probes."""

import random
import re
from contextlib import suppress
from ipaddress import IPv4Address, ip_interface

from google.protobuf.message import DecodeError

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.guard import guard_commands
from orchestra_agent.features.mesh.members import check_invitation, plan_mesh
from orchestra_agent.features.mesh.other_vpns import SourcePorts
from orchestra_agent.features.mesh.path_report import describe_paths
from orchestra_agent.features.mesh.paths import PathFinder
from orchestra_agent.features.mesh.routes import wanted_routes, wanted_rules
from orchestra_agent.features.mesh.wireguard.config import DeviceState
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.addressing.topology import Topology

_NAMES = KernelNames(1)
_INTERFACE = ip_interface("192.168.1.10/24")
_EMPTY_DEVICE = DeviceState(b"", 0, {})
_MESH = pb.Mesh(cidr="10.95.0.0/16", control_ports=[7070])
_TOPOLOGY = Topology()
_TOPOLOGY.cluster = wire.ClusterNetwork(pod_cidrs=["10.244.0.0/16"], service_cidrs=["10.96.0.0/16"])
for _number, (_name, _address) in enumerate(
    [("pi", "192.168.1.10"), ("vm", "2001:db8::5"), ("pc", "10.0.0.2")]
):
    _MESH.members.add(
        name=_name,
        site=_name,
        address=f"10.95.0.{2 * _number + 2}",
        local_address=_address,
        keys=pb.Keys(current=bytes([_number]) * 32, next=bytes([_number + 8]) * 32),
        endpoints=["203.0.113.5:7072"],
    )
    _TOPOLOGY.nodes[_name] = wire.NodeNetwork(
        name=_name, address=_address, pod_cidrs=[f"10.244.{_number}.0/24"]
    )
_PLAN = plan_mesh(_MESH, "pi", _TOPOLOGY, _INTERFACE)
_PI, _PC = (int(IPv4Address(each)) for each in ("10.95.0.2", "10.95.0.6"))
_LARGEST = {"cost_ms": 2**32 - 1, "latency_us": 2**64 - 1}

MEMBERS = [_MESH.SerializeToString()]
PROBES = [
    probe.SerializeToString()
    for probe in (
        pb.Probe(id=1, wanted=[_PC]),
        pb.Probe(new_key=_MESH.members[1].keys.next),
        pb.Probe(
            is_reply=True, neighbours=[{"address": _PI}, {"address": _PC, "endpoint": "[2001:db8::7]:9"}]
        ),
        pb.Probe(is_reply=True, neighbours=[{"address": _PI}, {"address": _PC, **_LARGEST}]),
        pb.Probe(
            is_reply=True, neighbours=[{"address": _PI}], relayed=[{"address": _PC, "relay": 1, **_LARGEST}]
        ),
    )
]


def mesh_members(data):
    """No member diverts the machine's own network, or gets text into the nftables table."""
    try:
        check_invitation(data, "pi")
    except ValueError:
        # The masters' messages are not checked first, so `plan_mesh` has to reject them cleanly too.
        with suppress(DecodeError, ValueError):
            plan_mesh(pb.Mesh.FromString(data), "pi", _TOPOLOGY, _INTERFACE)
        return
    plan = plan_mesh(pb.Mesh.FromString(data), "pi", _TOPOLOGY, _INTERFACE)
    assert _INTERFACE.ip not in plan.private_addresses | plan.public_addresses | plan.same_site_addresses
    assert not any(ip in _INTERFACE.network for ip in plan.private_addresses | plan.public_addresses)
    for elements in re.findall(
        r"elements = \{(.*?)\};", guard_commands(_NAMES, plan, SourcePorts())[-1], re.DOTALL
    ):
        assert re.fullmatch(r"[0-9a-f:./, ]+", elements)
    list(wanted_routes(_NAMES, plan, 1))
    wanted_rules(_NAMES, plan, (), 32690)
    finder = PathFinder(plan, 0, random.Random(0))
    finder.due_probes(0)
    finder.wanted_peers(_EMPTY_DEVICE, 0)
    describe_paths(finder, has_public_address=False)


def mesh_probes(data):
    """`vm` sends the probe while `pc` is silent. Whatever it says, it gets none of the probes for `pc`."""
    try:
        probe = pb.Probe.FromString(data)
    except DecodeError:
        return
    finder = PathFinder(_PLAN, 0, random.Random(0))
    vm, pc = _PLAN.peers
    for now in range(0, 18, 2):
        probe.id = dict(finder.due_probes(now))[vm.probe_address].id
        finder.on_probe(vm.probe_address, probe, now)
    wanted = finder.wanted_peers(_EMPTY_DEVICE, now)
    assert not any(pc.probe_address in each for each in wanted[vm.current_key].allowed_ips)
    describe_paths(finder, has_public_address=False)
