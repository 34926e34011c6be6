"""Counts and times the requests of the REST API, under the metric names and labels of kube-apiserver.

Recording is on the path of every request, so it only looks up one key. The labels are derived from that key
during the scrape.

`apiserver_request_total` has two forms, of which a scraper gets one. Orchestra's own form has the verbs of
authorization, such as CREATE, and users' dashboards depend on them. kube-apiserver's form has mostly HTTP
methods, such as POST.

Source: Kubernetes, staging/src/k8s.io/apiserver/pkg/endpoints/metrics/metrics.go.
"""

from collections import Counter
from http import HTTPStatus
from typing import Final, NamedTuple

from orchestra.aio.prometheus import Metrics
from orchestra.api.rest.request_info import RequestTarget
from orchestra.base.histogram import Histogram, Histograms

# These are among kube-apiserver's bounds. The rules for Kubernetes' latency objectives need 1, 5 and 30.
_BOUNDS_SECONDS: Final = (0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 1, 2, 5, 10, 30, 60)
# The label `verb` for the verbs of authorization that it does not simply spell in capitals.
_VERB_LABELS: Final = {"create": "POST", "update": "PUT", "deletecollection": "DELETE"}
_CONNECT_SUBRESOURCES: Final = ("log", "exec", "portforward", "attach", "proxy")
# The duration of these requests is up to their client.
_LONG_RUNNING_VERBS: Final = ("WATCH", "CONNECT")
# As in Kubernetes, refused requests have no durations. Anybody can send them, for every verb and resource,
# and the histograms of each combination would add 30 series.
_REFUSED: Final = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


class _RequestClass(NamedTuple):
    """The attributes by which requests are grouped for counting."""

    # The verb of authorization, such as `create`. Or `apply`, or `other` for a proxy or without a route.
    verb: str
    group: str
    version: str
    resource: str
    subresource: str
    # Whether the path names an object, and whether it names a namespace.
    has_name: bool
    has_namespace: bool
    is_dry_run: bool
    # The HTTP status of the response.
    code: int

    @property
    def verb_label(self) -> str:
        if self.subresource in _CONNECT_SUBRESOURCES:
            return "CONNECT"
        return _VERB_LABELS.get(self.verb) or self.verb.upper()

    @property
    def scope(self) -> str:
        if not self.resource:
            return ""
        if self.has_name or self.verb == "create":
            return "resource"
        return "namespace" if self.has_namespace else "cluster"

    @property
    def is_terminated(self) -> bool:
        """Whether the master ended the request to protect itself, because of a time limit or of overload."""
        # These subresources pass on the status of a PodDisruptionBudget, or of another server.
        if self.subresource == "eviction" or self.subresource in _CONNECT_SUBRESOURCES:
            return False
        return self.code in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.GATEWAY_TIMEOUT)


# The fields of a `_RequestClass`. A plain tuple is built several times faster.
_Key = tuple[str, str, str, str, str, bool, bool, bool, int]
# The values of the labels verb, group, version, resource, subresource and scope.
_Labels = tuple[str, str, str, str, str, str]


