"""Generates the nftables table of one partition, delay or packet loss.

Each fault has a table of its own, so overlapping faults are independent. A packet is evaluated once, in the
hook input, forward or output. There it has the addresses of its real ends: a Service's DNAT is done, and SNAT
is not. A tunnel's packets are left alone, because the packets inside them have been evaluated.

Every rule depends on the set `active`, whose elements expire at the deadline.

A verdict `drop` for a local sender's packet would make its send(2) fail with EPERM. So that packet is
*diverted*: it is addressed to its own sender, and dropped when it arrives on the loopback device.
"""

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import collapse_addresses
from typing import Final

from orchestra.features.chaos.model.specs import NETWORK_KINDS
from orchestra.linux.ip import IpNetwork
from orchestra.objects.network.sites import MESH_PORT
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra_agent.network.addressing.layout import MESH_DEVICE_PREFIX, POD_DEVICE_PREFIX, VXLAN_PORT
from orchestra_agent.network.netfilter.base_rules import family_keyword

ACTIVE_SET: Final = "active"
COUNTER: Final = "affected"
# For a delay. This chain is empty until the rule that names the queue is added.
QUEUE_CHAIN: Final = "to_queue"
# The priority (traffic control class) of a diverted packet. Other programs overwrite the packet mark.
_DIVERTED: Final = "4f53:1"
# Many kernels round a timeout down to timer ticks, of up to 10 ms, and never expire an element with 0 ticks.
_TIMEOUT_MS_MIN: Final = 10
_LOSS_STEPS: Final = 1_000_000
_POD_DEVICES: Final = f'"{POD_DEVICE_PREFIX}*"'


@dataclass(frozen=True)
class Scope:
    """Which packets a fault acts on."""

    # The other side: the addresses of its nodes, including those in the mesh, and their pod CIDRs.
    peers: Sequence[IpNetwork]
    # This side. Empty means every address of, or behind, this network namespace.
    own: Sequence[IpNetwork] = ()
    # Adds all traffic between `own_pods` or `own_ports` and anything outside, and without `own` all traffic
    # in the mesh. If `own` or `peers` has a loopback address, several nodes share the namespace, and all that
    # is not `own` is outside.
    everyone: bool = False
    # With `everyone`: this node's pod CIDRs.
    own_pods: Sequence[IpNetwork] = ()
    # With `everyone`: the ports on which this side listens, such as ("tcp", 7070).
    own_ports: Sequence[tuple[str, int]] = ()
    # TCP ports that are never affected, at either end.
    spared_ports: Sequence[int] = ()
    # The connections of sockets with this SO_MARK are never affected.
    spared_mark: int = 0


def table_name(name: str) -> str:
    """Returns the name of a fault's table, whose family is inet. Raises: ValueError."""
    if not re.fullmatch(r"[A-Za-z0-9_.-]{1,100}", name):
        raise ValueError(f"a fault's name must be 1 to 100 letters, digits, '-', '_' or '.', not {name!r}")
    return f"orchestra-fault-{name}"


def removal_commands(name: str) -> list[str]:
    """Returns the nft commands that delete a fault's table if it exists."""
    return [f"{verb} table inet {table_name(name)}" for verb in ("add", "delete")]


def fault_commands(name: str, spec: FaultSpec, scope: Scope, seconds: float | None) -> list[str]:
    """Returns the nft commands that create or replace a fault's table. Raises: ValueError."""
    _check(spec, scope, seconds)
    timeout = ""
    if seconds is not None:
        whole, milliseconds = divmod(max(math.ceil(seconds * 1000), _TIMEOUT_MS_MIN), 1000)
        timeout = f"timeout {whole}s{milliseconds}ms"
    own_pods = scope.own_pods if scope.everyone else ()
    lines = [
        f"table inet {table_name(name)} {{",
        f"set {ACTIVE_SET} {{ type nf_proto; flags timeout;",
        f"elements = {{ ipv4 {timeout}, ipv6 {timeout} }}; }}",
        f"counter {COUNTER} {{ }}",
        *_address_sets("peers", scope.peers),
        *_address_sets("own", (*scope.own, *own_pods)),
        *_address_sets("pods", own_pods),
        *_effect_chains(spec),
    ]
    for hook in ("input", "forward", "output"):
        lines += _hook_chains(hook, spec, scope)
    return [*removal_commands(name), *lines, "}"]


