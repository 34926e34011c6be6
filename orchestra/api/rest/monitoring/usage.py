"""Serves the API metrics.k8s.io: the current CPU and memory usage of nodes and pods.

It replaces metrics-server for `kubectl top`, k9s and autoscalers.
"""

from collections.abc import Sequence
from typing import Any

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.usage import MetricsService
from orchestra.api.rest import formats
from orchestra.api.rest.calls import RestCall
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


class UsageApi:
    """The handlers of get and list. As with metrics-server, an object is missing until it is measured."""

    def __init__(self, usage: MetricsService, clock: Clock) -> None:
        self._usage = usage
        self._clock = clock

    async def nodes(self, call: RestCall) -> HttpResponse | None:
        """Answers with NodeMetrics. The field selector is applied here, as NodesRequest has none."""
        fields = parse_field_selector(call.query.text("fieldSelector"), NodeMetrics)
        request = metrics.NodesRequest(name=call.target.name, label_selector=call.query.text("labelSelector"))
        rows = [
            (
                NodeMetrics(usage=_resource_list(node.usage), **self._common_fields(node, namespace=None)),
                node.usage,
            )
            for node in (await self._usage.Nodes(request, None)).nodes
            if node.HasField("usage")
        ]
        return await _respond(call, [row for row in rows if fields.matches(row[0])])

    async def pods(self, call: RestCall) -> HttpResponse | None:
        request = metrics.PodsRequest(
            namespace=call.target.namespace,
            name=call.target.name,
            label_selector=call.query.text("labelSelector"),
            field_selector=call.query.text("fieldSelector"),
        )
        rows: list[Row] = []
        for pod in sorted(
            (await self._usage.Pods(request, None)).pods, key=lambda pod: (pod.namespace, pod.name)
        ):
            rendered = PodMetrics(**self._common_fields(pod, pod.namespace))
            total = metrics.Usage()
            for each in pod.containers:
                rendered.containers.append(ContainerMetrics(name=each.name, usage=_resource_list(each.usage)))
                total.cpu_millis += each.usage.cpu_millis
                total.memory_bytes += each.usage.memory_bytes
            rows.append((rendered, total))
        return await _respond(call, rows)

    def _common_fields(
        self, measured: metrics.NodeUsage | metrics.PodUsage, namespace: str | None
    ) -> dict[str, Any]:
        """Returns the fields that NodeMetrics and PodMetrics have in common."""
        now = time_from_ns(self._clock.wall_ns())
        return {
            "metadata": meta.ObjectMeta(
                name=measured.name, namespace=namespace, labels=measured.labels, creationTimestamp=now
            ),
            "timestamp": now,
            "window": meta.Duration(duration=measured.window_ms * NS_PER_MS),
        }


def _resource_list(usage: metrics.Usage) -> dict[str, meta.Quantity]:
    """Converts a usage to a ResourceList. Memory is rounded down to whole KiB."""
    return {
        "cpu": meta.Quantity(string=str(quantity_of_milli(usage.cpu_millis))),
        "memory": meta.Quantity(string=str(quantity_of_bytes(usage.memory_bytes // 1024 * 1024))),
    }


async def _respond(call: RestCall, rows: Sequence[Row]) -> HttpResponse | None:
    """Answers with one object, a list or a Table, as the request asks. Raises: NotFound."""
    response_format = call.negotiate_format(formats.TABLE)
    target = call.target
    if target.name and not rows:
        raise not_found(
            f"{call.route.kind.lower()}.{target.group}", f"{target.namespace}/{target.name}".lstrip("/")
        )
    if not response_format.as_kind:
        if target.name:
            return call.object_response(rows[0][0])
        items = [obj.SerializeToString() for obj, _ in rows]
        return await call.send_body(
            response_format.media_type,
            formats.encode_list(response_format, call.route.type, meta.ListMeta(), lambda: items),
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
        "kind": response_format.as_kind,
        "apiVersion": response_format.as_version,
        "metadata": {},
        "columnDefinitions": columns,
    }
    rendered = (
        {
            "cells": [
                obj.metadata.name,
                *(each.string for each in _resource_list(usage).values()),
                format_duration(obj.window.duration),
            ],
            "object": {**type_, **to_json(obj)},
        }
        for obj, usage in rows
    )
    as_json = formats.ResponseFormat(media_type=formats.JSON)
    # [:-1] removes the final line break.
    encoded = (formats.encode_document(as_json, row)[:-1] for row in rendered)
    return await call.send_body(
        response_format.media_type,
        formats.encode_document_with_items(response_format, table, "rows", encoded),
    )
