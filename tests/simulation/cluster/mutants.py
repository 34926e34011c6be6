"""Bugs planted in masters, to check that the simulation finds them."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from orchestra.api.grpc.agent_service import AgentsService
from orchestra.apiserver.defined_kinds import DefinedKinds
from orchestra.base.clock import Clock
from orchestra.control.agents.feeds import loads
from orchestra.control.agents.feeds.load_resampling import LoadResampler
from orchestra.control.controllers.autoscaling.plans import behavior, replica_calculator
from orchestra.control.controllers.autoscaling.plans.history import AutoscalerHistory
from orchestra.control.controllers.custom_resources.definitions import (
    CleanupReconciler,
    DefinitionsReconciler,
)
from orchestra.control.controllers.garbage_collection.garbage_collector import GarbageCollector
from orchestra.control.controllers.garbage_collection.plans.garbage_collector import OwnerState
from orchestra.control.controllers.node import health
from orchestra.control.controllers.node.health import NodeHealth
from orchestra.control.controllers.node.plans.lifecycle import Disruption
from orchestra.control.controllers.workloads.backoff import PodBackoff
from orchestra.control.controllers.workloads.plans import backoff
from orchestra.master.control_plane import ControlPlane
from orchestra.store.kv.election import LEADER_KEY
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Txn
from orchestra.store.replication.requests.replicated_log import ReplicatedLog


def _unguarded(real: Any) -> Any:
    """The controllers write without a guard."""
    return lambda self, term: real(self, SimpleNamespace(guards=()))


def _guards_ignored(real: Any) -> Any:
    """The store accepts a leader's writes after its term."""

    def write(self: KvStateMachine, txn: Txn, *more: Any, **named: Any) -> Any:
        claims = any(getattr(op, "key", None) == LEADER_KEY for op in txn.success)
        if not claims and any(each.key == LEADER_KEY for each in txn.compare):
            others = tuple(each for each in txn.compare if each.key != LEADER_KEY)
            txn = Txn(others, txn.success, txn.failure)
        return real(self, txn, *more, **named)

    return write


def _no_fresh_grace(self: NodeHealth, name: str, now_ns: int) -> int:
    """A new leader gives nodes no time to connect."""
    return 0


def _sessions_stay_open(self: AgentsService) -> None:
    """A deposed leader keeps its agents."""


async def _reads_at_once(self: ReplicatedLog) -> None:
    """Reads do not wait for earlier writes."""


async def _nothing(self: object, *_: object) -> None:
    """A step is left out."""


def _late(real: Any) -> Any:
    """A master hears of definitions only after its controllers have begun."""

    async def run(self: DefinedKinds) -> None:
        await asyncio.sleep(5.0)
        await real(self)

    return run


def _unknown_is_absent(real: Any) -> Any:
    """The garbage collector takes an owner whose kind it does not know for deleted."""

    async def state(self: GarbageCollector, obj: Any, reference: Any) -> OwnerState:
        return OwnerState.ABSENT if self._kind_named(reference) is None else await real(self, obj, reference)

    return state


def _backoff_read_twice() -> "tuple[_Patch, ...]":
    """A reconcile takes its next time from a later reading of the clock than its plan."""
    clocks: list[Clock] = []

    def state_of(real: Any) -> Any:
        def remembering(self: PodBackoff, owner: Any) -> Any:
            clocks[:] = [self._clock]
            return real(self, owner)

        return remembering

    def next_change_ns(real: Any) -> Any:
        return lambda state: real(backoff.state_at(state, clocks[0].monotonic_ns()))

    return (PodBackoff, "state_of", state_of), (backoff, "next_change_ns", next_change_ns)


# Owner, attribute, and a function that makes the replacement from the original.
_Patch = tuple[Any, str, Callable[[Any], Any]]
_MUTANTS: dict[str, tuple[_Patch, ...]] = {
    "controllers write without a guard": ((ControlPlane, "catch_up", _unguarded),),
    "guards are not looked at": ((KvStateMachine, "_write_txn", _guards_ignored),),
    "a new leader gives no fresh grace": (
        (NodeHealth, "_awaited_until_ns", lambda real: _no_fresh_grace),
        (health, "disruption_of", lambda real: lambda total, lost: Disruption.NONE),
    ),
    "a deposed leader keeps its agents": ((AgentsService, "close", lambda real: _sessions_stay_open),),
    "new pods count beside old measurements": (
        (replica_calculator, "_latecomers", lambda real: lambda *_: []),
        # A resample or a steady report would replace the old ones.
        (loads, "POLL_SECONDS", lambda real: 2 * real),
        (
            LoadResampler,
            "record_report",
            lambda real: lambda self, node, report: self._loads.record_report(node, report),
        ),
    ),
    "pods that have left are forgotten": (
        (
            AutoscalerHistory,
            "with_serving",
            lambda real: lambda *given: replace(real(*given), past_serving_periods=()),
        ),
    ),
    "missing measurements stop nothing": (
        (
            behavior,
            "apply_behavior",
            lambda real: lambda *given, **named: real(*given, **named | {"floor": 0}),
        ),
    ),
    "the back-off is read twice": _backoff_read_twice(),
    "reads do not wait": ((ReplicatedLog, "read_barrier", lambda real: _reads_at_once),),
    "a definition is no precondition": ((DefinedKinds, "admit", lambda real: _nothing),),
    "a master does not catch up": (
        (DefinedKinds, "catch_up", lambda real: _nothing),
        (DefinedKinds, "run", _late),
    ),
    "a definition goes before its objects": ((CleanupReconciler, "_has_objects", lambda real: _nothing),),
    "names are given twice": (
        (DefinitionsReconciler, "_is_name_taken", lambda real: lambda self, claim: False),
    ),
    "an owner of an unknown kind is gone": (
        (GarbageCollector, "_confirmed_state", _unknown_is_absent),
        (DefinedKinds, "run", _late),
    ),
}


@contextmanager
def planted(name: str) -> Iterator[None]:
    """Plants a bug until the context ends."""
    with ExitStack() as stack:
        for owner, attribute, made in _MUTANTS[name]:
            real = getattr(owner, attribute)
            stack.callback(setattr, owner, attribute, real)
            setattr(owner, attribute, made(real))
        yield
