"""The names of Services as lines of a pod's /etc/hosts. Pure."""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import core, discovery

_HEADING: Final = "\n# Services. The node's agent rewrites everything below.\n"


class Name(NamedTuple):
    """One name of a Service, with the address that it stands for."""

    address: str
    # The name within the namespace: `web`, or `web-0.web` for a pod of a headless Service.
    name: str
    namespace: str


def wants_names(pod: core.Pod) -> bool:
    """Whether the pod's dnsPolicy asks for the cluster's names."""
    policy = pod.spec.dnsPolicy or "ClusterFirst"
    return policy == "ClusterFirstWithHostNet" or (policy == "ClusterFirst" and not pod.spec.hostNetwork)


def headless_names(service: core.Service, slices: Iterable[discovery.EndpointSlice]) -> list[Name]:
    """Returns the names of a headless Service and of its ready pods."""
    meta = service.metadata
    found = set()
    for endpoint in (each for slice_ in slices if slice_.addressType != "FQDN" for each in slice_.endpoints):
        if endpoint.addresses and is_ready(endpoint):
            found.add(Name(endpoint.addresses[0], meta.name, meta.namespace))
            if endpoint.hostname:
                found.add(Name(endpoint.addresses[0], f"{endpoint.hostname}.{meta.name}", meta.namespace))
    return sorted(found)


def with_names(text: str, names: Iterable[Name], namespace: str, domain: str) -> str:
    """Returns the text of a hosts file with these names of Services in place of the earlier ones.

    `namespace` is the pod's, whose Services also get their short names. The file is written in place while
    programs read it piece by piece. So a line that stays keeps its offset, and one that goes leaves blank
    lines, which a later call fills.
    """
    head, _, before = text.partition(_HEADING)
    # The pod's host name and hostAliases win, as they do over DNS.
    taken = {word for line in head.splitlines() for word in line.partition("#")[0].split()[1:]}
    wanted = dict.fromkeys(_line(name, namespace, domain, taken) for name in names)
    parts = re.findall(r"[^\n]+\n?|\n+", before)
    present = set(parts)
    new = [line for line in reversed(wanted) if line not in present]
    written = []
    for part in parts:
        room = len(part)
        while part[0] == "\n" and new and len(new[-1]) <= room:
            room -= len(new[-1])
            written.append(new.pop())
        written.append(part if part in wanted else "\n" * room)
    return "".join([head, _HEADING, *written, *reversed(new)]).rstrip("\n") + "\n"


def _line(name: Name, namespace: str, domain: str, taken: set[str]) -> str:
    full = f"{name.name}.{name.namespace}"
    forms = [f"{full}.svc.{domain}", f"{full}.svc", full, *[name.name] * (name.namespace == namespace)]
    return f"{name.address}\t{' '.join(form for form in forms if form not in taken)}\n"
