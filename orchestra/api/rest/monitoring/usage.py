"""metrics.k8s.io: what nodes and pods use now, for `kubectl top`, k9s and autoscalers."""

from collections.abc import Sequence
from typing import Any

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.usage import MetricsService
from orchestra.api.rest import formats
from orchestra.api.rest.calls import Call
from orchestra.base.clock import Clock
from orchestra.base.errors import not_found
from orchestra.base.units import NS_PER_MS
from orchestra.objects.codec import to_json
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.quantity import quantity_of_bytes, quantity_of_milli
from orchestra.objects.times import format_duration, time_from_ns
from orchestra.pb import meta
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.pb.rest_v1_pb2 import ContainerMetrics, NodeMetrics, PodMetrics

# An object, with the usage that its row of a Table shows.
Row = tuple[NodeMetrics | PodMetrics, metrics.Usage]
# Agents before 0.5.0 do not say over which time they have measured. It is at least this.
_WINDOW_MS_MIN = 1000


class UsageApi:
    """Answers get and list. What has not been measured yet is missing, as with metrics-server."""

    def __init__(self, usage: MetricsService, clock: Clock) -> None:
        self._usage = usage
        self._clock = clock

    async def nodes(self, call: Call) -> HttpResponse | None:
        """Answers with NodeMetrics."""
        fields = parse_field_selector(call.query.text("fieldSelector"), NodeMetrics)
        asked = metrics.NodesRequest(name=call.target.name, label_selector=call.query.text("labelSelector"))
        rows = [
            (NodeMetrics(usage=_amounts(node.usage), **self._shared(node, None)), node.usage)
            for node in (await self._usage.Nodes(asked)).nodes
            if node.HasField("usage")
        ]
        return await _show(call, [row for row in rows if fields.matches(row[0])])

    async def pods(self, call: Call) -> HttpResponse | None:
        """Answers with PodMetrics."""
        asked = metrics.PodsRequest(
            namespace=call.target.namespace,
            name=call.target.name,
            label_selector=call.query.text("labelSelector"),
            field_selector=call.query.text("fieldSelector"),
        )
        rows: list[Row] = []
        for pod in sorted((await self._usage.Pods(asked)).pods, key=lambda pod: (pod.namespace, pod.name)):
            shown = PodMetrics(**self._shared(pod, pod.namespace))
            total = metrics.Usage()
            for each in pod.containers:
                shown.containers.append(ContainerMetrics(name=each.name, usage=_amounts(each.usage)))
                total.cpu_millis += each.usage.cpu_millis
                total.memory_bytes += each.usage.memory_bytes
            rows.append((shown, total))
        return await _show(call, rows)

    def _shared(
        self, measured: metrics.NodeUsage | metrics.PodUsage, namespace: str | None
    ) -> dict[str, Any]:
        now = time_from_ns(self._clock.wall_ns())
        return {
            "metadata": meta.ObjectMeta(
                name=measured.name, namespace=namespace, labels=measured.labels, creationTimestamp=now
            ),
            "timestamp": now,
            "window": meta.Duration(duration=(measured.window_ms or _WINDOW_MS_MIN) * NS_PER_MS),
        }


def _amounts(usage: metrics.Usage) -> dict[str, meta.Quantity]:
    return {
        "cpu": meta.Quantity(string=str(quantity_of_milli(usage.cpu_millis))),
        "memory": meta.Quantity(string=str(quantity_of_bytes(usage.memory_bytes // 1024 * 1024))),
    }


async def _show(call: Call, rows: Sequence[Row]) -> HttpResponse | None:
    form = call.format(formats.TABLE)
    target = call.target
    if target.name and not rows:
        raise not_found(
            f"{call.route.kind.lower()}.{target.group}", f"{target.namespace}/{target.name}".lstrip("/")
        )
    if not form.as_kind:
        if target.name:
            return call.reply(rows[0][0])
        items = [obj.SerializeToString() for obj, _ in rows]
        return await call.send(
            form.media, formats.many(form, call.route.type, meta.ListMeta(), lambda: items)
        )
    columns = [
        {"name": name, "type": "string", "format": format_, "description": "", "priority": 0}
        for name, format_ in (
            ("Name", "name"),
            ("cpu", "quantity"),
            ("memory", "quantity"),
            ("Window", "duration"),
        )
    ]
    type_ = {"kind": call.route.kind, "apiVersion": call.route.api_version}
    table = {
        "kind": form.as_kind,
        "apiVersion": form.as_version,
        "metadata": {},
        "columnDefinitions": columns,
    }
    shown = (
        {
            "cells": [
                obj.metadata.name,
                *(each.string for each in _amounts(usage).values()),
                format_duration(obj.window.duration),
            ],
            "object": {**type_, **to_json(obj)},
        }
        for obj, usage in rows
    )
    encoded = (formats.document(formats.Format(), row)[:-1] for row in shown)
    return await call.send(form.media, formats.with_items(form, table, "rows", encoded))
