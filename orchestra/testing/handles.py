"""The objects with which a test holds a fault or a probe, and the methods that create faults."""

from collections.abc import Awaitable, Callable, Generator, Sequence
from types import TracebackType
from typing import Generic, Literal, Self, TypeVar

from orchestra.features.chaos.model.specs import describe
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra.testing.errors import ClusterError
from orchestra.testing.faults import ActiveFault, Variant
from orchestra.testing.loop_thread import LoopThread
from orchestra.testing.probes import RunningProbe
from orchestra.testing.running import RunningCluster

F = TypeVar("F")
Direction = Literal["both", "in", "out"]
_DIRECTIONS = {"both": FaultSpec.BOTH, "in": FaultSpec.IN, "out": FaultSpec.OUT}


class Fault:
    """A fault that has taken effect. The end of a `with` block undoes it."""

    def __init__(self, loop: LoopThread, cluster: RunningCluster, spec: FaultSpec, variant: Variant) -> None:
        __tracebackhide__ = True
        self._loop = loop
        self._cluster = cluster
        self._fault = loop.block_on(cluster.inject(spec, variant))
        # The name of the node or the master.
        self.machine = self._fault.machine.name

    def __repr__(self) -> str:
        return f"<{describe(self._fault.spec)}>"

    def undo(self, *, wait: bool = True) -> None:
        """Ends the fault, and waits until its machine is back, unless another fault may prevent that.

        Raises: FaultError.
        """
        __tracebackhide__ = True
        self._loop.block_on(self._cluster.undo([self._fault], wait=wait))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        __tracebackhide__ = True
        self.undo(wait=error is None)


class AsyncFault:
    """A fault that takes effect with `await` or `async with`. The end of the block undoes it."""

    def __init__(self, loop: LoopThread, cluster: RunningCluster, spec: FaultSpec, variant: Variant) -> None:
        self._loop = loop
        self._cluster = cluster
        self._spec = spec
        self._variant = variant
        self._fault: ActiveFault | None = None
        # The name of the node or the master, once the fault has taken effect.
        self.machine = ""
        self.was_awaited = False

    def __repr__(self) -> str:
        return f"<{describe(self._spec)}>"

    async def __aenter__(self) -> Self:
        __tracebackhide__ = True
        self.was_awaited = True
        if self._fault is None:
            self._fault = await self._loop.wait_for(self._cluster.inject(self._spec, self._variant))
            self.machine = self._fault.machine.name
        return self

    def __await__(self) -> Generator[object, None, Self]:
        return self.__aenter__().__await__()

    async def undo(self, *, wait: bool = True) -> None:
        """Ends the fault, as `Fault.undo` does."""
        __tracebackhide__ = True
        if self._fault is not None:
            await self._loop.wait_for(self._cluster.undo([self._fault], wait=wait))

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        __tracebackhide__ = True
        await self.undo(wait=error is None)


