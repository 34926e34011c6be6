"""What a master says about itself: its version, its health, its metrics, and the old ComponentStatuses."""

import platform
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest import formats
from orchestra.api.rest.calls import Call, Route
from orchestra.api.rest.healthz import PROBES, Probes
from orchestra.api.rest.rendering import small_table
from orchestra.api.rest.routes import Routes
from orchestra.base.errors import not_found
from orchestra.base.versions import KUBERNETES_VERSION, REPORTED_VERSION
from orchestra.pb import meta
from orchestra.pb.rest_v1_pb2 import ComponentCondition, ComponentStatus

_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}
# Programs know the parts of a control plane by these names. Each works while the masters have a leader.
_COMPONENTS: Final = ("controller-manager", "etcd-0", "scheduler")


def add_health(
    routes: Routes, probes: Probes, problem: Callable[[], str], metrics: Callable[[], Awaitable[Metrics]]
) -> None:
    """Adds the paths about the master itself. `problem` returns why it cannot serve now, or ""."""
    health = _Health(problem)
    routes.add_page("/version", _version, is_public=True)
    for probe in PROBES:
        routes.add_page(f"/{probe}", probes.answer, is_public=True)
        routes.add_page(f"/{probe}/*", probes.answer, is_public=True)
    routes.add_page("/metrics", partial(_scrape, metrics))
    routes.add_page("/metrics/slis", partial(_scrape, probes.metrics))
    handlers = {"get": health.components, "list": health.components}
    routes.add(
        Route(
            "v1",
            "componentstatuses",
            "ComponentStatus",
            lambda: ComponentStatus,
            False,
            handlers,
            short_names=("cs",),
        )
    )


async def _scrape(metrics: Callable[[], Awaitable[Metrics]], call: Call) -> HttpResponse:
    text = (await metrics()).text().encode()
    return HttpResponse(200, (("content-type", "text/plain; version=0.0.4; charset=utf-8"),), text)


async def _version(call: Call) -> HttpResponse:
    major, minor, _ = KUBERNETES_VERSION.split(".")
    machine = platform.machine()
    return call.document(
        {
            "major": major,
            "minor": minor,
            "emulationMajor": major,
            "emulationMinor": minor,
            "gitVersion": REPORTED_VERSION,
            "gitCommit": "",
            "gitTreeState": "",
            "buildDate": "",
            "goVersion": f"python{platform.python_version()}",
            "compiler": platform.python_implementation(),
            "platform": f"linux/{_ARCHITECTURES.get(machine, machine)}",
        },
        formats.Format(pretty=True),
    )


class _Health:
    def __init__(self, problem: Callable[[], str]) -> None:
        self._problem = problem

    async def components(self, call: Call) -> HttpResponse | None:
        """Answers `kubectl get componentstatuses`."""
        form = call.format(formats.TABLE)
        name = call.target.name
        problem = self._problem()
        if name and name not in _COMPONENTS:
            raise not_found("componentstatuses", name)
        condition = {"status": "False", "error": problem} if problem else {"status": "True", "message": "ok"}
        found = [
            ComponentStatus(
                metadata=meta.ObjectMeta(name=each),
                conditions=[ComponentCondition(type="Healthy", **condition)],
            )
            for each in ([name] if name else _COMPONENTS)
        ]
        if form.as_kind:
            cells = ["Unhealthy", "", problem] if problem else ["Healthy", "ok", ""]
            rows = [(each, [each.metadata.name, *cells]) for each in found]
            return small_table(call, form, ("Name", "Status", "Message", "Error"), rows)
        if name:
            return call.reply(found[0])
        items = [each.SerializeToString() for each in found]
        return await call.send(
            form.media, formats.many(form, call.route.type, meta.ListMeta(), lambda: items)
        )
