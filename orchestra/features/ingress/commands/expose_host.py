"""Implements `orchestra expose --host`, which publishes an application under a host name, with HTTPS.

It creates or reuses a Service, and adds the routes to an Ingress of the same name. The annotation
`https.CERTIFICATE` on the Ingress names the issuer, and makes the cluster obtain a certificate.
"""

import contextlib
import copy
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import AlreadyExists, Conflict, Forbidden, NotFound, OrchestraError, UsageError
from orchestra.cli.printing.names import qualified_kind
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.from_flags import parse_key_values, parse_port_number
from orchestra.cli.session import Session
from orchestra.cli.verbs.expose import find_objects, service_from_flags
from orchestra.cli.verbs.overrides import apply_overrides
from orchestra.features.ingress.commands.expose_advice import wait_and_advise
from orchestra.features.ingress.model import https
from orchestra.features.ingress.model.exposing import (
    IngressRoute,
    add_route,
    is_made_by_up,
    is_same_prefix,
    routes_of,
    tls_of,
    tls_secret_name,
    web_ports,
)
from orchestra.features.ingress.model.host_arguments import host_and_path, parse_path_prefix
from orchestra.objects import intstr
from orchestra.objects.codec.zero_values import same
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE
from orchestra.objects.kinds import (
    DAEMON_SET,
    DEPLOYMENT,
    INGRESS,
    POD,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    SERVICE,
    STATEFUL_SET,
    Kind,
    ObjectT,
    kind_of,
)
from orchestra.objects.network.ingress_classes import class_of
from orchestra.objects.network.private_hosts import is_private_host
from orchestra.objects.network.sign_in import SIGN_IN, CannotProtect, read_sign_in
from orchestra.objects.pods.network import long_running_ports
from orchestra.pb import core, meta, networking

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec, WorkloadObject

# How many times the write of the Ingress is attempted, if other writers conflict with it.
_ATTEMPTS_MAX = 5


async def expose_with_host(session: Session, changes: ChangePrinter, selector: Mapping[str, str]) -> int:
    """Checks the flags for --host, and exposes the one named object through an Ingress."""
    options = session.options
    hosts_and_paths = parse_hosts_and_paths(options.host or [""], options.path, issuer=options.certificate)
    if len(options.port) > 1 or options.protocol not in ("", "TCP"):
        raise UsageError("--host goes with one TCP port")
    obj, *others = await find_objects(session)
    if others:
        raise UsageError("--host goes with one object: expose each with a --host or a --path of its own")
    if kind_of(obj) in (DAEMON_SET, STATEFUL_SET):
        # kubectl cannot expose these two kinds, so they are accepted only with --host.
        selector = selector or dict(obj.spec.selector.matchLabels)
    elif kind_of(obj) not in (DEPLOYMENT, POD, REPLICA_SET, REPLICATION_CONTROLLER, SERVICE):
        raise OrchestraError(f"cannot expose a {qualified_kind(kind_of(obj))}")
    build_service_for_port = partial(service_from_flags, session, obj, selector)
    return await expose_host(session, changes, obj, hosts_and_paths, build_service_for_port)


def parse_hosts_and_paths(hosts: Sequence[str], path: str, issuer: str) -> list[tuple[str, str]]:
    """Returns the host and the path for each value of --host, without duplicates.

    `path` and `issuer` are the values of --path and --certificate, or "" if not given. Raises: UsageError.
    """
    found = []
    for text in hosts:
        host, url_path = host_and_path(text)
        if url_path and path and url_path != parse_path_prefix(path):
            raise UsageError(f"--host has the path {url_path}, and --path says {path}: give one of them")
        if issuer == https.ACME and is_private_host(host):
            raise UsageError(
                f"no public authority certifies the private name {host}: leave out --certificate"
            )
        found.append((host, url_path or parse_path_prefix(path)))
    return list(dict.fromkeys(found))


def access_annotations(admitted: str | None, is_private: bool) -> dict[str, str]:
    """Returns the Ingress's annotations for --sign-in, if it is given, and --private. Raises: UsageError."""
    annotations = {EXPOSURE: PRIVATE} if is_private else {}
    if admitted is not None:
        annotations[SIGN_IN] = admitted
        try:
            read_sign_in(annotations)
        except CannotProtect as error:
            raise UsageError(str(error).replace(f"The annotation {SIGN_IN}", "--sign-in")) from None
    return annotations


def choose_http_port(ports: Sequence[core.ServicePort], wanted: str, owner: str) -> core.ServicePort:
    """Returns the port that HTTP requests should go to. `owner` names the ports' object in error messages.

    `wanted` is the value of --port: a port number, a name or a target port, or "" to guess the port.

    Raises: OrchestraError unless exactly one port fits.
    """
    tcp = [each for each in ports if each.protocol in ("", "TCP")]
    found = web_ports(tcp)
    if wanted:
        found = [each for each in tcp if wanted in (str(each.port), each.name)]
        found = found or [each for each in tcp if wanted == str(intstr.value_of(each.targetPort))]
    if len(found) == 1:
        return found[0]
    listed = ", ".join(f"{each.port} ({each.name})" if each.name else str(each.port) for each in tcp)
    if wanted:
        raise OrchestraError(f"{owner} has no TCP port {wanted} (it has: {listed or 'none'})")
    if tcp:
        raise OrchestraError(f"{owner} has the ports {listed}: name the one for HTTP with --port")
    raise OrchestraError(f"{owner} declares no TCP port: name the one for HTTP with --port")


