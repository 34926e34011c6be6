"""Creates the Services and Ingresses of a Compose project: DNS names, published ports and host names.

Each pod gets a headless Service, so that its name leads to the pod itself on every port. Published ports are
a second Service, and `x-orchestra.host` a third with an Ingress.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.extension import EXTENSION
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.conversion.labels import digest
from orchestra.features.compose.model import Port
from orchestra.features.compose.project import KeyPath
from orchestra.features.ingress.model import exposing, https
from orchestra.objects import intstr, kinds, names
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE, PUBLIC
from orchestra.objects.network import dns_aliases, published_ports
from orchestra.pb import core, networking

# A port without a published number gets one of these. Both node ports and Linux's ephemeral ports are higher.
_AUTOMATIC_PORTS: Final = range(20000, 30000)
# A container declares at most this many ports. The declaration is informational, so other ports work too.
_DECLARED_PORTS_MAX: Final = 32
_DEFAULT_HOST_IP: Final = "com.docker.network.bridge.host_binding_ipv4"


class PublishedPort(NamedTuple):
    # "" means all addresses.
    host_ip: str
    protocol: str
    port: int
    target: int
    app_protocol: str
    path: KeyPath


def add_services(context: Context, groups: Sequence[Group]) -> dict[Group, list[PublishedPort]]:
    """Adds the Services and Ingresses to the result, and returns the published ports of each pod."""
    published = _published_ports(context, groups)
    routes: dict[tuple[str, str], str] = {}
    for group in groups:
        headless = _new_service(context, group, group.name)
        headless.spec.clusterIP = "None"
        headless.spec.publishNotReadyAddresses = True
        set_aliases(
            context, headless, group, [name for name in names_of(context, group) if name != group.name]
        )
        context.add(headless, group.leader.path())
        for host_ip in dict.fromkeys(port.host_ip for port in published[group]):
            _add_published_service(
                context, group, [each for each in published[group] if each.host_ip == host_ip]
            )
        for member in group.members:
            _declare_ports(group, member)
            if group.template.spec.hostNetwork and member.extension.exposure == PRIVATE:
                context.error(
                    member.path(EXTENSION, "exposure"),
                    "cannot close ports in the host's network: replace `network_mode: host` with `ports`, or "
                    "remove this key and use the machine's firewall",
                )
            if member.extension.routes:
                _add_ingress(context, group, member, routes)
    if routes:
        for port in (port for ports in published.values() for port in ports):
            if port.protocol == "TCP" and port.port in (80, 443):
                context.warn(
                    port.path, f"the cluster's proxy needs the port {port.port} for `{EXTENSION}.host`"
                )
    return published


def _new_service(context: Context, group: Group, name: str) -> core.Service:
    service = core.Service(metadata=context.metadata(name, group.label))
    service.spec.selector.update(context.labels(group.label))
    return service


def names_of(context: Context, group: Group) -> list[str]:
    """Returns the names of a pod for clients outside the projects, in lower case."""
    service = group.leader.service
    found = [member.name for member in group.members]
    default_name = f"{context.project.name}-{group.leader.name}-1"
    # A default name that is too long for DNS does not resolve in Docker either.
    found.append(
        service.get("container_name", "" if dns_aliases.alias_problem(default_name) else default_name)
    )
    if "hostname" in service:
        found += [service["hostname"], group.template.spec.hostnameOverride]
        if "domainname" in service:
            found.append(f"{service['hostname']}.{service['domainname']}")
    for attachment in service.get("networks", {}).values():
        found += (attachment or {}).get("aliases", ())
    members = {member.name for member in group.members}
    for other in context.services.values():
        for link in other.get("links", ()):
            name, _, alias = link.partition(":")
            if name in members:
                found.append(alias)
    return list(dict.fromkeys(name.lower() for name in found if name))


def set_aliases(context: Context, service: core.Service, group: Group, aliases: Sequence[str]) -> None:
    path = group.leader.path()
    valid = []
    for alias in aliases:
        problem = dns_aliases.alias_problem(alias)
        if problem is None:
            valid.append(alias)
        else:
            context.warn(path, f"the name {alias} does not resolve: {problem}")
    if len(valid) > dns_aliases.ALIASES_MAX:
        context.warn(path, f"only the first {dns_aliases.ALIASES_MAX} of its names and aliases resolve")
    if valid:
        text = dns_aliases.format_aliases(valid[: dns_aliases.ALIASES_MAX])
        service.metadata.annotations[dns_aliases.DNS_ALIASES] = text


def is_internal(context: Context, group: Group) -> bool:
    """Whether a pod is cut off from the outside: it has no network, or only internal ones."""
    service = group.leader.service
    if "network_mode" in service:
        return service["network_mode"] == "none"
    definitions = context.project.model.get("networks", {})
    return all(definitions.get(key, {}).get("internal") for key in service.get("networks") or ["default"])


def _published_ports(context: Context, groups: Sequence[Group]) -> dict[Group, list[PublishedPort]]:
    result: dict[Group, list[PublishedPort]] = {group: [] for group in groups}
    # By protocol and host port, and then by host address: the service that publishes the port.
    taken: dict[tuple[str, int], dict[str, str]] = {}
    entries = [
        (group, member, port, member.path("ports", index))
        for group in groups
        for member in group.members
        for index, port in enumerate(member.service.get("ports", ()))
    ]
    # Fixed ports come first, so that a port that is picked from a range avoids them.
    for group, member, port, path in sorted(entries, key=lambda entry: len(_candidates(entry[2])) != 1):
        protocol = port.get("protocol", "tcp").upper()
        target = port.get("target", 0)
        candidates = _candidates(port)
        if not _can_publish(context, group, port, path):
            continue
        host_ip = _host_ip(context, group, port)
        if len(candidates) > 1:
            # The choice depends only on the entry, so that the port stays the same at each `up`.
            seed = f"{context.namespace} {member.name} {target}"
            start = int(digest(seed), 16) % len(candidates) if candidates is _AUTOMATIC_PORTS else 0
            rotated = (candidates[(start + step) % len(candidates)] for step in range(len(candidates)))
            number = next((each for each in rotated if (protocol, each) not in taken), candidates[0])
            context.info(path, f"the container's port {target} is published at {number}")
        else:
            number = candidates[0]
        entry = PublishedPort(host_ip, protocol, number, target, port.get("app_protocol", ""), path)
        users = taken.setdefault((protocol, number), {})
        rival = next((name for address, name in users.items() if _overlap(address, host_ip)), None)
        if rival is None:
            users[host_ip] = member.name
            result[group].append(entry)
        elif not any(each[1:4] == entry[1:4] and each.host_ip in ("", host_ip) for each in result[group]):
            context.error(path, f"the port {number}/{protocol.lower()} is already published by {rival}")
    return result


def _candidates(port: Port) -> range:
    """Returns the ports from which the published one is picked. It is empty if the entry is invalid."""
    text = port.get("published", "0")
    if text in ("", "0"):
        return _AUTOMATIC_PORTS
    found = re.fullmatch(r"([0-9]{1,5})(?:-([0-9]{1,5}))?", text)
    if found is None or not 1 <= int(found[1]) <= int(found[2] or found[1]) <= 65535:
        return range(0)
    return range(int(found[1]), int(found[2] or found[1]) + 1)


def _can_publish(context: Context, group: Group, port: Port, path: KeyPath) -> bool:
    target = port.get("target", 0)
    host_ip_problem = published_ports.host_ip_problem(port["host_ip"]) if "host_ip" in port else None
    if not _candidates(port) or names.port_number(target) is not None:
        context.error(path, "a port must be between 1 and 65535")
    elif group.template.spec.hostNetwork:
        if port.get("published", str(target)) != str(target) or "host_ip" in port:
            context.warn(
                path, f"is not applied: in the host's network, the program itself listens on {target}"
            )
    elif is_internal(context, group):
        context.warn(path, "is not published, as in Docker, because the service has no external network")
    elif port.get("protocol", "tcp").lower() not in ("tcp", "udp"):
        context.error(path, "only TCP and UDP ports can be published")
    elif host_ip_problem is not None:
        context.error(path, f"the address {host_ip_problem}")
    else:
        return True
    return False


def _host_ip(context: Context, group: Group, port: Port) -> str:
    if "host_ip" in port:
        return port["host_ip"]
    definitions = context.project.model.get("networks", {})
    for key in group.leader.service.get("networks", {}):
        address = definitions.get(key, {}).get("driver_opts", {}).get(_DEFAULT_HOST_IP)
        if address:
            return address
    return ""


def _overlap(one: str, other: str) -> bool:
    """Whether two values of `host_ip` have an address in common."""
    if not one or not other or one == other:
        return True
    return (":" in one) == (":" in other) and bool({one, other} & {"0.0.0.0", "::"})


def _add_published_service(context: Context, group: Group, ports: Sequence[PublishedPort]) -> None:
    host_ip = ports[0].host_ip
    if len(ports) > published_ports.PUBLISHED_PORTS_MAX:
        context.error(
            ports[0].path[:-1],
            f"at most {published_ports.PUBLISHED_PORTS_MAX} ports can be published: use `network_mode: host`",
        )
        return
    wanted = f"{group.name}-ports-{host_ip}" if host_ip else f"{group.name}-ports"
    service = _new_service(
        context, group, context.service_names.allocate(f"{group.name} ports {host_ip}", wanted)
    )
    if host_ip:
        service.metadata.annotations[published_ports.HOST_IP] = host_ip
    if exposure := _exposure_of_ports(group):
        service.metadata.annotations[EXPOSURE] = exposure
    spec = service.spec
    spec.type = "LoadBalancer"
    spec.loadBalancerClass = published_ports.HOST_PORTS_CLASS
    spec.allocateLoadBalancerNodePorts = False
    # As in Docker, a single container is reached whatever its health. Of several, only healthy ones are.
    order = group.leader.service.get("deploy", {}).get("update_config", {}).get("order")
    if group.replicas <= 1 and not group.is_global and order != "start-first":
        spec.publishNotReadyAddresses = True
    for port in sorted(ports):
        spec.ports.add(
            name=f"{port.protocol.lower()}-{port.port}",
            protocol=port.protocol,
            port=port.port,
            targetPort=intstr.of(port.target),
            appProtocol=port.app_protocol if names.qualified_name(port.app_protocol) is None else None,
        )
    context.add(service, ports[0].path[:-1])


def _exposure_of_ports(group: Group) -> str:
    """Returns the choice for a pod's published ports, which its members share, or "" for the default.

    One member can keep them all private, but it cannot open the ports that another one has listed.
    """
    if any(member.extension.exposure == PRIVATE for member in group.members):
        return PRIVATE
    choices = {member.extension.exposure for member in group.members if member.service.get("ports")}
    return PUBLIC if choices == {PUBLIC} else ""


def _container_ports(member: Member) -> Iterator[tuple[int, str]]:
    """Yields the number and protocol of each port that the file names. Of a range, that is the first."""
    for port in member.service.get("ports", ()):
        yield port.get("target", 0), port.get("protocol", "tcp").upper()
    yield from _parse_exposed(member.service.get("expose", ()))


def _parse_exposed(texts: Sequence[str]) -> Iterator[tuple[int, str]]:
    for text in texts:
        found = re.fullmatch(r"([0-9]{1,5})(?:-[0-9]+)?(?:/(\w+))?", text)
        if found:
            yield int(found[1]), (found[2] or "tcp").upper()


def _declare_ports(group: Group, member: Member) -> None:
    if group.template.spec.hostNetwork:
        # There, a declared port is reserved on the node, even if the program does not listen on it.
        return
    declared = {
        (port.containerPort, port.protocol) for each in group.members for port in each.container.ports
    }
    for number, protocol in list(dict.fromkeys(_container_ports(member)))[:_DECLARED_PORTS_MAX]:
        if (
            (number, protocol) not in declared
            and not names.port_number(number)
            and protocol in ("TCP", "UDP")
        ):
            member.container.ports.add(containerPort=number, protocol=protocol)


def _add_ingress(context: Context, group: Group, member: Member, routes: dict[tuple[str, str], str]) -> None:
    """Adds a service's Ingress. `routes` has the service of each host and path so far."""
    path = member.path(EXTENSION, "host")
    name = context.service_names.allocate(f"{member.name} http", f"{member.name}-http")
    port = member.extension.port or _guess_http_port(context, member, name)
    if not port:
        return
    # The headless Service has no ports, and also lists pods that are not healthy.
    service = _new_service(context, group, name)
    service.spec.ports.add(name="http", port=80, targetPort=intstr.of(port))
    context.add(service, path)
    ingress = networking.Ingress(metadata=context.metadata(member.container.name, group.label))
    ingress.metadata.annotations[https.CERTIFICATE] = member.extension.certificate
    if member.extension.exposure:
        ingress.metadata.annotations[EXPOSURE] = member.extension.exposure
    for host, prefix in member.extension.routes:
        if routes.setdefault((host, prefix), member.name) != member.name:
            context.error(path, f"{host}{prefix} already leads to {routes[host, prefix]}: give one a `path`")
        exposing.add_route(ingress, host, prefix, name, 80)
        if all(host not in tls.hosts for tls in ingress.spec.tls):
            ingress.spec.tls.add(hosts=[host], secretName=exposing.tls_secret_name(host))
    context.add(ingress, path)


def _guess_http_port(context: Context, member: Member, service_name: str) -> int:
    """Returns the port for a service's host names, or reports that the file has to give it and returns 0."""
    facts = context.target.images.get(member.container.image)
    ports = list(_container_ports(member)) or list(_parse_exposed(facts.ports if facts else ()))
    numbers = sorted({number for number, protocol in ports if protocol == "TCP"})
    stored = context.existing(kinds.SERVICE, service_name)
    if not numbers and facts is None and stored is not None:
        numbers = [port.targetPort.intVal for port in stored.spec.ports]
    likely = exposing.web_ports([core.ServicePort(port=number) for number in numbers])
    if len(likely) == 1:
        return likely[0].port
    choices = f", which is one of {', '.join(map(str, numbers[:8]))}" if numbers else ""
    context.error(
        member.path(EXTENSION, "host"), f"needs `port` beside it: the container's port for HTTP{choices}"
    )
    return 0
