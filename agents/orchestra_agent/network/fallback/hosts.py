"""Formats the names of Services as lines of a pod's /etc/hosts.

That file replaces cluster DNS for pods in the machine's network namespace, if cluster IPs do not work there.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import core, discovery

_HEADING: Final = "\n# Services. The node's agent rewrites everything below.\n"


class HostsEntry(NamedTuple):
    """One name of a Service, with the address that it stands for."""

    address: str
    # The name within the namespace: `web`, or `web-0.web` for a pod of a headless Service.
    name: str
    namespace: str


def wants_service_names(pod: core.Pod) -> bool:
    """Returns whether the pod's dnsPolicy asks for the names of the cluster's Services."""
    policy = pod.spec.dnsPolicy or "ClusterFirst"
    return policy == "ClusterFirstWithHostNet" or (policy == "ClusterFirst" and not pod.spec.hostNetwork)


def headless_names(service: core.Service, slices: Iterable[discovery.EndpointSlice]) -> list[HostsEntry]:
    """Returns the names of a headless Service and of its ready pods."""
    meta = service.metadata
    entries = set()
    for slice_ in slices:
        if slice_.addressType == "FQDN":
            continue
        for endpoint in slice_.endpoints:
            if endpoint.addresses and is_ready(endpoint):
                entries.add(HostsEntry(endpoint.addresses[0], meta.name, meta.namespace))
                if endpoint.hostname:
                    entries.add(
                        HostsEntry(endpoint.addresses[0], f"{endpoint.hostname}.{meta.name}", meta.namespace)
                    )
    return sorted(entries)


def alias_names(
    entries: Sequence[HostsEntry], aliases: Mapping[tuple[str, str], Sequence[str]]
) -> Iterator[HostsEntry]:
    """Yields a copy of each Service's entry for each of its `aliases`, which are by namespace and name."""
    for entry in entries:
        for alias in aliases.get((entry.namespace, entry.name), ()):
            yield entry._replace(name=alias)


def with_service_names(text: str, names: Iterable[HostsEntry], namespace: str, domain: str) -> str:
    """Returns the text of a hosts file with these names of Services in place of the earlier ones.

    `namespace` is the pod's, whose Services also get their short names. `domain` is like `cluster.local`.

    The file is rewritten in place while programs may be reading it in chunks, and they could miss a line that
    moves. So every unchanged line stays at its byte offset: a removed line is overwritten with as many
    newlines as it had characters. A later call puts added lines into such gaps.
    """
    head, _, old_section = text.partition(_HEADING)
    # Names that appear above the heading (the pod's host name and hostAliases) are not given to Services.
    taken = {word for line in head.splitlines() for word in line.partition("#")[0].split()[1:]}
    wanted = dict.fromkeys(_line(name, namespace, domain, taken) for name in names)
    # Each part is either a line, or a gap that consists of newlines.
    parts = re.findall(r"[^\n]+\n?|\n+", old_section)
    present = set(parts)
    # The lines to add, as a stack with the first line on top.
    to_add = [line for line in reversed(wanted) if line not in present]
    output = []
    for part in parts:
        is_gap = part[0] == "\n"
        length_left = len(part)
        while is_gap and to_add and len(to_add[-1]) <= length_left:
            length_left -= len(to_add[-1])
            output.append(to_add.pop())
        output.append(part if part in wanted else "\n" * length_left)
    return "".join([head, _HEADING, *output, *reversed(to_add)]).rstrip("\n") + "\n"


def _line(entry: HostsEntry, pod_namespace: str, domain: str, taken: set[str]) -> str:
    qualified = f"{entry.name}.{entry.namespace}"
    forms = [f"{qualified}.svc.{domain}", f"{qualified}.svc", qualified]
    if entry.namespace == pod_namespace:
        forms.append(entry.name)
    return f"{entry.address}\t{' '.join(form for form in forms if form not in taken)}\n"
