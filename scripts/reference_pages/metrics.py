"""Generates the reference page of the Prometheus metrics of masters and agents.

The product declares no metrics. It calls `gauge`, `counter` or `histogram` of `aio/prometheus` during a
scrape, many of them only in rare states. So this module finds those calls in the syntax trees, and evaluates
their names, help texts and label names. It fails if it cannot, so that no metric is left out silently.

The kubelet's endpoints are built from tables. This module renders them for a sample node instead.
"""

import ast
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from orchestra.aio.prometheus import Metrics
from orchestra.kubelet import usage_pages
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as pb
from scripts.reference_pages.markdown import IncompleteSource, code, escaped, page, product_sources, table

_TYPES: Final = ("gauge", "counter", "histogram")
_MASTERS: Final = "Masters"
_AGENTS: Final = "Agents"
_BOTH: Final = "Masters and agents"
_HEALTH: Final = "Health checks"
_SCHEDULER: Final = "The scheduler"
_QUEUES: Final = "The controllers' work queues"
_STORE: Final = "The store"
_RULES: Final = "Service rules"
_DNS: Final = "DNS"
_WHILE_WANTED: Final = (
    "while a monitoring stack has\n[a Service for it](../how-to/monitoring-charts.md#targets)"
)
_MASTER_NOTES: Final = """\
- The `orchestra_loop_turn_*` metrics measure the iterations of the master's asyncio loop. A long one delays
  all other work. Their *processor time* is that of the loop's thread, unless they say "all threads", and
  "so far" means since the process started.
- The metrics of backups cover the scheduled ones, which `orchestra backup enable` turns on. Their
  `result` is `success` or `failure`. A `direction` is `from_nodes`, `to_nodes`, `to_destination` or
  `from_destination`.
- For an admission webhook, `configuration` names its webhook configuration, and `type` is
  `admit` (mutating) or `validating`. `outcome` is `allowed`, `denied`, `failed`, or `ignored` if the call
  failed but the request was let through. `rejected` is `true` for `denied` and `failed`, and otherwise
  `false`.
- The label `verb` is kube-apiserver's: `GET`, `LIST`, `WATCH`, `POST`, `PUT`, `PATCH`, `APPLY`, `DELETE`, or
  `CONNECT` for logs, exec and proxies. It is `OTHER` for a path that is no resource of this master. `scope`
  is `resource`, `namespace` or `cluster`. `apiserver_request_total` has
  [two forms](../how-to/monitoring-charts.md#two-forms-of-the-masters-metrics), and a scraper gets one of them.
  The form without `scope` has the verbs of authorization, such as `CREATE`.
- The `apiserver_flowcontrol_*` metrics are those of Kubernetes' API Priority and Fairness.
- The *metrics of pods* are the `kube_pod_*` metrics. All are omitted while the cluster has too many pods.
- A scraper that also has kube-state-metrics
  [gets no `kube_*` metrics](../how-to/monitoring-charts.md#two-forms-of-the-masters-metrics).
- A gauge that is "1 while" something holds is absent at other times, not 0.
- The label `part` is the name of a background task."""
_INTRODUCTIONS: Final = {
    _MASTERS: "A master serves these at `/metrics`, on its API port and at the address in its flag\n"
    "`--metrics-listen`. Only the leader has the `kube_*` metrics, `apiserver_storage_objects` and\n"
    f"`orchestra_agents_connected`.\n\n{_MASTER_NOTES}",
    _AGENTS: "An agent serves these at `/metrics` of [the kubelet's API](kubelet-api.md), except that `prober_*` are at\n"
    "`/metrics/probes`. It also serves `/metrics` at the address in its flag `--metrics-listen`. The kubelet's port\n"
    "leaves out `container_*`, `pod_*`, `node_*` and `machine_*`, which its other pages have. The *working set* is\n"
    "the memory in use that the kernel cannot reclaim. The label `container_state` is `running`, `exited`\n"
    "(ended, and not to be restarted) or `created` (waiting to start or restart).\n\n"
    "The `orchestra_route*` metrics count the [requests of the node's proxy](../how-to/ingress-monitoring.md).\n"
    "`kind`, `namespace` and `route` name an Ingress, an HTTPRoute or a GRPCRoute, and are empty for the requests\n"
    "that match none. `backend` is a Service as `NAMESPACE/NAME`, or empty for a redirect or a fixed response.",
    _BOTH: "Masters and agents both serve these at `/metrics`. They describe the process that serves them.",
    _HEALTH: "Masters and agents serve these at `/metrics/slis` of their APIs. They report the checks behind the health\n"
    "endpoints, such as `/readyz`. The label `name` is the check, `type` is the endpoint (`healthz`,\n"
    "`livez` or `readyz`), and `status` is `success` or `error`.",
    _SCHEDULER: f"The leader serves these at kube-scheduler's port, 10259, {_WHILE_WANTED}. `queue` is `active`,\n"
    "`backoff` or `unschedulable`, and `result` is `scheduled`, `unschedulable` or `error`.",
    _QUEUES: f"The leader serves these at kube-controller-manager's port, 10257, {_WHILE_WANTED}. `name` is the\n"
    "controller. The queues of the controllers that Kubernetes runs in kube-apiserver, such as `crd-naming`, are\n"
    "at the leader's API port instead. A queue is measured from its first scrape on.",
    _STORE: f"Each master serves these at etcd's port, 2381, {_WHILE_WANTED}. A *member* is one master's\n"
    "part of the store's Raft group. `To` and `From` are the ids of other members.",
    _RULES: f"An agent serves these at kube-proxy's port, 10249, {_WHILE_WANTED}. A *sync* writes\n"
    "all pending changes of Services to the node's nftables rules.",
    _DNS: f"An agent serves these at CoreDNS' port, 9153, {_WHILE_WANTED}. The *cache* has\n"
    "encoded replies. Its `type` is `success` for a reply with an answer, and otherwise `denial`.",
}
_CADVISOR_LABELS: Final = """\
A sample with an empty `container` label is for a whole pod, or for the node if `pod` is empty too. `id` is a
cgroup-style path, and a container's `name` is `POD_UID/CONTAINER`. A *period* is a period of the kernel's CPU
quota, and *the disk* is the file system of the agent's data directory."""
# The section for the metrics of the modules with each prefix. The first match counts.
_SECTIONS: Final = {
    "agents/orchestra_agent/server/http/health.py": _HEALTH,
    "orchestra/control/scheduling/": _SCHEDULER,
    "orchestra/control/controllers/": _QUEUES,
    "orchestra/features/component_metrics/store_metrics.py": _STORE,
    "agents/orchestra_agent/features/component_metrics/rules_meter.py": _RULES,
    "agents/orchestra_agent/features/component_metrics/dns_meter.py": _DNS,
    "agents/": _AGENTS,
    "orchestra/aio/prometheus/": _BOTH,
    "orchestra/api/rest/healthz.py": _HEALTH,
    "orchestra/": _MASTERS,
}

