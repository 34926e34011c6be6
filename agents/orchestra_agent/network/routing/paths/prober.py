"""Sends series of ICMP probes to other nodes and counts the replies, and replies to other nodes' probes."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from orchestra_agent.network.addressing.layout import gateway_of
from orchestra_agent.network.routing.paths.health import PathSample
from orchestra_agent.network.routing.paths.probes import PathProbe, ProbeKind
from orchestra_agent.network.routing.peers import PeerPath

# The method `sample` sends this many rounds of probes, with this pause after each.
_SAMPLE_ROUNDS: Final = 20
_ROUND_SECONDS: Final = 0.06
# A reply that takes longer than this counts as lost.
_REPLY_TIMEOUT_SECONDS: Final = 1.0
# The pause after each round of `quick_check`, and its final wait for replies.
_QUICK_ROUND_SECONDS: Final = 0.03
_QUICK_TIMEOUT_SECONDS: Final = 0.15
# `quick_check` and `find_mtu` send each probe this many times, so that one lost packet does not mislead them.
_REPEATS: Final = 3
# The wait for replies is split into this many sleeps.
_WAIT_STEPS: Final = 5
# One pass of the search for an MTU tries this many sizes.
_SIZES_PER_PASS: Final = 16
# Every network has to carry packets of this size, by IP version.
_MTU_MIN: Final = {4: 576, 6: 1280}


class ProbeTransport(Protocol):
    """Sends the packets."""

    def send(
        self, path: PeerPath, probe: PathProbe, size: int = 0, *, in_reply_to: ProbeKind | None = None
    ) -> None:
        """Sends a probe in a packet of at least `size` bytes. The packet may get lost.

        For a reply, `in_reply_to` is the kind of the probe that it answers.
        """


@dataclass(slots=True)
class SentProbe:
    """A probe that was sent, and its result so far."""

    # The packed IP address from which the reply has to come.
    destination: bytes
    # The number that the probe carries and its reply repeats.
    token: int
    is_answered: bool = False
    # Whether the other node's kernel has replied. If so, KERNEL_PING can be used on this path.
    is_answered_by_kernel: bool = False


class PathProber:
    """Sends this node's probes, and handles the packets that the transport receives.

    `on_tunnel_request` is called with a path whose other node has switched to the VXLAN tunnel, and asks this
    node to do the same.
    """

    def __init__(self, first_token: int, on_tunnel_request: Callable[[PeerPath], None]) -> None:
        # None until the sockets are open. While it is None, probes are not sent and count as lost.
        self.transport: ProbeTransport | None = None
        # Probes are numbered consecutively. The caller picks `first_token` at random.
        self._last_token = first_token
        self._on_tunnel_request = on_tunnel_request
        # Returns whether to reply to a WITNESS_PING.
        self.is_witness: Callable[[], bool] = lambda: False
        # The probes whose replies are still accepted, by token.
        self._pending: dict[int, SentProbe] = {}
        # Each path, under the packed address of its gateway and under that of its node.
        self._paths: dict[bytes, PeerPath] = {}
        # How many probes have come from each node, by its name. This reveals a path that works only one way.
        self._probes_received: Counter[str] = Counter()

    def set_paths(self, paths: Iterable[PeerPath]) -> None:
        """Sets the paths to all other nodes. Only probes from these nodes get a reply."""
        self._paths = {ip.packed: path for path in paths for ip in (path.address, gateway_of(path.pod_cidr))}
        self._probes_received = Counter(
            {path.node: self._probes_received[path.node] for path in self._paths.values()}
        )

    @property
    def nodes(self) -> set[str]:
        """The names of the nodes to which there is a path."""
        return set(self._probes_received)

    def on_reply(self, sender: bytes, probe: PathProbe) -> None:
        """Handles a reply to one of this node's probes. `sender` is a packed IP address."""
        sent = self._pending.get(probe.token)
        # The kernel echoes a WITNESS_PING whether or not the agent has a session.
        if sent is not None and sent.destination == sender and probe.kind is not ProbeKind.WITNESS_PING:
            sent.is_answered = True
            sent.is_answered_by_kernel |= probe.kind is not ProbeKind.AGENT_REPLY

    def on_probe(self, sender: bytes, probe: PathProbe) -> None:
        """Handles a probe from another node. `sender` is a packed IP address."""
        path = self._paths.get(sender)
        if path is None or self.transport is None:
            return
        # A node that has not learned yet that the path is encrypted must not get a reply through VXLAN.
        if path.is_encrypted and probe.kind not in (ProbeKind.AGENT_PING, ProbeKind.WITNESS_PING):
            return
        self._probes_received[path.node] += 1
        if probe.kind is ProbeKind.USE_TUNNEL:
            self._on_tunnel_request(path)
        elif probe.kind is not ProbeKind.WITNESS_PING or self.is_witness():
            self.transport.send(path, PathProbe(ProbeKind.AGENT_REPLY, probe.token), in_reply_to=probe.kind)

    def send(self, path: PeerPath, kind: ProbeKind, size: int = 0) -> SentProbe:
        """Sends a probe. The returned SentProbe records replies until the caller passes it to `forget`."""
        self._last_token = (self._last_token + 1) % (1 << 32)
        destination = path.address if kind is ProbeKind.NODE_ADDRESS_PING else gateway_of(path.pod_cidr)
        sent = SentProbe(destination.packed, self._last_token)
        self._pending[sent.token] = sent
        if self.transport is not None:
            self.transport.send(path, PathProbe(kind, sent.token), size)
        return sent

    def forget(self, probes: Iterable[SentProbe]) -> None:
        """Stops accepting replies to these probes."""
        for sent in probes:
            self._pending.pop(sent.token, None)

    def forget_all(self) -> None:
        """Stops accepting replies to any probe that has been sent."""
        self._pending.clear()

    async def _wait_for_replies(
        self, probes: Sequence[SentProbe], timeout_seconds: float = _REPLY_TIMEOUT_SECONDS
    ) -> None:
        """Waits until all probes are answered or the time is up, and then forgets them."""
        # If this process is stalled, a single sleep could expire while replies are still unread in the
        # socket. A stall uses up only one of several short sleeps.
        for _ in range(_WAIT_STEPS):
            if not all(each.is_answered for each in probes):
                await asyncio.sleep(timeout_seconds / _WAIT_STEPS)
        self.forget(probes)

    async def quick_check(self, paths: Sequence[PeerPath]) -> list[bool]:
        """Returns for each path whether it replies within a quarter of a second.

        An encrypted path may cross the internet, and so has about a second.
        """
        is_far = any(path.is_encrypted for path in paths)
        rounds = []
        for _ in range(_REPEATS):
            rounds.append([self.send(path, ProbeKind.AGENT_PING) for path in paths])
            await asyncio.sleep(_QUICK_ROUND_SECONDS)
        timeout_seconds = _REPLY_TIMEOUT_SECONDS if is_far else _QUICK_TIMEOUT_SECONDS
        await self._wait_for_replies([sent for each in rounds for sent in each], timeout_seconds)
        return [any(sent.is_answered for sent in of_path) for of_path in zip(*rounds, strict=True)]

    async def ask(self, nodes: Iterable[str], kind: ProbeKind) -> set[str]:
        """Probes some nodes, and returns the name of each node that has replied within a second."""
        paths = {path.node: path for path in self._paths.values()}
        sent = [(name, self.send(paths[name], kind)) for name in (*nodes,) * _REPEATS if name in paths]
        await self._wait_for_replies([probe for _, probe in sent])
        return {name for name, probe in sent if probe.is_answered}

    async def ask_witnesses(self, nodes: Iterable[str]) -> bool:
        """Returns whether one of the nodes has replied that it reaches no master."""
        return bool(await self.ask(nodes, ProbeKind.WITNESS_PING))

    async def sample(self, path: PeerPath, mtu: int) -> PathSample:
        """Probes a path for about two seconds.

        Each round sends a small AGENT_PING. Every second round sends more: if a small one has been answered,
        an AGENT_PING of `mtu` bytes, and otherwise a TUNNEL_PING and a NODE_ADDRESS_PING. An encrypted path
        gets neither of these two, because they would travel in plaintext.
        """
        received_before = self._probes_received[path.node]
        routed: list[SentProbe] = []
        large = []
        through_tunnel = []
        to_node_address = []
        for number in range(_SAMPLE_ROUNDS):
            routed.append(self.send(path, ProbeKind.AGENT_PING))
            await asyncio.sleep(_ROUND_SECONDS)
            if number % 2:
                continue
            if any(each.is_answered for each in routed):
                large.append(self.send(path, ProbeKind.AGENT_PING, mtu))
            elif not path.is_encrypted:
                through_tunnel.append(self.send(path, ProbeKind.TUNNEL_PING))
                to_node_address.append(self.send(path, ProbeKind.NODE_ADDRESS_PING))
        await self._wait_for_replies([*routed, *large, *through_tunnel, *to_node_address])
        return PathSample(
            routed=[each.is_answered for each in routed],
            large_replies=_count_answered(large),
            tunnel_replies=_count_answered(through_tunnel),
            node_address_replies=_count_answered(to_node_address),
            probes_from_peer=self._probes_received[path.node] - received_before,
        )

    async def find_mtu(self, path: PeerPath) -> int:
        """Returns the size of the largest packet that passes, or 0 if even one of _MTU_MIN bytes does not."""
        best = 0
        low = _MTU_MIN[path.pod_cidr.version]
        high = path.mtu
        # Each pass tries evenly spaced sizes, and narrows the range to the gap above the largest that passed.
        while low <= high:
            step = (high - low) // _SIZES_PER_PASS + 1
            tried = []
            for _ in range(_REPEATS):
                for size in range(low, high + 1, step):
                    tried.append((size, self.send(path, ProbeKind.AGENT_PING, size)))
                await asyncio.sleep(_ROUND_SECONDS)
            await self._wait_for_replies([sent for _, sent in tried])
            if not (passed := [size for size, sent in tried if sent.is_answered]):
                break
            best = max(passed)
            low = best + 1
            high = min(best + step - 1, high)
        return best


def _count_answered(probes: Iterable[SentProbe]) -> int:
    return sum(each.is_answered for each in probes)
