"""Polls the aggregated servers of custom and external metrics, which are called adapters.

Each metric has a task of its own, and a reconcile only takes the last answers. So an adapter that hangs holds
up no autoscaler, and no other metric of the same one.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote, urlencode

from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.records import dataclass
from orchestra.control.controllers.autoscaling.plans.behavior import SYNC_SECONDS
from orchestra.control.controllers.autoscaling.plans.model import Reading, source_of
from orchestra.control.controllers.autoscaling.targets import Targets, group_of
from orchestra.control.controllers.framework.contract import ControllerContext, Key
from orchestra.objects.aggregation import is_aggregated, is_available, parse_json_object, why_unavailable
from orchestra.objects.kinds import API_SERVICE
from orchestra.objects.quantity import parse_quantity
from orchestra.objects.selectors import selector_from
from orchestra.pb import apiregistration
from orchestra.pb import autoscaling_v2 as v2
from orchestra.store.objects.extension_client import (
    AS_AGGREGATOR,
    RemoteError,
    aggregated_server,
    failure_message,
    parse_response,
)

# The versions of each API, the preferred one first. Their paths and values are the same.
_VERSIONS: Final = {"custom": ("v1beta2", "v1beta1"), "external": ("v1beta1",)}
_CALL_SECONDS: Final = 10.0
_ANSWER_BYTES_MAX: Final = 8 << 20
# The first polls of a new leader are this far apart, so that an adapter does not get all at once.
_SPACING_SECONDS: Final = 0.005


class Question(NamedTuple):
    """One metric of an autoscaler, with all else that its request depends on."""

    namespace: str
    # The encoded MetricSpec, which can be a key.
    metric: bytes
    pod_selector: str


@dataclass(slots=True)
class _Poll:
    task: asyncio.Task[None] | None = None
    reading: Reading | None = None


class Adapters:
    """The metrics that autoscalers follow. `answered` is called with an autoscaler after each answer."""

    def __init__(self, context: ControllerContext, targets: Targets, answered: Callable[[Key], None]) -> None:
        self.services = context.informers.of(API_SERVICE)
        self._remote = context.objects.remote
        self._clock = context.clock
        self._targets = targets
        self._answered = answered
        self._polls: dict[Key, dict[Question, _Poll]] = {}
        self._unstarted: asyncio.Queue[tuple[Key, Question]] = asyncio.Queue()

    def follow(self, key: Key, questions: Mapping[int, Question]) -> dict[int, Reading]:
        """Sets the metrics of an autoscaler, and returns the last answers that there are."""
        before = self._polls.pop(key, {})
        polls = {each: before.get(each) or _Poll() for each in questions.values()}
        if polls:
            self._polls[key] = polls
        for question in polls:
            if before.pop(question, None) is None:
                self._unstarted.put_nowait((key, question))
        for poll in before.values():
            if poll.task is not None:
                poll.task.cancel()
        return {index: found for index, each in questions.items() if (found := polls[each].reading)}

    async def run(self) -> None:
        """Polls until it is cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    key, question = await self._unstarted.get()
                    poll = self._polls.get(key, {}).get(question)
                    if poll and poll.task is None:
                        poll.task = group.create_task(self._poll(key, question, poll))
                        await asyncio.sleep(_SPACING_SECONDS)
        finally:
            self._polls.clear()

    async def _poll(self, key: Key, question: Question, poll: _Poll) -> None:
        metric = v2.MetricSpec.FromString(question.metric)
        api = "external" if metric.type == "External" else "custom"
        while True:
            asked_ns = self._clock.monotonic_ns()
            try:
                poll.reading = Reading(asked_ns, await self._ask(api, metric, question))
            except (ApiError, RemoteError) as error:
                poll.reading = Reading(
                    asked_ns, (), f"unable to fetch metrics from {api} metrics API: {error}"
                )
            self._answered(key)
            await asyncio.sleep(SYNC_SECONDS)

    def _service(self, api: str) -> apiregistration.APIService:
        group = f"{api}.metrics.k8s.io"
        named = (self.services.get("", f"{version}.{group}") for version in _VERSIONS[api])
        found = [each for each in named if each is not None and is_aggregated(each)]
        if not found:
            raise Unavailable(f"no APIService serves {group}: install an adapter for it")
        if (service := next(filter(is_available, found), None)) is None:
            raise Unavailable(why_unavailable(found[0]))
        return service

    def _target(self, metric: v2.MetricSpec, question: Question) -> str:
        """The path below the namespace, and the query."""
        source = source_of(metric)
        selector = str(selector_from(source.metric.selector))
        within = tuple[str, ...]()
        query = {"labelSelector" if metric.type == "External" else "metricLabelSelector": selector}
        if metric.type == "Pods":
            within = ("pods", "*")
            query["labelSelector"] = question.pod_selector
        elif metric.type == "Object":
            described = source.describedObject
            group = group_of(described)
            # Whichever namespace is named, an autoscaler gets the metrics of its own.
            if (group, described.kind) == ("", "Namespace"):
                within = ("metrics",)
            else:
                within = (f"{self._targets.resource(described).plural}.{group}".rstrip("."), described.name)
        path = "/".join(quote(part, "*:|") for part in (*within, source.metric.name))
        return f"{path}?{urlencode(sorted(each for each in query.items() if each[1]))}".rstrip("?")

    async def _ask(self, api: str, metric: v2.MetricSpec, question: Question) -> list[tuple[str, int]]:
        service = self._service(api)
        root = f"/apis/{service.spec.group}/{service.spec.version}/namespaces/{question.namespace}"
        answer = await self._remote.send(
            aggregated_server(service),
            "GET",
            f"{root}/{self._target(metric, question)}",
            (*AS_AGGREGATOR, ("accept", "application/json")),
            seconds=_CALL_SECONDS,
            limit=_ANSWER_BYTES_MAX,
        )
        if answer.status != 200:
            raise Unavailable(failure_message(answer).encode(errors="replace").decode())
        items = await parse_response(answer, _items)
        if not items:
            raise Unavailable(f"no metrics returned from {api} metrics API")
        if metric.type == "Object" and len(items) > 1:
            raise Unavailable(f"the adapter returned {len(items)} values for one object")
        return items


def _items(body: bytes) -> list[tuple[str, int]]:
    """Reads a MetricValueList or an ExternalMetricValueList. Raises: Unavailable."""
    try:
        return [
            (str(item.get("describedObject", {}).get("name")), parse_quantity(str(item["value"])).milli())
            for item in parse_json_object(body).get("items") or ()
        ]
    except (ValueError, KeyError, TypeError, AttributeError):
        raise Unavailable("the adapter's answer is no list of metrics with quantities as values") from None