class RequestMetrics:
    """The requests that one process has served."""

    def __init__(self) -> None:
        self._durations: Histograms[_Key] = Histograms(_BOUNDS_SECONDS)
        # The same durations, less the waits of `base/excused_waits.py`.
        self._sli_durations: Histograms[_Key] = Histograms(_BOUNDS_SECONDS)

    def record(
        self, verb: str, target: RequestTarget | None, code: int, seconds: float, excused_seconds: float
    ) -> None:
        """Records a request.

        `target` is None for a request without a route. Those share one series for each status, so that
        clients cannot make the number of series grow.
        """
        if target is None:
            key = ("other", "", "", "", "", False, False, False, code)
        else:
            key = (
                verb, target.group, target.version, target.plural, target.subresource,
                target.name != "", target.namespace != "", "dryRun=All" in target.query.raw, code,
            )  # fmt: skip
        self._durations[key].observe(seconds)
        self._sli_durations[key].observe(seconds - excused_seconds)

    def versions_of(self, group: str, resource: str) -> set[str]:
        """Returns the API versions in which a resource has been requested."""
        requests = (_RequestClass(*key) for key in self._durations)
        return {each.version for each in requests if (each.group, each.resource) == (group, resource)}

    def forget(self, group: str, version: str, resource: str) -> None:
        """Drops the series of a resource that has been removed from the API."""
        for key in [key for key in self._durations if key[1:4] == (group, version, resource)]:
            del self._durations[key]
            del self._sli_durations[key]

    def add_to(self, metrics: Metrics) -> None:
        """Adds the counts and the durations to a scrape."""
        self._add_counts_by_authorization_verb(metrics)
        metrics.for_kubernetes = metrics.for_kubernetes or Metrics()
        # Several keys may have the same labels, such as those of `get` and `create` of the subresource exec.
        counts: Counter[tuple[_Labels, str, int]] = Counter()
        terminations: Counter[tuple[_Labels, int]] = Counter()
        durations: Histograms[tuple[_Labels, str]] = Histograms(_BOUNDS_SECONDS)
        sli_durations: Histograms[_Labels] = Histograms(_BOUNDS_SECONDS)
        for key, histogram in self._durations.items():
            each = _RequestClass(*key)
            values = (each.verb_label, each.group, each.version, each.resource, each.subresource, each.scope)
            dry_run = "All" if each.is_dry_run else ""
            counts[values, dry_run, each.code] += sum(histogram.counts)
            if each.is_terminated:
                terminations[values, each.code] += sum(histogram.counts)
            if each.verb_label not in _LONG_RUNNING_VERBS and each.code not in _REFUSED:
                durations[values, dry_run].add(histogram)
                sli_durations[values].add(self._sli_durations[key])
        for (values, dry_run, code), count in sorted(counts.items()):
            _add_count(metrics.for_kubernetes, values, dry_run, code, count)
        for (values, code), count in terminations.items():
            _add_terminations(metrics, values, code, count)
        for (values, dry_run), histogram in durations.items():
            _add_durations(metrics, values, dry_run, histogram)
        for values, histogram in sli_durations.items():
            _add_sli_durations(metrics, values, histogram)

    def _add_counts_by_authorization_verb(self, metrics: Metrics) -> None:
        counts: Counter[tuple[str, str, str, str, str, int]] = Counter()
        for key, histogram in self._durations.items():
            each = _RequestClass(*key)
            verb = "patch" if each.verb == "apply" else each.verb
            labels = (verb.upper(), each.group, each.version, each.resource, each.subresource, each.code)
            counts[labels] += sum(histogram.counts)
        for (verb, group, version, resource, subresource, code), count in sorted(counts.items()):
            metrics.counter(
                "apiserver_request_total", "Requests of the REST API that have ended, by outcome.", count,
                verb=verb, group=group, version=version, resource=resource, subresource=subresource,
                code=str(code),
            )  # fmt: skip


def _add_count(metrics: Metrics, values: _Labels, dry_run: str, code: int, count: int) -> None:
    verb, group, version, resource, subresource, scope = values
    metrics.counter(
        "apiserver_request_total", "REST requests that have ended, with kube-apiserver's labels.", count,
        verb=verb, group=group, version=version, resource=resource, subresource=subresource,
        code=str(code), scope=scope, dry_run=dry_run, component="apiserver",
    )  # fmt: skip


def _add_terminations(metrics: Metrics, values: _Labels, code: int, count: int) -> None:
    verb, group, version, resource, subresource, scope = values
    metrics.counter(
        "apiserver_request_terminations_total", "Requests that timed out or were throttled.", count,
        verb=verb, group=group, version=version, resource=resource, subresource=subresource,
        code=str(code), scope=scope, component="apiserver",
    )  # fmt: skip


def _add_durations(metrics: Metrics, values: _Labels, dry_run: str, histogram: Histogram) -> None:
    verb, group, version, resource, subresource, scope = values
    metrics.histogram(
        "apiserver_request_duration_seconds", "Duration of REST requests, except watches and streams.",
        histogram.bounds, histogram.counts, histogram.total,
        verb=verb, group=group, version=version, resource=resource, subresource=subresource,
        scope=scope, dry_run=dry_run, component="apiserver",
    )  # fmt: skip


def _add_sli_durations(metrics: Metrics, values: _Labels, histogram: Histogram) -> None:
    verb, group, version, resource, subresource, scope = values
    metrics.histogram(
        "apiserver_request_sli_duration_seconds",
        "Duration of REST requests, less their waits for admission webhooks and in flow control's queues.",
        histogram.bounds, histogram.counts, histogram.total,
        verb=verb, group=group, version=version, resource=resource, subresource=subresource,
        scope=scope, component="apiserver",
    )  # fmt: skip
