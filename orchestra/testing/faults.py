"""Injects faults into a test cluster's machines, checks that they took effect, and undoes them.

Faults may overlap. A machine's state follows from all of its active faults, so one undo ends only one.
"""

import asyncio
import contextlib
import itertools
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import in_thread
from orchestra.base.errors import BadRequest
from orchestra.features.chaos.model.specs import NETWORK_KINDS, describe, validate
from orchestra.linux.ip import IpNetwork
from orchestra.pb.faults_v1_pb2 import FaultSpec
from orchestra.testing.errors import FaultError, NeedsRoot
from orchestra.testing.machines.daemons import Daemons
from orchestra.testing.machines.machine import Machine
from orchestra.testing.machines.switch import GATEWAY, Switch

if TYPE_CHECKING:
    from orchestra_agent.features.chaos.network.injection import PacketFault

_DISCARD_PORT: Final = 9
# How long a packet fault may take to affect its first packet. Rare loss needs many.
_EFFECT_SECONDS: Final = 10.0
_PACKETS_PER_ROUND: Final = 50
_DRAIN_SECONDS: Final = 0.3


class Variant(Enum):
    """The forms of a fault that only a test cluster has, and a FaultSpec cannot express."""

    PLAIN = auto()
    # A kill with SIGTERM.
    GRACEFUL = auto()
    # A freeze that spares the node's pods.
    AGENT_ONLY = auto()


@dataclass(eq=False)
class ActiveFault:
    spec: FaultSpec
    machine: Machine
    variant: Variant = Variant.PLAIN
    # The rules of a packet fault, while its machine is on.
    rules: "PacketFault | None" = None

    def __str__(self) -> str:
        if self.variant is Variant.AGENT_ONLY:
            return f"freeze of the agent on node {self.machine.name}"
        return describe(self.spec)

    @property
    def silences_node(self) -> bool:
        """Whether the masters will take the machine for lost."""
        if self.spec.kind == FaultSpec.PARTITION:
            return not self.spec.peers
        return self.spec.kind in (FaultSpec.POWER_OFF, FaultSpec.FREEZE) and self.variant is Variant.PLAIN


