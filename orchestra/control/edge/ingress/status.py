"""Writes the addresses of served Ingresses into their status, and their problems as events."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator
from ipaddress import ip_address
from itertools import islice
from typing import Final, NamedTuple

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.records import dataclass
from orchestra.control.controllers.framework.contract import DONE, Key, ReconcileResult, key_of
from orchestra.control.edge.context import Edge
from orchestra.control.edge.front_services import is_ours
from orchestra.control.edge.ingress.fronts import SERVICE_KEY
from orchestra.control.edge.ingress.translation import (
    CHALLENGES,
    HTTP,
    HTTPS,
    Problem,
    Translation,
    source_of,
)
from orchestra.control.edge.proxies import Serving
from orchestra.control.edge.route_table import HOST_BYTES_MAX, HOST_RULES_MAX, Loss
from orchestra.objects.kinds import INGRESS, SERVICE
from orchestra.pb import core, networking
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.store.informer import latest

# New addresses have to last this long for each Ingress, so that a flapping node costs few writes.
SETTLE_SECONDS_EACH: Final = 0.01
SETTLE_SECONDS_MAX: Final = 30.0
# After so many restarts of that wait they are written all the same.
_SETTLE_TRIES: Final = 10
_SWEEP_BATCH = 20
_SWEEP_PAUSE_SECONDS = 0.1
# How long the address of a new Ingress waits for the nodes to serve it.
_APPLY_SECONDS: Final = 3.0
# How long a problem has to last for an event. A chart's Service or Secret may come just after its Ingress.
_PATIENCE_SECONDS: Final = 1.0
_EVENTS_MAX: Final = 10


class Reach(NamedTuple):
    """How clients reach the Ingresses."""

    status: networking.IngressStatus
    problems: tuple[Problem, ...]


def reach_of(http: Serving, https: Serving, service: core.Service | None) -> Reach:
    """The load balancer's addresses if it has any, and else those of the nodes that serve both ports."""
    status = networking.IngressStatus()
    if not http.nodes and not https.nodes:
        return Reach(status, (Problem("NotServed", f"No node serves Ingresses: {http.why_none}"),))
    problems = tuple(
        Problem("NotServed", f"No node serves {name}: {each.why_none}")
        for name, each in (("HTTP", http), ("HTTPS", https))
        if not each.nodes
    )
    ports: dict[tuple[str, ...], list[int]] = {}
    for node in (*http.nodes, *https.nodes):
        ports.setdefault(node.outer_addresses, []).append(node.port)
    is_routed = any(not ip_address(each).is_loopback for addresses in ports for each in addresses)
    for each in service.status.loadBalancer.ingress if service is not None and is_routed else ():
        status.loadBalancer.ingress.add(ip=each.ip or None, hostname=each.hostname or None)
    if not status.loadBalancer.ingress:
        most = max(map(len, ports.values()))
        for addresses, its_ports in ports.items():
            for address in addresses if len(its_ports) >= min(most, 2) else ():
                entry = status.loadBalancer.ingress.add(ip=address)
                for port in sorted(set(its_ports)) if set(its_ports) != {80, 443} else ():
                    entry.ports.add(port=port, protocol="TCP")
    return Reach(status, problems)


@dataclass(slots=True)
class _Served:
    """What is known of a served Ingress."""

    uid: str
    # Its encoded status, as it was last written or found. No other status is cleared when the class changes.
    status: bytes
    problems: tuple[Problem, ...] = ()
    is_refused: bool = False
    certificates: tuple[str, ...] = ()
    # False until the nodes have applied its first routes.
    is_applied: bool = False
    # The problems that events have told of, and since when it has had others (by the loop's clock).
    told: frozenset[Problem] = frozenset()
    noticed: float | None = None