# What is known of a variable: a string or number, or the keys of a dictionary. None means nothing.
_Value = str | int | tuple[str, ...] | None
_Scope = dict[str, _Value]


class Metric(NamedTuple):
    """One metric family."""

    name: str
    type: str
    labels: tuple[str, ...]
    help: str


def metrics_page() -> str:
    """Returns the page. Raises: IncompleteSource."""
    sections: dict[str, list[Metric]] = defaultdict(list)
    for path, text in product_sources().items():
        if "orchestra.aio.prometheus" in text:
            section = next(name for prefix, name in _SECTIONS.items() if path.startswith(prefix))
            sections[section] += metrics_in(path, text)
    process = Metrics()
    process.add_process_metrics()
    sections[_BOTH] += _scraped(process.text())
    blocks = [
        "[Monitoring](../how-to/monitoring.md) shows how to scrape these metrics with Prometheus. Some, such as those\n"
        'of webhooks and backups, appear only once that feature is in use. A "whether" gauge is 1 for yes and 0 for no.'
    ]
    for section, introduction in _INTRODUCTIONS.items():
        blocks += [f"## {section}", introduction, _table(sections[section])]
    node = _sample_node()
    for name, text in (("resource", node.resource().text()), ("cadvisor", node.cadvisor().text())):
        blocks += [
            f"## The kubelet's /metrics/{name}",
            "An agent serves these in [the kubelet's API](kubelet-api.md), and leaves out what it cannot measure.",
            *([_CADVISOR_LABELS] if name == "cadvisor" else []),
            _table(_scraped(text)),
        ]
    return page("Metrics", "the calls of orchestra/aio/prometheus", blocks)


def _table(metrics: Iterable[Metric]) -> str:
    rows = [
        (code(metric.name), metric.type, ", ".join(map(code, metric.labels)), escaped(metric.help))
        for metric in sorted(set(metrics))
    ]
    return table(("Metric", "Type", "Labels", "Meaning"), rows)


def metrics_in(path: str, text: str) -> list[Metric]:
    """Returns the metrics that a module adds to a scrape. Raises: IncompleteSource."""
    if not any(f".{name}(" in text for name in _TYPES):
        return []
    return list(_walk(path, ast.parse(text), {}))


