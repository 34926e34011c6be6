"""Implements `orchestra top`, which prints the CPU and memory usage of nodes and pods, like `kubectl top`.

For Ingresses and Gateway routes it prints their requests instead. The masters get the figures from the nodes
themselves, so no metrics-server is needed.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from orchestra.base.errors import Reported, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, FIELD_SELECTOR, NO_HEADERS, SELECTOR, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.objects.kinds import NODE, POD, kind_named
from orchestra.pb import metrics_v1_pb2 as metrics

# For the resource type of a route: a function that prints the requests of the named route, or of all for "".
_RouteTop = Callable[[str], Callable[[Session, str], Awaitable[int]] | None]

_MIB = 1 << 20
_SUM_SEPARATOR = "________"


def _usage_cells(usage: metrics.Usage) -> list[str]:
    return [f"{usage.cpu_millis}m", f"{usage.memory_bytes // _MIB}Mi"]


def _percentage(part: int, whole: int) -> str:
    return f"{part * 100 // whole}%" if whole else "<unknown>"


def _sort_key(usage: metrics.Usage, by: str) -> int:
    """Returns the key that sorts the highest usage first. `by` is "cpu", "memory", or "" for no order."""
    if not by:
        return 0
    return -(usage.cpu_millis if by == "cpu" else usage.memory_bytes)


def node_rows(nodes: Sequence[metrics.NodeUsage], by: str = "") -> list[list[str]]:
    """Returns a table row for each node, sorted as --sort-by says. Nodes without measurements come last."""
    rows = []
    ordered = sorted(nodes, key=lambda n: (not n.HasField("usage"), _sort_key(n.usage, by), n.name))
    for node in ordered:
        if not node.HasField("usage"):
            rows.append([node.name, *["<unknown>"] * 4])
            continue
        cpu, memory = _usage_cells(node.usage)
        rows.append(
            [
                node.name,
                cpu,
                _percentage(node.usage.cpu_millis, node.allocatable_cpu_millis),
                memory,
                _percentage(node.usage.memory_bytes, node.allocatable_memory_bytes),
            ]
        )
    return rows


def pod_rows(
    pods: Sequence[metrics.PodUsage], *, by: str = "", containers: bool = False, total: bool = False
) -> list[list[str]]:
    """Returns a table row for each pod, or with `containers` for each container. `total` appends a sum row.

    The cells are the namespace, the pod, the container if requested, the CPU usage and the memory usage.
    """
    rows: list[list[str]] = []
    summed = metrics.Usage()
    for pod in sorted(pods, key=lambda p: (_sort_key(p.usage, by), p.namespace, p.name)):
        name = [pod.namespace, pod.name]
        if containers:
            parts = sorted(pod.containers, key=lambda c: (_sort_key(c.usage, by), c.name))
            rows += [[*name, part.name, *_usage_cells(part.usage)] for part in parts]
        else:
            rows.append([*name, *_usage_cells(pod.usage)])
        summed.cpu_millis += pod.usage.cpu_millis
        summed.memory_bytes += pod.usage.memory_bytes
    if total:
        empty = [""] * (3 if containers else 2)
        rows += [[*empty, _SUM_SEPARATOR, _SUM_SEPARATOR], [*empty, *_usage_cells(summed)]]
    return rows


async def _top_nodes(session: Session, name: str) -> int:
    options = session.options
    nodes = await session.client.node_usage(name, labels=options.selector)
    if not nodes:
        session.warn("No resources found")
        return 0
    header = ("NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)")
    rows = node_rows(nodes, options.sort_by)
    session.write(plain_table(header, rows, headers=not options.no_headers))
    return 0


async def _top_pods(session: Session, name: str) -> int:
    options = session.options
    answer = await session.client.pod_usage(
        session.namespace, name, labels=options.selector, fields=options.field_selector
    )
    for node in answer.silent_nodes:
        session.warn(f"warning: node {node} does not report the usage of its pods")
    if not answer.pods:
        if name:
            raise Reported([f"Metrics not available for pod {session.namespace}/{name}"])
        suffix = "" if options.all_namespaces else f" in {session.settings.namespace} namespace."
        session.warn(f"No resources found{suffix}")
        return 0
    names = ["POD", "NAME"] if options.containers else ["NAME"]
    rows = pod_rows(answer.pods, by=options.sort_by, containers=options.containers, total=options.sum)
    header = ["NAMESPACE", *names, "CPU(cores)", "MEMORY(bytes)"]
    if not options.all_namespaces:
        header = header[1:]
        rows = [row[1:] for row in rows]
    session.write(plain_table(header, rows, headers=not options.no_headers))
    return 0


async def _top(route_top: _RouteTop, session: Session) -> int:
    options = session.options
    words = session.arguments
    kind = kind_named(words[0]) if words else None
    top_routes = route_top(words[0]) if words else None
    if not (kind in (NODE, POD) or top_routes) or len(words) > 2:
        raise UsageError("name what to measure: top (node | pod | ingress | httproute | grpcroute) [NAME]")
    name = words[1] if len(words) == 2 else ""
    if name and (options.selector or options.field_selector):
        raise UsageError("name cannot be provided when a selector is specified")
    if name and options.all_namespaces:
        raise UsageError("a resource cannot be retrieved by name across all namespaces")
    if top_routes:
        return await top_routes(session, name)
    if kind is NODE:
        return await _top_nodes(session, name)
    return await _top_pods(session, name)


def command(route_top: _RouteTop = lambda _: None) -> Command:
    return Command(
        "top",
        "Display the current CPU and memory usage of nodes or pods, or the requests of routes.",
        "(node | pod | ingress | httproute | grpcroute) [NAME | -l SELECTOR] [options]",
        (
            ALL_NAMESPACES,
            Flag("containers", "Print a line for each container.", type="bool"),
            FIELD_SELECTOR,
            NO_HEADERS,
            SELECTOR,
            Flag("sort-by", "Sort by usage, highest first.", choices=("", "cpu", "memory")),
            Flag("sum", "Also print the sum.", type="bool"),
        ),
        """
        orchestra top node
        orchestra top pod -A --sort-by=memory
        orchestra top pod web-1 --containers
        # Requests per second, errors and latency in the last minute
        orchestra top ingress -A
        """,
        partial(_top, route_top),
    )