class StatusReconciler:
    """Touches only the Ingresses that serve() has named."""

    def __init__(self, edge: Edge) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=edge.context.objects.rng)
        self._ingresses = edge.context.informers.of(INGRESS)
        self._services = edge.context.informers.of(SERVICE)
        self.informers = (self._ingresses, self._services)
        self._edge = edge
        self._recorder = edge.context.recorder("ingress-controller")
        self._served: dict[Key, _Served] = {}
        self._released: dict[Key, _Served] = {}
        # None until every ready node has reported.
        self._reach: Reach | None = None
        self._reach_changed = asyncio.Event()
        # The Ingresses without an address that wait for the nodes: to apply their routes, and to report.
        self._new: dict[Key, _Served] = {}
        self._has_new = asyncio.Event()
        self._unreached: dict[Key, None] = {}

    def subscribe(self) -> list[Callable[[], None]]:
        """Returns the functions that unsubscribe."""
        return [
            self._edge.serving_changed.subscribe(self._serving_changed),
            self._edge.verdict_changed.subscribe(self._verdict_changed),
            self._services.subscribe(self._service_changed),
            self._ingresses.subscribe(self._ingress_changed),
        ]

    def all_keys(self) -> list[Key]:
        """None, because serve() and release() have queued them."""
        return []

    def serve(self, key: Key, ingress: networking.Ingress, translation: Translation) -> None:
        """Takes the outcome of an Ingress's translation."""
        self._released.pop(key, None)
        served = self._served.get(key)
        if served is None or served.uid != ingress.metadata.uid:
            is_first = not self._served
            served = self._served[key] = _Served(ingress.metadata.uid, ingress.status.SerializeToString())
            self._new[key] = served
            self._has_new.set()
            if is_first:
                self._look()
        served.problems = tuple(translation.problems[:_EVENTS_MAX])
        served.is_refused = translation.is_refused
        served.certificates = tuple(each.name for each in translation.routes.certificates)
        if served.is_applied:
            self.queue.add(key)

    def release(self, key: Key) -> None:
        """An Ingress is gone, or is not of a served class."""
        self._unreached.pop(key, None)
        if (served := self._served.pop(key, None)) is not None:
            self._released[key] = served
            self.queue.add(key)

    def problems_of(self, key: Key) -> tuple[Problem, ...]:
        """Returns the present problems of an Ingress, whether or not events have told of them yet."""
        if (served := self._served.get(key)) is None:
            return ()
        return self._wanted(key, served, self._reach or Reach(networking.IngressStatus(), ())).problems

    def _ingress_changed(self, old: networking.Ingress | None, new: networking.Ingress | None) -> None:
        # An emptied status is written again. Any other stays until the next sweep, so that two controllers
        # that both serve an Ingress do not fight over it.
        if new is not None and not new.status.loadBalancer.ingress and key_of(new) in self._served:
            self.queue.add(key_of(new))

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if key_of(latest(old, new)) == SERVICE_KEY:
            self._look()

    def _serving_changed(self, fronts: Collection[str] | None) -> None:
        if fronts is None or HTTP in fronts or HTTPS in fronts:
            self._look()

    def _verdict_changed(self, name: str) -> None:
        match name.split("/"):
            case ["Ingress", namespace, ingress]:
                self.queue.add((namespace, ingress))
            case [_, _]:
                # A certificate is rarely refused, so the next sweep may find its Ingresses.
                self._reach_changed.set()

    def _look(self) -> None:
        """Finds out how the Ingresses are reached now."""
        before, self._reach = self._reach, None
        if self._served:
            http = self._edge.proxies.serving(HTTP)
            https = self._edge.proxies.serving(HTTPS)
            service = self._services.get(*SERVICE_KEY)
            if http.is_known and https.is_known:
                self._reach = reach_of(http, https, service if service and is_ours(service) else None)
        if self._reach is not None and self._reach != before:
            self._reach_changed.set()
            for key in self._unreached:
                self.queue.add(key)
            self._unreached.clear()

    async def await_nodes(self) -> None:
        """Holds the status of new Ingresses back until their routes work. Endless."""
        while True:
            await self._has_new.wait()
            self._has_new.clear()
            new, self._new = self._new, {}
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_APPLY_SECONDS):
                    await self._edge.applied()
            for key, served in new.items():
                served.is_applied = True
                self.queue.add(key)

    async def sweep(self) -> None:
        """Gives all Ingresses the addresses that have settled, 200 a second. Endless."""
        while True:
            await self._reach_changed.wait()
            for _ in range(_SETTLE_TRIES):
                self._reach_changed.clear()
                await asyncio.sleep(min(len(self._served) * SETTLE_SECONDS_EACH, SETTLE_SECONDS_MAX))
                if not self._reach_changed.is_set():
                    break
            queued = 0
            for count, key in enumerate(tuple(self._served), 1):
                if self._is_outdated(key):
                    self.queue.add(key)
                    queued += 1
                if queued == _SWEEP_BATCH or not count % 500:
                    await asyncio.sleep(_SWEEP_PAUSE_SECONDS)
                    queued = 0

    def _is_outdated(self, key: Key) -> bool:
        served = self._served.get(key)
        ingress = self._ingresses.get(*key)
        if served is None or ingress is None or self._reach is None:
            return False
        status, problems = self._wanted(key, served, self._reach)
        return not _same(ingress.status, status) or frozenset(problems) != served.told

    def _wanted(self, key: Key, served: _Served, reach: Reach) -> Reach:
        source = source_of(*key)
        proxies = self._edge.proxies
        why = proxies.refusal(source)
        problems = [*served.problems, *reach.problems]
        if why:
            problems.append(
                Problem("RefusedByProxy", f"The proxy answers 500 for a rule that it cannot serve: {why}")
            )
        for name in served.certificates:
            if refusal := proxies.refusal(name):
                problems.append(
                    Problem("RefusedByProxy", f"The proxy cannot load the Secret {name}: {refusal}")
                )
        problems += islice(_conflicts(self._edge.table.losses(source)), _EVENTS_MAX)
        status = networking.IngressStatus() if served.is_refused else reach.status
        return Reach(status, tuple(dict.fromkeys(problems)))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes the status if it differs, and tells of new problems."""
        ingress = self._ingresses.get(*key)
        served = self._served.get(key)
        if served is None:
            await self._clear(key, ingress)
            return DONE
        if ingress is None or ingress.metadata.uid != served.uid or not served.is_applied:
            return DONE
        if self._reach is None:
            if not ingress.status.loadBalancer.ingress or served.problems:
                self._unreached[key] = None
            return DONE
        status, problems = self._wanted(key, served, self._reach)
        self._tell(key, ingress, served, problems)
        if not _same(ingress.status, status):
            await self._write(ingress, status)
        served.status = status.SerializeToString()
        return DONE

    async def _clear(self, key: Key, ingress: networking.Ingress | None) -> None:
        released = self._released.get(key)
        if released is not None and ingress is not None and ingress.metadata.uid == released.uid:
            is_own = _same(ingress.status, networking.IngressStatus.FromString(released.status))
            if is_own and ingress.status.loadBalancer.ingress:
                await self._write(ingress, networking.IngressStatus())
        if self._released.get(key) is released:
            self._released.pop(key, None)

    async def _write(self, ingress: networking.Ingress, status: networking.IngressStatus) -> None:
        # The write carries the resourceVersion, because the Ingress may have another class by now.
        wanted = networking.Ingress(metadata=ingress.metadata, status=status)
        written = await self._edge.context.objects.update(wanted, subresource="status")
        await self._ingresses.wait_revision(int(written.metadata.resourceVersion))

    def _tell(
        self, key: Key, ingress: networking.Ingress, served: _Served, problems: tuple[Problem, ...]
    ) -> None:
        """Records each problem once, and the end of the last one."""
        present = frozenset(problems)
        now = asyncio.get_running_loop().time()
        if present - served.told:
            if served.noticed is None:
                served.noticed = now
            if (left := served.noticed + _PATIENCE_SECONDS - now) > 0.001:
                self.queue.add_after(key, left)
                return
        for problem in problems:
            if problem not in served.told:
                self._recorder.record(ingress, "Warning", *problem)
        if served.told and not present:
            self._recorder.record(ingress, "Normal", "Served", "All rules are served")
        served.told = present
        served.noticed = None


def _same(one: networking.IngressStatus, other: networking.IngressStatus) -> bool:
    return one.loadBalancer.ingress == other.loadBalancer.ingress


def _path_of(match: bytes) -> str:
    return routes.Rule.FromString(match).path.value[:128] or "/"


def _conflicts(losses: list[Loss]) -> Iterator[Problem]:
    """The problems of what an Ingress has lost to others. HTTP and HTTPS have the same ones."""
    for loss in losses:
        host = loss.host.name or "all hosts"
        kind, _, name = loss.winner.partition("/")
        if not loss.winner:
            limits = f"{HOST_RULES_MAX} rules or {HOST_BYTES_MAX >> 20} MiB"
            yield Problem(
                "Conflict", f"The rules for {host} are left out: that host would have more than {limits}"
            )
        elif loss.match is None:
            yield Problem("Conflict", f"The certificate for {host} is that of the older {kind} {name}")
        elif (path := _path_of(loss.match)) != CHALLENGES or loss.host.front == HTTPS:
            # Over HTTP, that path comes with each redirect to HTTPS.
            yield Problem("Conflict", f"The path {path} of {host} belongs to the older {kind} {name}")
