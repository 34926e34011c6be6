"""Runs the controllers of Ingresses."""

import asyncio
from collections.abc import Callable

from orchestra.control.edge.edge import Edge
from orchestra.control.edge.table import HostKey, HostPart, Ranked, Routes, nodes_front, ranked
from orchestra.objects.kinds import INGRESS
from orchestra.pb import networking
from orchestra.pb import routes_v1_pb2 as routes


async def run(edge: Edge, caught_up: Callable[[], None]) -> None:
    """Serves the paths of each Ingress on port 80, until it is cancelled."""
    front = routes.Front(name=nodes_front(80), port=80)

    def changed(old: networking.Ingress | None, new: networking.Ingress | None) -> None:
        ingress = new if new is not None else old
        assert ingress is not None
        its = ingress.metadata
        source = f"Ingress/{its.namespace}/{its.name}"
        if new is None or new.spec.ingressClassName not in ("", "orchestra"):
            edge.table.remove(source)
            return
        rules: dict[HostKey, list[Ranked]] = {}
        for given in new.spec.rules:
            for path in given.ingressRuleValue.http.paths:
                rule, service = routes.Rule(source=source), path.backend.service
                rule.path.value = path.path.rstrip("/")
                rule.backends.add(
                    namespace=its.namespace, service=service.name, port=service.port.number, weight=1
                )
                rules.setdefault(HostKey(front.name, given.host, "*" in given.host), []).append(ranked(rule))
        hosts = {key: HostPart(each) for key, each in rules.items()}
        edge.table.put(Routes(source, its.creationTimestamp.seconds, hosts, [front]))

    edge.context.informers.of(INGRESS).subscribe(changed)
    caught_up()
    await asyncio.Event().wait()