def with_routes(
    ingress: networking.Ingress,
    routes: Sequence[IngressRoute],
    port: int,
    issuer: str,
    others: Sequence[networking.Ingress],
) -> networking.Ingress:
    """Returns a copy of an Ingress with these routes and their TLS entries added.

    `port` is the Service's port, and `others` are the cluster's existing Ingresses.

    Raises: OrchestraError if another Ingress has one of the routes.
    """
    updated = copy.deepcopy(ingress)
    metadata = ingress.metadata
    others = [
        each
        for each in others
        if (each.metadata.namespace, each.metadata.name) != (metadata.namespace, metadata.name)
    ]
    same_namespace = [each for each in others if each.metadata.namespace == metadata.namespace]
    for route in routes:
        for other in others:
            # Ingresses that name different IngressClasses cannot conflict.
            if not class_of(updated) or not class_of(other) or class_of(other) == class_of(updated):
                _check_route_is_free(route, metadata.namespace, other)
        add_route(updated, route.host, route.path, route.service, port)
        if tls_of(updated, route.host) is None:
            _add_tls_entry(updated, route.host, same_namespace)
    if issuer:
        updated.metadata.annotations[https.CERTIFICATE] = issuer
    return updated


def _add_tls_entry(
    ingress: networking.Ingress, host: str, same_namespace: Sequence[networking.Ingress]
) -> None:
    """Adds a host to `spec.tls`, and requests a certificate for it.

    A host has one certificate for all of its paths. So if another Ingress of the namespace has TLS for the
    host, its Secret and its issuer are reused.
    """
    secret_name = tls_secret_name(host)
    issuer: str | None = https.AUTO
    for other in same_namespace:
        if tls := tls_of(other, host):
            secret_name = tls.secretName or secret_name
            # Without the annotation, the user provides the certificate.
            issuer = other.metadata.annotations.get(https.CERTIFICATE)
            break
    ingress.spec.tls.add(hosts=[host], secretName=secret_name)
    if issuer:
        ingress.metadata.annotations.setdefault(https.CERTIFICATE, issuer)


def _check_route_is_free(route: IngressRoute, namespace: str, other: networking.Ingress) -> None:
    """Raises OrchestraError if another Ingress sends the same host and path to a different Service."""
    metadata = other.metadata
    for existing in routes_of(other):
        is_same = existing.host == route.host and is_same_prefix(existing.path, route.path)
        if is_same and (metadata.namespace, existing.service) != (namespace, route.service):
            raise OrchestraError(
                f"the ingress {metadata.name} leads {route.host}{route.path} to the service "
                f"{existing.service}: give another --host or a --path, or run "
                f"`orchestra edit ingress -n {metadata.namespace} {metadata.name}`"
            )


async def expose_host(
    session: Session,
    changes: ChangePrinter,
    obj: "ObjectWithSpec",
    hosts_and_paths: Sequence[tuple[str, str]],
    new_service: Callable[[int], core.Service],
) -> int:
    """Creates or updates an object's Service and Ingress, waits for the routes, and returns the exit code.

    `obj` is the Service, pod or workload to expose. `new_service` builds the Service for a port, if none
    exists. `changes` prints the results, and knows the --dry-run mode.
    """
    options = session.options
    client = session.client
    service, port, is_new = await _find_or_build_service(session, obj, new_service)
    namespace = service.metadata.namespace
    name = service.metadata.name
    routes = [IngressRoute(host, path, name, has_tls=True) for host, path in hosts_and_paths]
    annotations = access_annotations(
        options.sign_in if "sign-in" in session.given_flags else None, options.private
    )
    others = await _list_ingresses(session, namespace)
    # `orchestra up` generates Ingresses for hosts such as `web.localhost`. One of those is deleted below if
    # the user now asks for all of its hosts and paths. If it stayed, it would still get their traffic,
    # because the older of two conflicting Ingresses wins.
    replaced = [
        each
        for each in others
        if is_made_by_up(each)
        and all((route.host, route.path) in hosts_and_paths for route in routes_of(each))
    ]
    others = [each for each in others if each not in replaced]

    async def write_ingress(*, dry_run: bool) -> tuple[networking.Ingress, str]:
        """Creates or updates the Ingress. Returns it, and "created", "configured" or "unchanged"."""
        for tries_left in reversed(range(_ATTEMPTS_MAX)):
            old = await _get_or_none(session, INGRESS, namespace, name)
            base = old or networking.Ingress(metadata=meta.ObjectMeta(namespace=namespace, name=name))
            new = with_routes(base, routes, port, options.certificate, others)
            new.metadata.annotations.update(annotations)
            if old is None:
                outcome = "created"
            else:
                outcome = "unchanged" if new == old else "configured"
            if changes.is_client_dry_run or new == old:
                break
            send = client.create if old is None else client.update
            try:
                return await send(new, dry_run=dry_run), outcome
            except (AlreadyExists, Conflict):
                if not tries_left:
                    raise
        return new, outcome

    if is_new:
        # Try the Ingress in a dry run first, so that no Service is left behind if the server rejects it.
        await write_ingress(dry_run=True)
        if not changes.is_client_dry_run:
            service = await client.create(service, dry_run=changes.is_server_dry_run)
    ingress, outcome = await write_ingress(dry_run=changes.is_server_dry_run)
    if options.dry_run == "none":
        for each in replaced:
            with contextlib.suppress(NotFound):
                await client.delete(INGRESS, each.metadata.namespace, each.metadata.name)
    changes.report(service, "exposed" if is_new else "unchanged")
    changes.report(ingress, outcome)
    changes.finish()
    if options.dry_run != "none":
        return 0
    return await wait_and_advise(session, ingress, routes, port)