def kernel_options(spec: FaultSpec, scope: Scope) -> list[str]:
    """Returns the options of the kernel's configuration that a fault's table needs."""
    options = ["CONFIG_NF_TABLES_INET"]
    if spec.kind == FaultSpec.LOSS:
        options.append("CONFIG_NFT_NUMGEN")
    if spec.reject:
        options.append("CONFIG_NFT_REJECT")
    if scope.spared_mark or _is_shared(scope):
        options.append("CONFIG_NFT_CT")
    if scope.spared_mark:
        options += ["CONFIG_NF_CONNTRACK_MARK", "CONFIG_NFT_SOCKET"]
    return options


def _check(spec: FaultSpec, scope: Scope, seconds: float | None) -> None:
    if spec.kind not in NETWORK_KINDS:
        raise ValueError("only a partition, a delay and packet loss act on packets")
    if seconds is not None and not 0 < seconds < math.inf:
        raise ValueError(f"a fault must last for more than 0 seconds, not {seconds:g}")
    for protocol, port in (*scope.own_ports, *(("tcp", each) for each in scope.spared_ports)):
        if protocol not in ("tcp", "udp", "sctp") or not 0 < port < 65536:
            raise ValueError(f"{port}/{protocol} is not a TCP, UDP or SCTP port")


def _is_shared(scope: Scope) -> bool:
    """Whether both sides are in this namespace, as under `orchestra up`."""
    return any(each.is_loopback for each in (*scope.own, *scope.peers))


def _chain(name: str, rules: Iterable[str]) -> list[str]:
    return [f"chain {name} {{", *rules, "}"]


def _address_sets(name: str, networks: Sequence[IpNetwork]) -> Iterator[str]:
    """Declares the sets NAME4 and NAME6."""
    # nft rejects intervals that overlap.
    by_version = {
        4: ", ".join(map(str, collapse_addresses(each for each in networks if each.version == 4))),
        6: ", ".join(map(str, collapse_addresses(each for each in networks if each.version == 6))),
    }
    for version, elements in by_version.items():
        content = f"elements = {{ {elements} }};" if elements else ""
        yield f"set {name}{version} {{ type ipv{version}_addr; flags interval; {content} }}"


def _effect_chains(spec: FaultSpec) -> list[str]:
    """Returns the chains `affect` and, for the packets of local senders, `affect_local`."""
    count = [f'counter name "{COUNTER}"']
    if spec.kind == FaultSpec.LOSS and spec.loss < 1:
        count.insert(
            0, f"numgen random mod {_LOSS_STEPS} >= {math.ceil(spec.loss * (_LOSS_STEPS - 1))} accept"
        )
    chains = []
    if spec.kind == FaultSpec.DELAY:
        chains = _chain(QUEUE_CHAIN, ())
        effect = local_effect = [f"goto {QUEUE_CHAIN}"]
    elif spec.reject:
        effect = local_effect = ["meta l4proto 6 reject with tcp reset", "reject"]
    else:
        effect = ["drop"]
        local_effect = [
            # connect(2) ignores the error. A diverted SYN would leave a tracking entry without its SNAT.
            "tcp flags & (syn | ack) == syn drop",
            f"meta priority set {_DIVERTED}",
            "ip daddr set ip saddr",
            "ip6 daddr set ip6 saddr",
        ]
        chains = _chain(
            "diverted",
            ["type filter hook prerouting priority -450;", f'iifname "lo" meta priority {_DIVERTED} drop'],
        )
    return [*chains, *_chain("affect", count + effect), *_chain("affect_local", count + local_effect)]


