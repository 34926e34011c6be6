"""Sends series of probes along a path and counts their answers, and answers the calls of other nodes."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol

from orchestra.base.records import dataclass
from orchestra_agent.network.addressing.layout import gateway_of
from orchestra_agent.network.routing.paths.health import PathSample
from orchestra_agent.network.routing.paths.probes import PathProbe, ProbeKind
from orchestra_agent.network.routing.peers import PeerPath

_ROUNDS: Final = 20
_ROUND_S: Final = 0.06
# An answer that takes longer than this counts as lost.
_ANSWER_S: Final = 1.0
# One pass of the search for an MTU tries this many sizes.
_SIZES: Final = 16
# Every network has to carry packets of this size, by IP version.
_MTU_MIN: Final = {4: 576, 6: 1280}


class ProbeTransport(Protocol):
    """What carries probes: `ProbeSockets`."""

    def send(
        self, path: PeerPath, probe: PathProbe, size: int = 0, *, answers: ProbeKind | None = None
    ) -> None:
        """Sends a probe, or the answer to one of the kind `answers`. It may get lost."""


@dataclass(slots=True)
class SentProbe:
    """A probe that was sent."""

    # The packed address from which the answer has to come.
    to: bytes
    token: int
    is_answered: bool = False
    # Whether the other node's kernel has answered, and not only its agent.
    by_kernel: bool = False


class PathProber:
    """One node's end of the probes. `asked_to_tunnel` gets each path whose other end has taken the tunnel."""

    def __init__(self, first_token: int, asked_to_tunnel: Callable[[PeerPath], None]) -> None:
        self.wire: ProbeTransport | None = None
        self._token = first_token
        self._asked_to_tunnel = asked_to_tunnel
        self._waiting: dict[int, SentProbe] = {}
        # The paths, by the packed addresses of their gateways and machines.
        self._paths: dict[bytes, PeerPath] = {}
        self._calls: Counter[str] = Counter()

    def use(self, paths: Iterable[PeerPath]) -> None:
        """Sets the paths, whose nodes alone get answers."""
        self._paths = {ip.packed: path for path in paths for ip in (path.address, gateway_of(path.to))}
        self._calls = Counter({path.node: self._calls[path.node] for path in self._paths.values()})

    def answered(self, sender: bytes, probe: PathProbe) -> None:
        """Takes an answer."""
        sent = self._waiting.get(probe.token)
        if sent is not None and sent.to == sender:
            sent.is_answered = True
            sent.by_kernel |= probe.kind is not ProbeKind.ANSWER

    def called(self, sender: bytes, probe: PathProbe) -> None:
        """Takes a call."""
        path = self._paths.get(sender)
        if path is None or self.wire is None:
            return
        self._calls[path.node] += 1
        if probe.kind is ProbeKind.TAKE_TUNNEL:
            self._asked_to_tunnel(path)
        else:
            self.wire.send(path, PathProbe(ProbeKind.ANSWER, probe.token), answers=probe.kind)

    def send(self, path: PeerPath, kind: ProbeKind, size: int = 0) -> SentProbe:
        """Sends a probe. Its answer is noted until the caller hands it to `forget`."""
        self._token = (self._token + 1) % (1 << 32)
        sent = SentProbe(
            (path.address if kind is ProbeKind.MACHINE else gateway_of(path.to)).packed, self._token
        )
        self._waiting[sent.token] = sent
        if self.wire is not None:
            self.wire.send(path, PathProbe(kind, sent.token), size)
        return sent

    def forget(self, probes: Iterable[SentProbe]) -> None:
        """Ends the wait for these probes' answers."""
        for sent in probes:
            self._waiting.pop(sent.token, None)

    async def settle(self, probes: Sequence[SentProbe], seconds: float = _ANSWER_S) -> None:
        """Waits for the answers, and forgets the probes."""
        # Several short waits, so that a stall of this agent cannot use up the time.
        for _ in range(5):
            if not all(each.is_answered for each in probes):
                await asyncio.sleep(seconds / 5)
        self.forget(probes)

    async def glance(self, paths: Sequence[PeerPath]) -> list[bool]:
        """Returns for each path whether it answers within a quarter of a second."""
        rounds = []
        for _ in range(3):
            rounds.append([self.send(path, ProbeKind.CALL) for path in paths])
            await asyncio.sleep(0.03)
        await self.settle([sent for each in rounds for sent in each], 0.15)
        return [any(sent.is_answered for sent in each) for each in zip(*rounds, strict=True)]

    async def sample(self, path: PeerPath, mtu: int) -> PathSample:
        """Tries a path for about two seconds. While the routes are silent, it tries the other ways too."""
        calls = self._calls[path.node]
        routed: list[SentProbe] = []
        large = []
        knocks = []
        machine = []
        for number in range(_ROUNDS):
            routed.append(self.send(path, ProbeKind.CALL))
            await asyncio.sleep(_ROUND_S)
            if number % 2:
                continue
            if any(each.is_answered for each in routed):
                large.append(self.send(path, ProbeKind.CALL, mtu))
            else:
                knocks.append(self.send(path, ProbeKind.KNOCK))
                machine.append(self.send(path, ProbeKind.MACHINE))
        await self.settle([*routed, *large, *knocks, *machine])
        answers = [each.is_answered for each in routed]
        calls = self._calls[path.node] - calls
        return PathSample(answers, _answered(large), _answered(knocks), _answered(machine), calls)

    async def find_mtu(self, path: PeerPath) -> int:
        """Returns the size of the largest packet that passes, or 0 if even the least MTU does not."""
        least = _MTU_MIN[path.to.version]
        best = 0
        low = least
        high = path.mtu
        while low <= high:
            step = (high - low) // _SIZES + 1
            tried = []
            for _ in range(3):
                tried += [
                    (size, self.send(path, ProbeKind.CALL, size)) for size in range(low, high + 1, step)
                ]
                await asyncio.sleep(_ROUND_S)
            await self.settle([sent for _, sent in tried])
            if not (passed := [size for size, sent in tried if sent.is_answered]):
                break
            best = max(passed)
            low = best + 1
            high = min(best + step - 1, high)
        return best


def _answered(probes: Iterable[SentProbe]) -> int:
    return sum(each.is_answered for each in probes)
