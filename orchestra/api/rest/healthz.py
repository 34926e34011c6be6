"""Answers /healthz, /livez and /readyz with kube-apiserver's named checks, and /metrics/slis.

The first three paths are called "probes" here.

Most of kube-apiserver's checks report that a step of its start-up has finished, and never fail afterwards. A
master starts differently, but reports the same check names. Each such check passes once the master has read
certain objects from the store (see `_Dependency`), such as the APIServices. These reads are the "start-up
steps". They are made while a request to this module is answered, not when the process starts. A read that has
succeeded is not repeated.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Literal

from orchestra.aio.prometheus import Metrics
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import no_such_path
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission.plugins.namespaces import PERMANENT_NAMESPACES
from orchestra.base.errors import ApiError
from orchestra.objects.kinds import NAMESPACE

PROBES: Final = ("healthz", "livez", "readyz")

# What a check depends on:
#   loop: the event loop responds, which is true of any probe that gets an answer.
#   majority: this master is in contact with a majority of the masters.
#   serving: the master is not shutting down.
# The others are start-up steps, which pass permanently once they have succeeded:
#   leader: the system namespaces exist, which shows that a master has been elected to run the controllers.
#   admission, definitions, api services: the master has read the admission configurations, the
#   CustomResourceDefinitions and the APIServices, respectively.
_Dependency = Literal["loop", "majority", "serving", "leader", "admission", "definitions", "api services"]

# The checks of all three probes, in kube-apiserver's order.
_CHECKS: Final[Mapping[str, _Dependency]] = {
    "ping": "loop",
    # Logging is synchronous, so a blocked log would block the event loop, and no probe would be answered.
    "log": "loop",
    "etcd": "majority",
    "poststarthook/start-apiserver-admission-initializer": "admission",
    "poststarthook/generic-apiserver-start-informers": "admission",
    "poststarthook/storage-readiness": "definitions",
    "poststarthook/start-apiextensions-informers": "definitions",
    "poststarthook/start-apiextensions-controllers": "leader",
    "poststarthook/crd-informer-synced": "definitions",
    "poststarthook/start-system-namespaces-controller": "leader",
    "poststarthook/start-cluster-authentication-info-controller": "leader",
    "poststarthook/start-service-ip-repair-controllers": "leader",
    "poststarthook/scheduling/bootstrap-system-priority-classes": "leader",
    "poststarthook/bootstrap-controller": "leader",
    "poststarthook/start-kube-aggregator-informers": "api services",
    "poststarthook/apiservice-status-local-available-controller": "leader",
    "poststarthook/apiservice-status-remote-available-controller": "leader",
    "poststarthook/apiservice-registration-controller": "api services",
    "poststarthook/kube-apiserver-autoregistration": "leader",
    "autoregister-completion": "api services",
    "poststarthook/apiservice-openapi-controller": "api services",
}
_READYZ_CHECKS: Final[Mapping[str, _Dependency]] = {
    **_CHECKS,
    "etcd-readiness": "majority",
    "informer-sync": "admission",
    "shutdown": "serving",
}
# The longest time that a request waits for the start-up steps.
_START_UP_TIMEOUT_SECONDS: Final = 2.0
# A response warns of at most this many unknown check names in the query parameter `exclude`.
_EXCLUDED_SHOWN_MAX: Final = 32
_TEXT_HEADERS: Final = (("content-type", "text/plain; charset=utf-8"), ("x-content-type-options", "nosniff"))


class Probes:
    """Runs the health checks of this master.

    `contact_problem` returns why this master has lost contact with the other masters, or "" if it has not.
    """

    def __init__(
        self,
        routes: Routes,
        objects: ObjectStore,
        contact_problem: Callable[[], str],
        is_stopping: Callable[[], bool],
    ) -> None:
        self._objects = objects
        self._contact_problem = contact_problem
        self._is_stopping = is_stopping
        # The start-up steps that have not succeeded yet. Each is a function that reads from the store.
        self._pending: dict[_Dependency, Callable[[], Awaitable[object]]] = {
            "leader": self._read_permanent_namespaces,
            "admission": objects.review_dispatcher.configurations.refresh,
            "definitions": routes.crd_cache.catch_up,
            "api services": routes.aggregator.services,
        }
        self._pending_reason = ""
        # How often each check has run, by (check name, probe name, "success" or "error").
        self._counts: Counter[tuple[str, str, str]] = Counter()

    async def answer(self, call: RestCall) -> HttpResponse:
        """Answers a probe, or one check of it such as /readyz/etcd."""
        probe, _, check_name = call.target.path.strip("/").partition("/")
        if check_name and check_name not in _checks_of(probe):
            raise no_such_path()
        # /livez as a whole never fails (see below), so without `verbose` it need not wait for the store.
        if probe != "livez" or check_name or "verbose" in call.query:
            await self._finish_start_up()
        results = self._results(probe)
        if check_name:
            why = results[check_name]
            return (
                HttpResponse(500, _TEXT_HEADERS, f"internal server error: {why}\n".encode())
                if why
                else HttpResponse(200, _TEXT_HEADERS, b"ok")
            )
        excluded = {name.strip() for value in call.query.all("exclude") for name in value.split(",")} - {""}
        if probe == "livez":
            # /livez asks whether the process needs a restart. A restart would not help a master that waits
            # for other masters or for the store, so failed checks are shown as excluded.
            excluded.update(name for name, why in results.items() if why)
        lines = []
        has_failed = False
        for name, why in results.items():
            if name in excluded:
                lines.append(f"[+]{name} excluded: ok")
                continue
            self._counts[name, probe, "error" if why else "success"] += 1
            lines.append(f"[-]{name} failed: {why}" if why else f"[+]{name} ok")
            has_failed = has_failed or bool(why)
        if not has_failed and "verbose" not in call.query:
            return HttpResponse(200, _TEXT_HEADERS, b"ok")
        if unknown := sorted(excluded - results.keys())[:_EXCLUDED_SHOWN_MAX]:
            listed = ",".join(f'"{name[:100]}"' for name in unknown)
            lines.append(f"warn: some health checks cannot be excluded: no matches for {listed}")
        lines.append(f"{probe} check {'failed' if has_failed else 'passed'}\n")
        return HttpResponse(
            500 if has_failed else 200, _TEXT_HEADERS, "\n".join(lines).encode(errors="replace")
        )

    async def metrics(self) -> Metrics:
        """Returns the present result of each check, and how often the probes have seen it pass and fail."""
        await self._finish_start_up()
        metrics = Metrics()
        for probe in PROBES:
            for name, why in self._results(probe).items():
                help_ = "Whether a health check passes."
                metrics.gauge("kubernetes_healthcheck", help_, 0 if why else 1, name=name, type=probe)
        for (name, probe, status), count in sorted(self._counts.items()):
            help_ = "Runs of a health check, by outcome."
            metrics.counter(
                "kubernetes_healthchecks_total", help_, count, name=name, status=status, type=probe
            )
        return metrics

    def _results(self, probe: str) -> dict[str, str]:
        """Returns for each check of a probe why it fails, or "" if it passes."""
        checks = _checks_of(probe)
        problems: dict[_Dependency, str] = dict.fromkeys(
            self._pending, f"not finished: {self._pending_reason}"
        )
        problems["majority"] = self._contact_problem()
        problems["serving"] = "the master is stopping" if self._is_stopping() else ""
        return {name: problems.get(dependency, "") for name, dependency in checks.items()}

    async def _finish_start_up(self) -> None:
        """Runs the pending start-up steps for a limited time, and records why if one does not succeed."""
        if not self._pending:
            return
        if why := self._contact_problem():
            self._pending_reason = why
            return
        try:
            async with asyncio.timeout(_START_UP_TIMEOUT_SECONDS):
                for dependency, step in list(self._pending.items()):
                    await step()
                    self._pending.pop(dependency, None)
        except TimeoutError:
            self._pending_reason = "the store has not answered yet"
        except ApiError as error:
            self._pending_reason = error.message

    async def _read_permanent_namespaces(self) -> None:
        """Reads the system namespaces, which exist once a leader has run the controllers."""
        for name in PERMANENT_NAMESPACES:
            await self._objects.get(NAMESPACE, namespace="", name=name)


def _checks_of(probe: str) -> Mapping[str, _Dependency]:
    return _READYZ_CHECKS if probe == "readyz" else _CHECKS
