"""`orchestra expose --host` gives an application a name and a certificate, by a Service and an Ingress."""

import contextlib
import copy
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import AlreadyExists, Conflict, Forbidden, NotFound, OrchestraError, UsageError
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.generated import port_number
from orchestra.cli.resources.typed_hosts import host_and_path, path_of
from orchestra.cli.session import Session
from orchestra.cli.verbs.expose_advice import advise
from orchestra.objects import intstr
from orchestra.objects.kinds import INGRESS, SERVICE, Kind, ObjectT, kind_of
from orchestra.objects.network import https
from orchestra.objects.network.exposing import (
    Route,
    add_route,
    is_made_by_up,
    is_same_prefix,
    routes_of,
    secret_for,
    tls_of,
    web_ports,
)
from orchestra.objects.network.ingress_classes import class_of
from orchestra.objects.pods.network import long_running_ports
from orchestra.pb import core, meta, networking

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec, WorkloadObject

_TRIES = 5


def places(hosts: Sequence[str], path: str, issuer: str) -> list[tuple[str, str]]:
    """Returns the host and the path for each value of --host. Raises: UsageError."""
    found = []
    for text in hosts:
        host, own = host_and_path(text)
        if own and path and own != path_of(path):
            raise UsageError(f"--host has the path {own}, and --path says {path}: give one of them")
        if issuer == https.ACME and https.is_at_home(host):
            raise UsageError(
                f"no public authority certifies the private name {host}: leave out --certificate"
            )
        if host.startswith("*") and issuer != https.CLUSTER and not https.is_at_home(host):
            raise UsageError(
                f"a public authority certifies {host} only by DNS, which Orchestra cannot write: name each "
                "host, or add --certificate=cluster"
            )
        found.append((host, own or path_of(path)))
    return list(dict.fromkeys(found))


def web_port(ports: Sequence[core.ServicePort], wanted: str, owner: str) -> core.ServicePort:
    """Returns the port for requests. `wanted` is a number or a name, or "" for a guess.

    Raises: OrchestraError.
    """
    tcp = [each for each in ports if each.protocol in ("", "TCP")]
    found = web_ports(tcp)
    if wanted:
        found = [each for each in tcp if wanted in (str(each.port), each.name)]
        found = found or [each for each in tcp if wanted == str(intstr.value_of(each.targetPort))]
    if len(found) == 1:
        return found[0]
    listed = ", ".join(str(each.port) + f" ({each.name})" * bool(each.name) for each in tcp)
    if wanted:
        raise OrchestraError(f"{owner} has no TCP port {wanted} (it has: {listed or 'none'})")
    if tcp:
        raise OrchestraError(f"{owner} has the ports {listed}: name the one for HTTP with --port")
    raise OrchestraError(f"{owner} declares no TCP port: name the one for HTTP with --port")


def with_routes(
    ingress: networking.Ingress,
    routes: Sequence[Route],
    port: int,
    issuer: str,
    others: Sequence[networking.Ingress],
) -> networking.Ingress:
    """Returns an Ingress with further routes and their certificates. `others` are the cluster's Ingresses.

    Raises: OrchestraError if another Ingress has one of the routes.
    """
    made = copy.deepcopy(ingress)
    its = ingress.metadata
    others = [
        each for each in others if (each.metadata.namespace, each.metadata.name) != (its.namespace, its.name)
    ]
    neighbours = [each for each in others if each.metadata.namespace == its.namespace]
    for route in routes:
        for other in others:
            if not class_of(made) or not class_of(other) or class_of(other) == class_of(made):
                _check_is_free(route, its.namespace, other)
        add_route(made, route.host, route.path, route.service, port)
        if tls_of(made, route.host) is None:
            # A host has one certificate, whichever of its paths is asked for.
            owner, tls = next(
                ((each, tls) for each in neighbours if (tls := tls_of(each, route.host))), (None, None)
            )
            made.spec.tls.add(
                hosts=[route.host], secretName=(tls and tls.secretName) or secret_for(route.host)
            )
            asked = owner.metadata.annotations.get(https.CERTIFICATE) if owner else https.AUTO
            if asked:
                made.metadata.annotations.setdefault(https.CERTIFICATE, asked)
    if issuer:
        made.metadata.annotations[https.CERTIFICATE] = issuer
    return made


def _check_is_free(route: Route, namespace: str, other: networking.Ingress) -> None:
    its = other.metadata
    for taken in routes_of(other):
        is_same = taken.host == route.host and is_same_prefix(taken.path, route.path)
        if is_same and (its.namespace, taken.service) != (namespace, route.service):
            raise OrchestraError(
                f"the ingress {its.name} leads {route.host}{route.path} to the service {taken.service}: give "
                f"another --host or a --path, or run `orchestra edit ingress -n {its.namespace} {its.name}`"
            )