class Faults:
    """The faults of one cluster. `why_shared` says why it has no switch."""

    def __init__(self, daemons: Daemons, switch: Switch | None, why_shared: str) -> None:
        self._daemons = daemons
        self._switch = switch
        self._why_shared = why_shared
        # It is held while machines change.
        self.changing = asyncio.Lock()
        self._numbers = itertools.count(1)
        # When each machine last had a fault, on the monotonic clock.
        self._last_fault: dict[str, float] = {}
        self.active: list[ActiveFault] = []
        self.pod_ranges: Mapping[str, Sequence[IpNetwork]] = {}

    def of(self, name: str, *kinds: FaultSpec.Kind.ValueType) -> list[ActiveFault]:
        """Returns a machine's active faults, by default of all kinds."""
        faults = [each for each in self.active if each.machine.name == name]
        return [each for each in faults if each.spec.kind in kinds or not kinds]

    def silent_machines(self) -> set[str]:
        return {each.machine.name for each in self.active if each.silences_node}

    def lacks_majority(self, master: str) -> bool:
        """Whether partitions separate a master from so many others that it cannot lead."""
        masters = self._daemons.masters.keys()
        separated: set[str] = set()
        for fault in self.active:
            if fault.spec.kind == FaultSpec.PARTITION:
                peers = set(fault.spec.peers or masters)
                if fault.machine.name == master:
                    separated |= peers
                elif master in peers:
                    separated.add(fault.machine.name)
        return 2 * len({master} | (masters - separated)) <= len(masters)

    def by_health(self, names: Sequence[str]) -> list[Machine]:
        """Returns the machines that can answer, first the one that has been without a fault the longest."""
        silent = self.silent_machines()
        usable = [name for name in names if name not in silent and self._daemons.machines[name].is_on]
        minority = set(filter(self.lacks_majority, self._daemons.masters))
        usable.sort(key=lambda name: (name in minority, bool(self.of(name)), self._last_fault.get(name, 0.0)))
        return [self._daemons.machines[name] for name in usable]

    def machine(self, name: str) -> Machine:
        """Returns the machine with this name. Raises: ValueError."""
        if name not in self._daemons.machines:
            raise ValueError(f"the cluster has no machine {name!r}, only {', '.join(self._daemons.machines)}")
        return self._daemons.machines[name]

    async def inject(
        self, spec: FaultSpec, in_flight: Callable[[str], Sequence[asyncio.Task[object]]], variant: Variant
    ) -> ActiveFault:
        """Returns once the fault has taken effect. Raises: ValueError, NeedsRoot, FaultError.

        `in_flight` returns the test's requests that enter the cluster through a node. They may end first.
        """
        try:
            validate(spec)
        except BadRequest as error:
            raise ValueError(str(error)) from None
        fault = ActiveFault(spec, self.machine(spec.node or spec.master), variant)
        for peer in spec.peers:
            self.machine(peer)
        if spec.kind in NETWORK_KINDS and self._switch is None:
            raise NeedsRoot(
                f"a {describe(spec)} needs a network namespace for each machine, but {self._why_shared}. "
                "Kills, freezes and power cuts work without."
            )
        async with self.changing:
            self._check_target(fault)
            self.active.append(fault)
            try:
                if requests := in_flight(spec.node):
                    await asyncio.wait(requests, timeout=_DRAIN_SECONDS)
                await self._apply(fault)
            except BaseException as error:
                await self._undo(fault)
                if isinstance(error, OSError):
                    raise FaultError(f"the {describe(spec)} has failed: {error}") from error
                raise
        return fault

    def _check_target(self, fault: ActiveFault) -> None:
        machine = fault.machine
        why = ""
        if not machine.is_on:
            why = f"{machine.name} is powered off"
        elif (fault.spec.kind == FaultSpec.KILL or fault.variant is Variant.AGENT_ONLY) and not machine.pid:
            why = f"its process does not run; the log ends with: {machine.daemon.log_tail()}"
        elif fault.variant is Variant.GRACEFUL and self.of(machine.name, FaultSpec.FREEZE):
            why = "a frozen process does not handle SIGTERM"
        if why:
            raise FaultError(f"the {describe(fault.spec)} would have no effect: {why}")

    async def _apply(self, fault: ActiveFault) -> None:
        match fault.spec.kind:
            case FaultSpec.KILL if fault.variant is Variant.GRACEFUL:
                await fault.machine.terminate_daemon()
            case FaultSpec.KILL:
                await fault.machine.kill_daemon()
            case FaultSpec.FREEZE if fault.variant is Variant.AGENT_ONLY:
                await fault.machine.freeze_daemon()
            case FaultSpec.FREEZE:
                await fault.machine.freeze()
            case FaultSpec.POWER_OFF:
                for other in self.of(fault.machine.name):
                    await in_thread(self._remove_rules, other)
                await fault.machine.power_off()
            case _:
                await self._check_effect(fault, await in_thread(self._add_rules, fault))

    def _add_rules(self, fault: ActiveFault) -> "PacketFault":
        from orchestra_agent.features.chaos.network.injection import PacketFault
        from orchestra_agent.features.chaos.network.rules import Scope

        peers: list[IpNetwork] = [] if fault.spec.peers else [ip_network("0.0.0.0/0"), ip_network("::/0")]
        for name in fault.spec.peers:
            peers += [ip_network(self.machine(name).address), *self.pod_ranges.get(name, ())]
        rules = PacketFault(f"test-{next(self._numbers)}", fault.spec, Scope(peers), seconds=None)
        with fault.machine.network():
            rules.apply()
        fault.rules = rules
        return rules

    def _remove_rules(self, fault: ActiveFault) -> None:
        if fault.rules is not None:
            fault.rules.remove()
            fault.rules = None

    async def _check_effect(self, fault: ActiveFault, rules: "PacketFault") -> None:
        """Sends datagrams along the broken path, until the rules have caught one."""
        assert self._switch is not None
        spec = fault.spec
        peers = [self.machine(name) for name in spec.peers if name != fault.machine.name]
        if any(each.spec.kind in NETWORK_KINDS and each is not fault for each in self.active):
            # Another fault may catch the datagrams first. This raises if the rules are missing.
            rules.packets()
            return
        if spec.direction != FaultSpec.IN:
            sender = fault.machine.open_socket(socket.SOCK_DGRAM)
            receiver = peers[0].address if peers else GATEWAY
        else:
            senders: list[Machine | Switch] = (
                [each for each in peers if each.is_on] if peers else [self._switch]
            )
            if not senders:
                raise FaultError(f"the {describe(spec)} would have no effect: its peers are powered off")
            sender = senders[0].open_socket(socket.SOCK_DGRAM)
            receiver = fault.machine.address
        deadline = time.monotonic() + _EFFECT_SECONDS
        with sender:
            sender.setblocking(False)
            while not rules.packets():
                if time.monotonic() > deadline:
                    raise FaultError(f"the {describe(spec)} has affected no packet in {_EFFECT_SECONDS:g} s")
                for _ in range(_PACKETS_PER_ROUND):
                    # A rejected datagram, or a full buffer.
                    with contextlib.suppress(PermissionError, BlockingIOError):
                        sender.sendto(b"", (receiver, _DISCARD_PORT))
                await asyncio.sleep(0.001)

    async def undo(self, fault: ActiveFault) -> bool:
        """Ends a fault, without waiting for the cluster to recover. Returns whether it was active."""
        async with self.changing:
            if fault not in self.active:
                return False
            await self._undo(fault)
            return True

    async def _undo(self, fault: ActiveFault) -> None:
        machine = fault.machine
        self.active.remove(fault)
        self._last_fault[machine.name] = time.monotonic()
        await in_thread(self._remove_rules, fault)
        if self.of(machine.name, FaultSpec.POWER_OFF):
            return
        if fault.spec.kind == FaultSpec.POWER_OFF and not machine.is_on:
            await machine.power_on()
            for other in self.of(machine.name, *NETWORK_KINDS):
                await in_thread(self._add_rules, other)
        freezes = self.of(machine.name, FaultSpec.FREEZE)
        if fault.spec.kind == FaultSpec.FREEZE and not any(each.silences_node for each in freezes):
            await machine.thaw(except_daemon=bool(freezes))
        if freezes:
            return
        if (
            fault.spec.kind not in NETWORK_KINDS
            and not machine.pid
            and not self.of(machine.name, FaultSpec.KILL)
        ):
            await self._daemons.restart(machine.daemon)

    def forget(self, name: str) -> None:
        """Drops the faults of a machine that is being replaced."""
        for fault in self.of(name):
            self._remove_rules(fault)
            self.active.remove(fault)

    def close(self) -> None:
        """Frees the namespaces and threads of the packet faults."""
        for fault in self.active:
            self._remove_rules(fault)
