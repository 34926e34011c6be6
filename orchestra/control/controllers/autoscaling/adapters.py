"""Polls custom and external metrics for the HorizontalPodAutoscaler controller.

These metrics come from *adapters*, such as prometheus-adapter: aggregated API servers for the groups
custom.metrics.k8s.io and external.metrics.k8s.io. Each metric is polled by its own task, and a reconcile only
takes the latest readings. So an adapter that hangs delays no reconcile, and no other metric of the same
autoscaler.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import quote, urlencode

from orchestra.aio.waiting import cancel_and_forget
from orchestra.apiserver.extension_client import (
    AS_AGGREGATOR,
    RemoteError,
    aggregated_server,
    failure_message,
    parse_response,
)
from orchestra.base.errors import ApiError, Unavailable
from orchestra.control.controllers.autoscaling.plans.behavior import SYNC_SECONDS
from orchestra.control.controllers.autoscaling.plans.model import MetricReading, source_of
from orchestra.control.controllers.autoscaling.targets import ScaleTargets, group_of
from orchestra.control.controllers.framework.contract import ControllerContext, Key
from orchestra.objects.aggregation import is_aggregated, is_available, parse_json_object, why_unavailable
from orchestra.objects.kinds import API_SERVICE
from orchestra.objects.quantity import parse_quantity
from orchestra.objects.selectors import selector_from
from orchestra.pb import apiregistration
from orchestra.pb import autoscaling_v2 as v2

# The versions of each metrics API, the preferred one first. They have the same paths and value formats.
_VERSIONS: Final = {"custom": ("v1beta2", "v1beta1"), "external": ("v1beta1",)}
_REQUEST_TIMEOUT_SECONDS: Final = 10.0
_RESPONSE_BYTES_MAX: Final = 8 << 20
# Polling tasks start this far apart, so that an adapter does not get the requests of all autoscalers at once
# when the controller starts.
_SPACING_SECONDS: Final = 0.005


class MetricQuery(NamedTuple):
    """One metric of an autoscaler, with everything else that the request for it depends on."""

    namespace: str
    # The serialized MetricSpec. Unlike the message, it is hashable.
    metric: bytes
    # The label selector of the pods that the autoscaler scales.
    pod_selector: str


@dataclass(slots=True)
class _Poll:
    """The polling of one metric. `task` is None until it starts, and `reading` until its first result."""

    task: asyncio.Task[None] | None = None
    reading: MetricReading | None = None


class AdapterPoller:
    """Polls the metrics of all autoscalers. After each poll, `on_reading` gets the autoscaler's key."""

    def __init__(
        self, context: ControllerContext, targets: ScaleTargets, on_reading: Callable[[Key], None]
    ) -> None:
        self.services = context.informers.of(API_SERVICE)
        self._remote = context.objects.remote
        self._clock = context.clock
        self._targets = targets
        self._on_reading = on_reading
        self._polls: dict[Key, dict[MetricQuery, _Poll]] = {}
        self._unstarted: asyncio.Queue[tuple[Key, MetricQuery]] = asyncio.Queue()

    def follow(self, key: Key, queries: Mapping[int, MetricQuery]) -> dict[int, MetricReading]:
        """Replaces the metrics to poll for an autoscaler, and returns the latest readings that exist.

        Both the queries and the result are keyed by the metric's index in spec.metrics.
        """
        before = self._polls.pop(key, {})
        polls = {each: before.get(each) or _Poll() for each in queries.values()}
        if polls:
            self._polls[key] = polls
        for metric_query in polls:
            if before.pop(metric_query, None) is None:
                self._unstarted.put_nowait((key, metric_query))
        for poll in before.values():
            if poll.task is not None:
                cancel_and_forget(poll.task)
        return {index: found for index, each in queries.items() if (found := polls[each].reading)}

    async def run(self) -> None:
        """Runs the polling tasks until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    key, metric_query = await self._unstarted.get()
                    poll = self._polls.get(key, {}).get(metric_query)
                    if poll and poll.task is None:
                        poll.task = group.create_task(self._poll(key, metric_query, poll))
                        await asyncio.sleep(_SPACING_SECONDS)
        finally:
            self._polls.clear()

    async def _poll(self, key: Key, metric_query: MetricQuery, poll: _Poll) -> None:
        metric = v2.MetricSpec.FromString(metric_query.metric)
        api = "external" if metric.type == "External" else "custom"
        while True:
            asked_ns = self._clock.monotonic_ns()
            try:
                poll.reading = MetricReading(asked_ns, await self._fetch(api, metric, metric_query))
            except (ApiError, RemoteError) as error:
                poll.reading = MetricReading(
                    asked_ns, (), f"unable to fetch metrics from {api} metrics API: {error}"
                )
            self._on_reading(key)
            await asyncio.sleep(SYNC_SECONDS)

    def _api_service(self, api: str) -> apiregistration.APIService:
        """Returns the available APIService of the "custom" or "external" metrics API. Raises: Unavailable."""
        group = f"{api}.metrics.k8s.io"
        no_namespace = ""
        named = (self.services.get(no_namespace, f"{version}.{group}") for version in _VERSIONS[api])
        found = [each for each in named if each is not None and is_aggregated(each)]
        if not found:
            raise Unavailable(f"no APIService serves {group}: install an adapter for it")
        if (service := next(filter(is_available, found), None)) is None:
            raise Unavailable(why_unavailable(found[0]))
        return service

    def _url_suffix(self, metric: v2.MetricSpec, metric_query: MetricQuery) -> str:
        """Returns the part of the request's URL that follows the namespace: the path and the query string."""
        source = source_of(metric)
        selector = str(selector_from(source.metric.selector))
        object_path = tuple[str, ...]()
        query = {"labelSelector" if metric.type == "External" else "metricLabelSelector": selector}
        if metric.type == "Pods":
            object_path = ("pods", "*")
            query["labelSelector"] = metric_query.pod_selector
        elif metric.type == "Object":
            described = source.describedObject
            group = group_of(described)
            # A Namespace's metrics are at namespaces/NAME/metrics/METRIC. `described.name` is ignored,
            # because an autoscaler may only read its own namespace.
            if (group, described.kind) == ("", "Namespace"):
                object_path = ("metrics",)
            else:
                object_path = (
                    f"{self._targets.resource(described).plural}.{group}".rstrip("."),
                    described.name,
                )
        path = "/".join(quote(part, safe="*:|") for part in (*object_path, source.metric.name))
        return f"{path}?{urlencode(sorted(each for each in query.items() if each[1]))}".rstrip("?")

    async def _fetch(
        self, api: str, metric: v2.MetricSpec, metric_query: MetricQuery
    ) -> list[tuple[str, int]]:
        service = self._api_service(api)
        root = f"/apis/{service.spec.group}/{service.spec.version}/namespaces/{metric_query.namespace}"
        response = await self._remote.send(
            aggregated_server(service),
            "GET",
            f"{root}/{self._url_suffix(metric, metric_query)}",
            (*AS_AGGREGATOR, ("accept", "application/json")),
            seconds=_REQUEST_TIMEOUT_SECONDS,
            limit=_RESPONSE_BYTES_MAX,
        )
        if response.status != 200:
            # Encoding replaces unpaired surrogates, which the adapter's JSON may contain, with "?".
            raise Unavailable(failure_message(response).encode(errors="replace").decode())
        items = await parse_response(response, _parse_items)
        if not items:
            raise Unavailable(f"no metrics returned from {api} metrics API")
        if metric.type == "Object" and len(items) > 1:
            raise Unavailable(f"the adapter returned {len(items)} values for one object")
        return items


def _parse_items(body: bytes) -> list[tuple[str, int]]:
    """Parses a MetricValueList or an ExternalMetricValueList into (object name, value in thousandths).

    Raises: Unavailable.
    """
    try:
        return [
            (str(item.get("describedObject", {}).get("name")), parse_quantity(str(item["value"])).milli())
            for item in parse_json_object(body).get("items") or ()
        ]
    except (ValueError, KeyError, TypeError, AttributeError):
        raise Unavailable("the adapter's answer is not a list of metrics with quantity values") from None