def _walk(path: str, node: ast.AST, scope: _Scope) -> Iterator[Metric]:
    """Yields the metrics below a node, and records its assignments in `scope`."""
    match node:
        case (
            ast.Assign(targets=[target], value=value)
            | ast.AnnAssign(target=target, value=ast.expr() as value)
        ):
            _assign(target, value, scope)
        case ast.For(iter=ast.Tuple(elts=items)):
            for item in items:
                _assign(node.target, item, scope)
                for statement in node.body:
                    yield from _walk(path, statement, scope)
            return
        case ast.Name(ctx=ast.Store()):
            # Any other binding, such as a loop over a variable, makes the value unknown.
            scope[node.id] = None
        case ast.arg():
            scope[node.arg] = None
        case ast.Call(func=ast.Attribute(attr=method)) if method in _TYPES:
            yield _metric_of(path, node, method, scope)
        case _:
            is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
            inner = dict(scope) if is_function else scope
            for child in ast.iter_child_nodes(node):
                yield from _walk(path, child, inner)


def _assign(target: ast.expr, value: ast.expr | None, scope: _Scope) -> None:
    if isinstance(target, ast.Name):
        scope[target.id] = _evaluate(value, scope)
    elif isinstance(target, ast.Tuple):
        values = value.elts if isinstance(value, ast.Tuple) else []
        for index, each in enumerate(target.elts):
            _assign(each, values[index] if index < len(values) else None, scope)


def _evaluate(node: ast.expr | None, scope: _Scope) -> _Value:
    match node:
        case ast.Constant(value=str() | int() as constant):
            return constant
        case ast.Name():
            return scope.get(node.id)
        case ast.FormattedValue(conversion=-1, format_spec=None):
            return _evaluate(node.value, scope)
        case ast.JoinedStr():
            pieces = [_evaluate(piece, scope) for piece in node.values]
            return None if None in pieces else "".join(map(str, pieces))
        case ast.Dict():
            # The key of `**other` is None.
            pairs = zip(node.keys, node.values, strict=True)
            return _flattened(_evaluate(key or value, scope) for key, value in pairs)
    return None


def _flattened(values: Iterable[_Value]) -> tuple[str, ...] | None:
    """Joins single keys and the keys of dictionaries. Returns None if any is unknown."""
    keys: list[str] = []
    for value in values:
        if not isinstance(value, str | tuple):
            return None
        keys += [value] if isinstance(value, str) else value
    return tuple(keys)


def _metric_of(path: str, call: ast.Call, metric_type: str, scope: _Scope) -> Metric:
    name, help_text = (_evaluate(argument, scope) for argument in call.args[:2])
    labels = _flattened(keyword.arg or _evaluate(keyword.value, scope) for keyword in call.keywords)
    if not isinstance(name, str) or not isinstance(help_text, str) or labels is None:
        raise IncompleteSource(
            f"{path}:{call.lineno}: write the metric's name, help and label names as literals, or as "
            "variables of this module that are assigned literals"
        )
    return Metric(name, metric_type, tuple(sorted(labels)), help_text)


def _sample_node() -> usage_pages.KubeletPages:
    """Returns the pages of a node with one container, for which everything is measured."""
    counters = [*usage_pages.CADVISOR_SERIES, *usage_pages.MACHINE_SERIES]
    traffic = {name: 1 for name in counters if name.startswith(("rx_", "tx_"))}
    disk = dict.fromkeys(("reads", "writes", "read_bytes", "written_bytes"), 1)
    others = {name: 1 for name in counters if name not in traffic and name not in disk}
    stats = pb.NodeStats()
    for uid, container in (("", ""), ("uid", ""), ("uid", "main")):
        stats.counters.add(uid=uid, container=container, values=others)
    stats.counters.add(uid="uid", interface="eth0", values=traffic)
    stats.counters.add(uid="uid", container="main", device="/dev/sda", values=disk)
    return usage_pages.KubeletPages("node", [core.Pod(metadata={"uid": "uid"})], stats, now_ns=0)


def _scraped(text: str) -> Iterator[Metric]:
    """Yields the metrics of a response in Prometheus' text format, with the labels of their first sample."""
    for name, help_text, metric_type, sample in re.findall(
        r"# HELP (\S+) (.*)\n# TYPE \S+ (\w+)\n(.*)", text
    ):
        yield Metric(name, metric_type, tuple(sorted(re.findall(r'(\w+)="', sample))), help_text)
