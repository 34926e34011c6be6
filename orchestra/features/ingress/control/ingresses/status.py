"""Writes the addresses of Ingresses into their status, and their problems into Events.

All Ingresses get the same addresses, except that those which no public node serves to strangers get private
ones. When the addresses change, a "sweep" goes through all Ingresses and updates them at a limited rate.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import DONE, Key, ReconcileResult, key_of
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.front_services import is_front_service
from orchestra.features.ingress.control.ingresses.addresses import (
    PrivateAddresses,
    StatusReport,
    common_report,
    private_addresses,
)
from orchestra.features.ingress.control.ingresses.fronts import SERVICE_KEY
from orchestra.features.ingress.control.ingresses.problems import Problem
from orchestra.features.ingress.control.ingresses.translation import (
    HTTP_FRONT,
    HTTPS_FRONT,
    Translation,
    source_of,
)
from orchestra.features.ingress.control.route_table import (
    BYTES_PER_HOSTNAME_MAX,
    RULES_PER_HOSTNAME_MAX,
    Overlap,
    RouteConflict,
)
from orchestra.features.ingress.control.route_table.explanations import explain_overlap, path_for_message
from orchestra.features.ingress.model.https import ACME_CHALLENGE_PATH
from orchestra.informers import latest
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.exposure.verdicts import Default, Exposure
from orchestra.objects.kinds import INGRESS, SERVICE, SERVICE_CIDR
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.pb import core, networking

# A sweep begins once the addresses have been stable for a while, so that a flapping node causes few writes.
# That wait grows with the number of Ingresses, up to the maximum.
SETTLE_SECONDS_PER_INGRESS: Final = 0.01
SETTLE_SECONDS_MAX: Final = 30.0
# After this many waits, the sweep begins even if the addresses are still changing.
_SETTLE_TRIES: Final = 10
# A sweep pauses after it has queued this many Ingresses, or has compared _SWEEP_COMPARISONS of them.
_SWEEP_BATCH = 20
_SWEEP_COMPARISONS = 500
_SWEEP_PAUSE_SECONDS = 0.1
# How long at most the status of a new Ingress is held back while the nodes apply its routes.
_APPLY_SECONDS: Final = 3.0
# How long a problem has to last before it gets an Event. A Helm chart may create a Service or a Secret just
# after its Ingress.
_EVENT_DELAY_SECONDS: Final = 1.0
# Of each Ingress, at most this many translation problems and this many conflicts are reported.
_EVENTS_MAX: Final = 10
# The reasons of the Events for a protected Ingress. The other party of a conflict gets "ProtectedPath".
_OVERLAP_REASONS: Final = {
    Overlap.PRECEDES_PROTECTION: "UnprotectedPath",
    Overlap.UNTRUSTED_SIGN_IN_SERVICE: "UntrustedSignIn",
}


@dataclass(slots=True)
class _ServedIngress:
    """The reconciler's state for an Ingress that Orchestra serves."""

    uid: str
    # Its encoded status, as last written or first seen. When the Ingress moves to another class, its status
    # is cleared only if it still equals this one.
    status: bytes
    # The problems that its translation has found.
    problems: tuple[Problem, ...] = ()
    # Whether the translation has rejected the whole Ingress, for example for having too many paths. Its
    # backends then get no requests, and it gets no address.
    is_refused: bool = False
    # The NAMESPACE/NAME of each TLS Secret that it uses.
    certificates: tuple[str, ...] = ()
    # What decides the exposure of its host names.
    hosts: frozenset[tuple[Exposure, Default]] = frozenset()
    # False until the nodes have applied its first routes.
    is_applied: bool = False
    # The current problems for which an Event was recorded.
    reported_problems: frozenset[Problem] = frozenset()
    # The event loop time at which a problem without an Event was first seen. None if there is none.
    unreported_since: float | None = None