async def _find_or_build_service(
    session: Session, obj: "ObjectWithSpec", new_service: Callable[[int], core.Service]
) -> tuple[core.Service, int, bool]:
    """Returns the Service, its port, and whether it has yet to be created."""
    options = session.options
    kind = kind_of(obj)
    metadata = obj.metadata
    # The caller has checked that there is at most one port.
    wanted = options.port[0] if options.port else ""
    # A Service's name is a DNS label, which has at most 63 characters.
    name = options.name or metadata.name[:63]
    found = await _get_or_none(session, SERVICE, metadata.namespace, name)
    if found is not None and not found.spec.ports and kind is not SERVICE and not options.name:
        # That Service only names the pods in DNS, as the one of a Compose service does.
        name = f"{name[:58]}-http"
        found = await _get_or_none(session, SERVICE, metadata.namespace, name)
    if found is None:
        if wanted.isdecimal():
            port = parse_port_number(wanted)
        elif options.target_port and not _declared_ports(obj):
            # --target-port gives the pod's port, so the Service can use the default port for HTTP.
            port = 80
        else:
            port = choose_http_port(_declared_ports(obj), wanted, f"{kind.singular}/{metadata.name}").port
        service = new_service(port)
        service.metadata.name = name
        return service, port, True
    if kind is not SERVICE and not _selects_pods_of(found.spec.selector, obj):
        raise OrchestraError(f"service/{name} exists, and is for other pods: give another name with --name")
    chosen = choose_http_port(found.spec.ports, wanted, f"service/{name}")
    if unmet := _unmet_flags(session, found, chosen):
        raise OrchestraError(
            f"service/{name} exists, and --{unmet[0]} would not change it: edit it, or give another --name"
        )
    return found, chosen.port, False


def _unmet_flags(session: Session, service: core.Service, port: core.ServicePort) -> list[str]:
    """Returns the flags that ask for something other than what an existing Service has."""
    options = session.options
    spec = service.spec
    labels = parse_key_values(options.labels, what="label")
    is_met = {
        "type": options.type in ("", spec.type),
        "target-port": options.target_port in ("", str(intstr.value_of(port.targetPort))),
        "cluster-ip": options.cluster_ip in ("", spec.clusterIP),
        "load-balancer-ip": options.load_balancer_ip in ("", spec.loadBalancerIP),
        "session-affinity": options.session_affinity in ("", spec.sessionAffinity),
        "external-ip": {*options.external_ip} <= {*spec.externalIPs},
        "labels": labels.items() <= dict(service.metadata.labels).items(),
        "overrides": same(apply_overrides(session, service), service),
    }
    return [flag for flag, holds in is_met.items() if not holds]


def _declared_ports(obj: "ObjectWithSpec") -> Sequence[core.ServicePort]:
    """Returns a Service's ports, or the ports of a pod's regular containers and sidecars in the same form."""
    if kind_of(obj) is SERVICE:
        return [*obj.spec.ports]
    return [
        core.ServicePort(name=port.name, port=port.containerPort, protocol=port.protocol)
        for port in long_running_ports(_pod_or_template(obj).spec)
    ]


def _pod_or_template(obj: "ObjectWithSpec") -> core.Pod | core.PodTemplateSpec:
    return obj if isinstance(obj, core.Pod) else cast("WorkloadObject", obj).spec.template


def _selects_pods_of(selector: Mapping[str, str], obj: "ObjectWithSpec") -> bool:
    return bool(selector) and dict(selector).items() <= dict(_pod_or_template(obj).metadata.labels).items()


async def _get_or_none(session: Session, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
    try:
        return await session.client.get(kind, namespace, name)
    except NotFound:
        return None


async def _list_ingresses(session: Session, namespace: str) -> Sequence[networking.Ingress]:
    """Lists the Ingresses of all namespaces, or only of `namespace` if the user may not list more."""
    try:
        return (await session.client.list(INGRESS, "")).items
    except Forbidden:
        return (await session.client.list(INGRESS, namespace)).items