class FaultMethods(Generic[F]):
    """A machine is a node, such as "n1", or a master, such as "m1".

    Each fault is checked: FaultError means that it had no effect. The network faults raise NeedsRoot in a
    cluster that is not isolated. Their `peers` are machines, and by default all others and the test itself.
    """

    def _inject(self, spec: FaultSpec, variant: Variant = Variant.PLAIN) -> F:
        raise NotImplementedError

    def _is_master(self, machine: str) -> bool:
        raise NotImplementedError

    def _on(
        self, machine: str, spec: FaultSpec, peers: str | Sequence[str] = (), variant: Variant = Variant.PLAIN
    ) -> F:
        __tracebackhide__ = True
        if self._is_master(machine):
            spec.master = machine
        else:
            spec.node = machine
        spec.peers.extend([peers] if isinstance(peers, str) else peers)
        return self._inject(spec, variant)

    def kill(self, machine: str) -> F:
        """Kills a node's agent or a master with SIGKILL. Pods keep running. The undo starts it again."""
        __tracebackhide__ = True
        return self._on(machine, FaultSpec(kind=FaultSpec.KILL))

    def terminate(self, machine: str) -> F:
        """Like `kill`, but with SIGTERM, as in an orderly shutdown. Returns when the process has ended."""
        __tracebackhide__ = True
        return self._on(machine, FaultSpec(kind=FaultSpec.KILL), variant=Variant.GRACEFUL)

    def kill_leader(self) -> F:
        """Kills the leading master with SIGKILL."""
        __tracebackhide__ = True
        return self._inject(FaultSpec(kind=FaultSpec.KILL, leader=True))

    def power_off(self, machine: str) -> F:
        """Kills all processes of a machine, without a word to the others. The undo boots it."""
        __tracebackhide__ = True
        return self._on(machine, FaultSpec(kind=FaultSpec.POWER_OFF))

    def freeze(self, machine: str, *, agent_only: bool = False) -> F:
        """Stops all processes of a machine with SIGSTOP. Their connections stay open.

        agent_only: stops only a node's agent. Its pods keep running.
        """
        __tracebackhide__ = True
        if agent_only and self._is_master(machine):
            raise ValueError(f"{machine} is a master, and has no agent")
        variant = Variant.AGENT_ONLY if agent_only else Variant.PLAIN
        return self._on(machine, FaultSpec(kind=FaultSpec.FREEZE), variant=variant)

    def partition(
        self,
        machine: str,
        peers: str | Sequence[str] = (),
        *,
        direction: Direction = "both",
        reject: bool = False,
    ) -> F:
        """Drops the packets between a machine and its peers, also those of pods and of open connections.

        direction: "in" drops only the packets to the machine, and "out" only those from it.
        reject: answers them with an error, instead of silence.
        """
        __tracebackhide__ = True
        if direction not in _DIRECTIONS:
            raise ValueError(f"the direction must be one of {', '.join(_DIRECTIONS)}, not {direction!r}")
        spec = FaultSpec(kind=FaultSpec.PARTITION, direction=_DIRECTIONS[direction], reject=reject)
        return self._on(machine, spec, peers)

    def delay(self, machine: str, peers: str | Sequence[str] = (), *, seconds: float) -> F:
        """Delays each packet from a machine to its peers, which adds `seconds` to a round trip."""
        __tracebackhide__ = True
        return self._on(machine, FaultSpec(kind=FaultSpec.DELAY, delay_ms=round(seconds * 1000)), peers)

    def loss(self, machine: str, peers: str | Sequence[str] = (), *, percent: float) -> F:
        """Drops this share of the packets from a machine to its peers, at random."""
        __tracebackhide__ = True
        return self._on(machine, FaultSpec(kind=FaultSpec.LOSS, loss=percent / 100), peers)


class Probe:
    """Sends requests to a Service during a `with` or `async with` block, beginning at its first answer."""

    def __init__(self, loop: LoopThread, start: Callable[[], Awaitable[RunningProbe]]) -> None:
        self._loop = loop
        self._create = start
        self._probe: RunningProbe | None = None
        self._result: Traffic | None = None

    def __repr__(self) -> str:
        return f"<probe of service/{self._probe.service}>" if self._probe else "<probe that has not started>"

    @property
    def traffic(self) -> Traffic:
        """The results: so far within the block, and final after it."""
        __tracebackhide__ = True
        if self._probe is None:
            raise ClusterError("the probe has not started: use it in a `with` block")
        return self._result or self._loop.block_on(self._probe.traffic())

    async def _start(self) -> None:
        self._result = None
        self._probe = await self._create()

    async def _stop(self) -> None:
        assert self._probe is not None
        await self._probe.stop()
        self._result = await self._probe.traffic()

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        self._loop.block_on(self._start())
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.block_on(self._stop())

    async def __aenter__(self) -> Self:
        __tracebackhide__ = True
        await self._loop.wait_for(self._start())
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._loop.wait_for(self._stop())