class IngressStatusReconciler:
    """Writes the status and Events of the Ingresses passed to `track()`. It never touches other Ingresses."""

    def __init__(self, edge: Edge) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=edge.context.rng)
        self._ingresses = edge.context.informers.of(INGRESS)
        self._services = edge.context.informers.of(SERVICE)
        self._cidrs = edge.context.informers.of(SERVICE_CIDR)
        self.informers = (self._ingresses, self._services, self._cidrs)
        self._edge = edge
        self._recorder = edge.context.recorder("ingress-controller")
        self._served: dict[Key, _ServedIngress] = {}
        # The Ingresses that are no longer served, and whose status may still have to be cleared.
        self._untracked: dict[Key, _ServedIngress] = {}
        # The report that is common to all Ingresses. It is None until the nodes have listed their fronts.
        self._common_report: StatusReport | None = None
        self._private_addresses: PrivateAddresses | None = None
        self._needs_sweep = asyncio.Event()
        # The new Ingresses that wait for the nodes to apply their routes.
        self._new: dict[Key, _ServedIngress] = {}
        self._has_new = asyncio.Event()
        # The Ingresses to queue again as soon as `_common_report` is known, without waiting for a sweep.
        self._awaiting_report: dict[Key, None] = {}

    def subscribe(self) -> list[Callable[[], None]]:
        return [
            self._edge.front_status_changed.subscribe(self._front_status_changed),
            self._edge.rejections_changed.subscribe(self._rejections_changed),
            self._services.subscribe(self._service_changed),
            self._ingresses.subscribe(self._ingress_changed),
            self._cidrs.subscribe(lambda old, new: self._update_common_report()),
        ]

    def all_keys(self) -> list[Key]:
        """Returns the keys to reconcile at start-up: none, because `track()` is called for each Ingress."""
        return []

    def track(self, key: Key, ingress: networking.Ingress, translation: Translation) -> None:
        """Records the latest translation of an Ingress that Orchestra serves."""
        self._untracked.pop(key, None)
        served = self._served.get(key)
        if served is None or served.uid != ingress.metadata.uid:
            is_first = not self._served
            served = self._served[key] = _ServedIngress(
                ingress.metadata.uid, ingress.status.SerializeToString()
            )
            self._new[key] = served
            self._has_new.set()
            if is_first:
                self._update_common_report()
        served.problems = tuple(translation.problems[:_EVENTS_MAX])
        served.is_refused = translation.is_refused
        served.certificates = tuple(each.name for each in translation.routes.certificates)
        parts = translation.routes.hosts.items()
        served.hosts = frozenset((part.exposure, defaults.of_host(host.name)) for host, part in parts)
        if served.is_applied:
            self.queue.add(key)

    def untrack(self, key: Key) -> None:
        """Stops tracking an Ingress that was deleted, or whose class Orchestra does not serve."""
        self._awaiting_report.pop(key, None)
        if (served := self._served.pop(key, None)) is not None:
            self._untracked[key] = served
            self.queue.add(key)

    def problems_of(self, key: Key) -> tuple[Problem, ...]:
        """Returns the current problems of an Ingress, including those that have no Event yet."""
        if (served := self._served.get(key)) is None:
            return ()
        return self._report_for(
            key, served, self._common_report or StatusReport(networking.IngressStatus(), ())
        ).problems

    def _ingress_changed(self, old: networking.Ingress | None, new: networking.Ingress | None) -> None:
        # If someone has removed all addresses from the status, restore them at once. Wrong addresses stay
        # until the next sweep, so that two ingress controllers do not overwrite each other in a tight loop.
        if new is not None and not new.status.loadBalancer.ingress and key_of(new) in self._served:
            self.queue.add(key_of(new))

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if key_of(latest(old, new)) == SERVICE_KEY:
            self._update_common_report()

    def _front_status_changed(self, fronts: Collection[str] | None) -> None:
        """Handles a change in which nodes serve the named fronts. None stands for all fronts."""
        if fronts is None or HTTP_FRONT in fronts or HTTPS_FRONT in fronts:
            self._update_common_report()

    def _rejections_changed(self, name: str) -> None:
        """Handles a change in which rules or certificates are not served.

        They are not served if they conflict with those of an older object, or if a proxy cannot load them.
        `name` is the affected source, or the NAMESPACE/NAME of a TLS Secret.
        """
        match name.split("/"):
            case ["Ingress", namespace, ingress]:
                self.queue.add((namespace, ingress))
            case [_, _]:
                # A proxy rarely refuses a certificate, so a sweep is good enough to find its Ingresses.
                self._needs_sweep.set()

    def _update_common_report(self) -> None:
        """Computes the common report again, and starts a sweep if it has changed."""
        before = self._common_report, self._private_addresses
        self._common_report = None
        if self._served:
            http = self._edge.proxies.front_status(HTTP_FRONT)
            https = self._edge.proxies.front_status(HTTPS_FRONT)
            service = self._services.get(*SERVICE_KEY)
            if http.is_known and https.is_known:
                service = service if service and is_front_service(service) else None
                policy = stored_policy(self._cidrs.get("", KUBERNETES))
                self._common_report = common_report(http, https, service)
                self._private_addresses = private_addresses(http, https, service, policy)
        if self._common_report is not None and (self._common_report, self._private_addresses) != before:
            self._needs_sweep.set()
            for key in self._awaiting_report:
                self.queue.add(key)
            self._awaiting_report.clear()

    async def queue_new_when_applied(self) -> None:
        """Holds back the status of new Ingresses until the nodes serve their routes. Runs until cancelled."""
        while True:
            await self._has_new.wait()
            self._has_new.clear()
            new, self._new = self._new, {}
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_APPLY_SECONDS):
                    await self._edge.wait_applied()
            for key, served in new.items():
                served.is_applied = True
                self.queue.add(key)

    async def sweep(self) -> None:
        """Queues the outdated Ingresses, 200 a second, after the addresses change. Runs until cancelled."""
        while True:
            await self._needs_sweep.wait()
            for _ in range(_SETTLE_TRIES):
                self._needs_sweep.clear()
                await asyncio.sleep(min(len(self._served) * SETTLE_SECONDS_PER_INGRESS, SETTLE_SECONDS_MAX))
                if not self._needs_sweep.is_set():
                    break
            queued = 0
            for count, key in enumerate(tuple(self._served), 1):
                if self._is_outdated(key):
                    self.queue.add(key)
                    queued += 1
                if queued == _SWEEP_BATCH or count % _SWEEP_COMPARISONS == 0:
                    await asyncio.sleep(_SWEEP_PAUSE_SECONDS)
                    queued = 0

    def _is_outdated(self, key: Key) -> bool:
        served = self._served.get(key)
        ingress = self._ingresses.get(*key)
        if served is None or ingress is None or self._common_report is None:
            return False
        status, problems = self._report_for(key, served, self._common_report)
        return (
            not _has_same_addresses(ingress.status, status) or frozenset(problems) != served.reported_problems
        )

    def _report_for(self, key: Key, served: _ServedIngress, common: StatusReport) -> StatusReport:
        """Returns the report for one Ingress: the common report, and the Ingress's own problems."""
        source = source_of(*key)
        proxies = self._edge.proxies
        rule_error = proxies.refusal_reason(source)
        problems = [*served.problems, *common.problems]
        if rule_error:
            message = f"The proxy answers 500 for a rule that it cannot serve: {rule_error}"
            problems.append(Problem("RefusedByProxy", message))
        for name in served.certificates:
            if refusal := proxies.refusal_reason(name):
                problems.append(
                    Problem("RefusedByProxy", f"The proxy cannot load the Secret {name}: {refusal}")
                )
        problems += islice(_conflict_problems(source, self._edge.table.conflicts_of(source)), _EVENTS_MAX)
        private = self._private_addresses
        if served.is_refused:
            status = networking.IngressStatus()
        else:
            status = private.status if private and private.apply_to(served.hosts) else common.status
        return StatusReport(status, tuple(dict.fromkeys(problems)))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes the status if it differs, and records Events for new problems."""
        ingress = self._ingresses.get(*key)
        served = self._served.get(key)
        if served is None:
            await self._clear(key, ingress)
            return DONE
        if ingress is None or ingress.metadata.uid != served.uid or not served.is_applied:
            return DONE
        if self._common_report is None:
            if not ingress.status.loadBalancer.ingress or served.problems:
                self._awaiting_report[key] = None
            return DONE
        status, problems = self._report_for(key, served, self._common_report)
        self._record_events(key, ingress, served, problems)
        if not _has_same_addresses(ingress.status, status):
            await self._write(ingress, status)
        served.status = status.SerializeToString()
        return DONE

    async def _clear(self, key: Key, ingress: networking.Ingress | None) -> None:
        """Clears the status of an untracked Ingress, unless another controller has changed it."""
        untracked = self._untracked.get(key)
        if untracked is not None and ingress is not None and ingress.metadata.uid == untracked.uid:
            is_own = _has_same_addresses(
                ingress.status, networking.IngressStatus.FromString(untracked.status)
            )
            if is_own and ingress.status.loadBalancer.ingress:
                await self._write(ingress, networking.IngressStatus())
        if self._untracked.get(key) is untracked:
            self._untracked.pop(key, None)

    async def _write(self, ingress: networking.Ingress, status: networking.IngressStatus) -> None:
        # The metadata includes the resourceVersion, so the write fails if the Ingress has changed meanwhile.
        # It may have moved to an IngressClass that another controller serves.
        wanted = networking.Ingress(metadata=ingress.metadata, status=status)
        written = await self._edge.context.objects.update(wanted, subresource="status")
        # Wait until the informer's cache has this write, so that the next reconcile does not repeat it.
        await self._ingresses.wait_revision(int(written.metadata.resourceVersion))

    def _record_events(
        self, key: Key, ingress: networking.Ingress, served: _ServedIngress, problems: tuple[Problem, ...]
    ) -> None:
        """Records a warning for each new problem, and the Event `Served` when the last problem has ended."""
        present = frozenset(problems)
        now = asyncio.get_running_loop().time()
        if present - served.reported_problems:
            if served.unreported_since is None:
                served.unreported_since = now
            remaining = served.unreported_since + _EVENT_DELAY_SECONDS - now
            # A timer may fire slightly early.
            if remaining > 0.001:
                self.queue.add_after(key, remaining)
                return
        for problem in problems:
            if problem not in served.reported_problems:
                self._recorder.record(ingress, "Warning", *problem)
        if served.reported_problems and not present:
            self._recorder.record(ingress, "Normal", "Served", "All rules are served")
        served.reported_problems = present
        served.unreported_since = None


def _has_same_addresses(one: networking.IngressStatus, other: networking.IngressStatus) -> bool:
    return one.loadBalancer.ingress == other.loadBalancer.ingress


def _conflict_problems(source: str, conflicts: list[RouteConflict]) -> Iterator[Problem]:
    """Yields a problem for each conflict that an Ingress has lost.

    A rule that loses on both fronts yields the same problem twice.
    """
    for conflict in conflicts:
        host = conflict.host.name or "all hosts"
        kind, _, name = conflict.winner.partition("/")
        if conflict.overlap is not None:
            reason = _OVERLAP_REASONS.get(conflict.overlap, "ProtectedPath")
            yield Problem(reason, explain_overlap(source, conflict))
        elif not conflict.winner:
            limits = f"{RULES_PER_HOSTNAME_MAX} rules or {BYTES_PER_HOSTNAME_MAX >> 20} MiB"
            yield Problem(
                "Conflict", f"The rules for {host} are left out: that host would have more than {limits}"
            )
        elif conflict.subject:
            yield Problem(
                "Conflict", f"{conflict.subject} for {host} has no effect because of the {kind} {name}"
            )
        elif conflict.match is None:
            yield Problem("Conflict", f"The certificate for {host} is that of the older {kind} {name}")
        else:
            path = path_for_message(conflict.match)
            if path == ACME_CHALLENGE_PATH and conflict.host.front != HTTPS_FRONT:
                # When HTTP redirects to HTTPS, Orchestra generates an HTTP rule for this path, so that ACME
                # challenges are not redirected. Do not warn about a rule that the user has not written.
                continue
            yield Problem("Conflict", f"The path {path} of {host} belongs to the older {kind} {name}")