def _hook_chains(hook: str, spec: FaultSpec, scope: Scope) -> list[str]:
    """Returns a hook's base chain, which skips some packets, and the chain that evaluates the rest."""
    evaluating_chain = f"evaluate_{hook}"
    # A chain of the type `route` routes a diverted packet again. It runs after firewalls, which would
    # otherwise see the new address.
    header = "type route hook output priority 150;"
    if hook != "output":
        header = f"type filter hook {hook} priority 20;"
    rules = [header, f"meta nfproto != @{ACTIVE_SET} accept"]
    if scope.spared_mark:
        rules += _spared_connections(hook, scope.spared_mark)
    # A packet on the loopback device passes both output and input. Input knows its receiver's socket, but
    # only output sees the real ends of a Service's connection.
    if hook == "output":
        rules.append(f"meta priority {_DIVERTED} accept")
        if _is_shared(scope):
            rules.append(f'oifname "lo" ct status dnat goto {evaluating_chain}')
        rules.append('oifname "lo" accept')
    elif hook == "input":
        rules.append('iifname "lo" ct status dnat accept' if _is_shared(scope) else 'iifname "lo" accept')
    return [
        *_chain(evaluating_chain, (*_exemptions(hook, spec, scope), *_matches(hook, spec, scope))),
        *_chain(f"on_{hook}", (*rules, f"goto {evaluating_chain}")),
    ]


def _spared_connections(hook: str, mark: int) -> Iterator[str]:
    if hook != "forward":
        yield f"meta mark {mark} ct mark set {mark}"
        yield f"meta mark {mark} accept"
    if hook == "input":
        # The socket may have sent nothing since the fault began.
        yield f"socket mark {mark} accept"
    yield f"ct mark {mark} accept"


def _exemptions(hook: str, spec: FaultSpec, scope: Scope) -> Iterator[str]:
    # Like ARP, neighbour discovery goes on. Otherwise senders would get "no route to host".
    yield "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept"
    for port in scope.spared_ports:
        yield f"tcp sport {port} accept"
        yield f"tcp dport {port} accept"
    if spec.reject:
        # These are the fault's own answers.
        yield "tcp flags & rst == rst accept"
        yield "icmp type destination-unreachable accept"
        yield "icmpv6 type destination-unreachable accept"
    if hook != "forward":
        yield f"udp dport {VXLAN_PORT} accept"
        yield f"udp {'dport' if hook == 'input' else 'sport'} {MESH_PORT} accept"
    for version in (4, 6):
        ip = family_keyword(version)
        yield f"{ip} saddr @own{version} {ip} daddr @own{version} accept"


def _matches(hook: str, spec: FaultSpec, scope: Scope) -> Iterator[str]:
    """Yields the rules that send the affected packets to their effect."""
    effect = "goto affect_local" if hook == "output" else "goto affect"
    is_partition = spec.kind == FaultSpec.PARTITION
    if not is_partition or spec.direction != FaultSpec.IN:
        yield from (f"{match} {effect}" for match in _one_way(hook, scope, is_outbound=True))
    if is_partition and spec.direction != FaultSpec.OUT:
        yield from (f"{match} {effect}" for match in _one_way(hook, scope, is_outbound=False))


def _one_way(hook: str, scope: Scope, *, is_outbound: bool) -> Iterator[str]:
    """Yields the conditions for the packets from this side to the other, or for those in return."""
    near, far = ("s", "d") if is_outbound else ("d", "s")
    # The hooks in which the packet's far end, or its near end, is a socket of this namespace.
    far_socket_hook, near_socket_hook = ("input", "output") if is_outbound else ("output", "input")
    far_device = "oifname" if is_outbound else "iifname"
    leaves_machine = ""
    if not _is_shared(scope):
        if hook == far_socket_hook:
            return
        if not scope.own:
            leaves_machine = f"{far_device} != {_POD_DEVICES}"
            if scope.everyone:
                yield f'{far_device} "{MESH_DEVICE_PREFIX}*"'
    for version in (4, 6):
        ip = family_keyword(version)
        is_own = f"{ip} {near}addr @own{version}" if scope.own else ""
        yield f"{leaves_machine} {is_own} {ip} {far}addr @peers{version}"
        if not scope.everyone:
            continue
        yield f"{leaves_machine} {ip} {near}addr @pods{version}"
        # On the loopback device, either hook may evaluate a packet.
        if hook == near_socket_hook or (hook == far_socket_hook and scope.own):
            for protocol, port in scope.own_ports:
                yield f"{leaves_machine} meta nfproto ipv{version} {is_own} {protocol} {near}port {port}"