async def expose_host(
    session: Session,
    changes: Changes,
    obj: "ObjectWithSpec",
    wanted: Sequence[tuple[str, str]],
    new_service: Callable[[int], core.Service],
) -> int:
    """Makes or reuses an object's Service and its Ingress. `new_service` builds the Service for a port."""
    options = session.options
    client = session.client
    service, port, is_new = await _service(session, obj, new_service)
    namespace = service.metadata.namespace
    name = service.metadata.name
    routes = [Route(host, path, name, has_tls=True) for host, path in wanted]
    others = await _ingresses(session, namespace)
    # A name that `up` has given by itself makes way, or it would win as the older one.
    replaced = [
        each
        for each in others
        if is_made_by_up(each) and all((route.host, route.path) in wanted for route in routes_of(each))
    ]
    others = [each for each in others if each not in replaced]

    async def write(*, dry_run: bool) -> tuple[networking.Ingress, str]:
        for tries_left in reversed(range(_TRIES)):
            old = await _get(session, INGRESS, namespace, name)
            base = old or networking.Ingress(metadata=meta.ObjectMeta(namespace=namespace, name=name))
            new = with_routes(base, routes, port, options.certificate, others)
            what = "created" if old is None else "unchanged" if new == old else "configured"
            if changes.client_only or new == old:
                break
            try:
                return await (client.update if old else client.create)(new, dry_run=dry_run), what
            except (AlreadyExists, Conflict):
                if not tries_left:
                    raise
        return new, what

    if is_new:
        # An Ingress that is refused must leave no Service behind.
        await write(dry_run=True)
        if not changes.client_only:
            service = await client.create(service, dry_run=changes.server_only)
    ingress, what = await write(dry_run=changes.server_only)
    for each in replaced if options.dry_run == "none" else ():
        with contextlib.suppress(NotFound):
            await client.delete(INGRESS, each.metadata.namespace, each.metadata.name)
    changes.report(service, "exposed" if is_new else "unchanged")
    changes.report(ingress, what)
    changes.finish()
    return 0 if options.dry_run != "none" else await advise(session, ingress, routes, port)


async def _service(
    session: Session, obj: "ObjectWithSpec", new_service: Callable[[int], core.Service]
) -> tuple[core.Service, int, bool]:
    """Returns the Service, its port, and whether it has yet to be created."""
    options = session.options
    kind = kind_of(obj)
    its = obj.metadata
    wanted = "".join(options.port)
    name = options.name or its.name[:63]
    found = await _get(session, SERVICE, its.namespace, name)
    if found is None:
        if wanted.isdecimal():
            port = port_number(wanted)
        elif options.target_port and not _declared(obj):
            port = 80
        else:
            port = web_port(_declared(obj), wanted, f"{kind.singular}/{its.name}").port
        return new_service(port), port, True
    if kind is not SERVICE and not _selects(found.spec.selector, obj):
        raise OrchestraError(f"service/{name} exists, and is for other pods: give another name with --name")
    chosen = web_port(found.spec.ports, wanted, f"service/{name}")
    if options.type not in ("", found.spec.type) or options.target_port not in (
        "",
        str(intstr.value_of(chosen.targetPort)),
    ):
        session.warn(f"warning: service/{name} exists, and keeps its type and its target port")
    return found, chosen.port, False


def _declared(obj: "ObjectWithSpec") -> Sequence[core.ServicePort]:
    if kind_of(obj) is SERVICE:
        return [*obj.spec.ports]
    return [
        core.ServicePort(name=port.name, port=port.containerPort, protocol=port.protocol)
        for port in long_running_ports(_pod(obj).spec)
    ]


def _pod(obj: "ObjectWithSpec") -> core.Pod | core.PodTemplateSpec:
    return obj if isinstance(obj, core.Pod) else cast("WorkloadObject", obj).spec.template


def _selects(selector: Mapping[str, str], obj: "ObjectWithSpec") -> bool:
    return bool(selector) and dict(selector).items() <= dict(_pod(obj).metadata.labels).items()


async def _get(session: Session, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
    try:
        return await session.client.get(kind, namespace, name)
    except NotFound:
        return None


async def _ingresses(session: Session, namespace: str) -> Sequence[networking.Ingress]:
    """Returns the Ingresses of all namespaces, or else as many as the user may list."""
    try:
        return (await session.client.list(INGRESS, "")).items
    except Forbidden:
        return (await session.client.list(INGRESS, namespace)).items
    except NotFound:
        raise OrchestraError("this cluster's masters know no Ingresses: upgrade them") from None
