"""Implements `orchestra expose`, which creates a Service for a workload, a pod or another Service.

It works like `kubectl expose`. With --host, which kubectl lacks, it also creates an Ingress with a TLS
certificate.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import (
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SHOW_MANAGED_FIELDS,
    Flag,
)
from orchestra.cli.printing.names import qualified_kind
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import find
from orchestra.cli.resources.from_flags import parse_key_values, parse_port_number
from orchestra.cli.session import Session
from orchestra.cli.verbs.overrides import OVERRIDE_FLAGS, apply_overrides
from orchestra.objects import intstr
from orchestra.objects.kinds import DEPLOYMENT, POD, REPLICA_SET, REPLICATION_CONTROLLER, SERVICE, kind_of
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec

# The last argument is the value of --selector.
_ExposeWithHost = Callable[[Session, ChangePrinter, Mapping[str, str]], Awaitable[int]]

_NAME_LENGTH_MAX = 63


def _pod_selector_of(obj: "ObjectWithSpec") -> Mapping[str, str]:
    """Returns the labels that select an object's pods.

    Raises: OrchestraError for a kind without pods, and for a selector that a service cannot have.
    """
    kind = kind_of(obj)
    labels: Mapping[str, str]
    if kind is POD:
        labels = obj.metadata.labels
    elif kind in (SERVICE, REPLICATION_CONTROLLER):
        labels = obj.spec.selector
    elif kind in (DEPLOYMENT, REPLICA_SET):
        if obj.spec.selector.matchExpressions:
            raise OrchestraError("couldn't convert expressions to a selector of a service: use --selector")
        labels = obj.spec.selector.matchLabels
    else:
        raise OrchestraError(f"cannot expose a {qualified_kind(kind)}")
    if not labels:
        raise OrchestraError("couldn't retrieve selectors via --selector flag or introspection")
    return dict(labels)


def _declared_ports(obj: "ObjectWithSpec") -> list[tuple[int, str]]:
    """Returns the port number and the protocol of each port that the object or its containers declare."""
    kind = kind_of(obj)
    if kind is SERVICE:
        return [(port.port, port.protocol or "TCP") for port in obj.spec.ports]
    spec: core.PodSpec = obj.spec if kind is POD else obj.spec.template.spec
    return [(port.containerPort, port.protocol or "TCP") for c in spec.containers for port in c.ports]


def build_service(
    obj: "ObjectWithSpec",
    *,
    name: str = "",
    selector: Mapping[str, str] | None = None,
    ports: Sequence[int] = (),
    protocol: str = "",
    target: str = "",
) -> core.Service:
    """Builds the Service for an object. `target` is the target port, as a number or a name.

    Raises: OrchestraError if the object declares no pod labels or no ports and none are given.
    """
    service = core.Service()
    service.metadata.name = name or obj.metadata.name[:_NAME_LENGTH_MAX]
    service.metadata.namespace = obj.metadata.namespace
    service.metadata.labels.update(obj.metadata.labels)
    service.spec.selector.update(selector or _pod_selector_of(obj))
    # The protocols of each declared port number. A DNS server, for example, has two.
    declared: dict[int, list[str]] = {}
    for port, declared_protocol in dict.fromkeys(_declared_ports(obj)):
        declared.setdefault(port, []).append(declared_protocol)
    wanted = list(ports) or list(declared)
    if not wanted:
        raise OrchestraError("couldn't find port via --port flag or introspection")
    for position, port in enumerate(wanted, 1):
        protocols = [protocol] if protocol else declared.get(port, ["TCP"])
        for port_protocol in protocols:
            service_port = service.spec.ports.add(port=port, protocol=port_protocol)
            # These are kubectl's names. A Service's only port needs none.
            if len(protocols) > 1:
                service_port.name = f"port-{position}-{port_protocol.lower()}"
            elif len(wanted) > 1:
                service_port.name = f"port-{position}"
            target_port = parse_port_number(target) if target.isdecimal() else target
            service_port.targetPort.CopyFrom(intstr.of(target_port or port))
    return service


def service_from_flags(
    session: Session, obj: "ObjectWithSpec", selector: Mapping[str, str], *ports: int
) -> core.Service:
    """Builds the Service for an object, and applies all flags to it."""
    options = session.options
    service = build_service(
        obj,
        name=options.name,
        selector=selector,
        ports=ports,
        protocol=options.protocol,
        target=options.target_port,
    )
    service.metadata.labels.update(parse_key_values(options.labels, what="label"))
    for field, value in (
        ("type", options.type),
        ("clusterIP", options.cluster_ip),
        ("loadBalancerIP", options.load_balancer_ip),
        ("sessionAffinity", options.session_affinity),
    ):
        if value:
            setattr(service.spec, field, value)
    service.spec.externalIPs.extend(options.external_ip)
    return apply_overrides(session, service)


async def find_objects(session: Session) -> "list[ObjectWithSpec]":
    """Fetches the objects that the arguments or -f name. Fails if any of them cannot be fetched."""
    found = await find(session)
    found.raise_failures()
    if not found.objects:
        raise UsageError("no objects passed to expose")
    # An object without a spec is rejected later, like every other kind that cannot be exposed.
    return cast("list[ObjectWithSpec]", found.objects)


async def _expose(expose_with_host: _ExposeWithHost | None, session: Session) -> int:
    options = session.options
    changes = ChangePrinter(session)
    # For expose, --selector is the service's selector and does not choose the objects.
    selector = parse_key_values(options.selector, what="selector")
    options.selector = ""
    if "host" in session.given_flags:
        if expose_with_host is None:
            raise UsageError("--host needs the built-in ingress controller")
        return await expose_with_host(session, changes, selector)
    if flags := sorted({"certificate", "path", "private", "sign-in", "timeout"} & {*session.given_flags}):
        raise UsageError(f"--{flags[0]} goes with --host")
    for obj in await find_objects(session):
        service = service_from_flags(session, obj, selector, *map(parse_port_number, options.port))
        if not changes.is_client_dry_run:
            service = await session.client.create(service, dry_run=changes.is_server_dry_run)
        changes.report(service, "exposed")
    changes.finish()
    return 0


def command(expose_with_host: _ExposeWithHost | None = None) -> Command:
    return Command(
        "expose",
        "Create a service for a pod, or for the pods of a deployment, a replica set, a replication "
        "controller or another service. With --host, also create an ingress that serves it under a host "
        "name, with a TLS certificate.",
        "(-f FILE | TYPE NAME | TYPE/NAME) [--host=NAME] [--port=PORT] [--target-port=PORT] [options]",
        (
            DRY_RUN,
            FIELD_MANAGER,
            FILENAME,
            SHOW_MANAGED_FIELDS,
            OUTPUT,
            *OVERRIDE_FLAGS,
            KUSTOMIZE,
            RECURSIVE,
            Flag(
                "certificate",
                "The issuer of the certificate for --host (default: cluster for private host names such as "
                "web.localhost, and acme for all others). cluster is the CA for private host names, and auto "
                "chooses like the default.",
                choices=("acme", "auto", "cluster"),
            ),
            Flag("cluster-ip", "The cluster IP (default: a free one); None makes a headless service."),
            Flag("external-ip", "An additional address of the service.", type="list"),
            Flag("host", "A host name or a URL at which to serve the service with HTTPS.", type="list"),
            Flag("labels", "Additional labels of the service (k=v,k=v).", short="l"),
            Flag(
                "load-balancer-ip", "The address to request from the cluster's pool, for type LoadBalancer."
            ),
            Flag("name", "The service's name (default: the exposed object's)."),
            Flag("path", "With --host: route only the paths with this prefix, such as /api."),
            Flag("port", "The service's port (default: the containers' ports).", type="list"),
            Flag(
                "private",
                "With --host: serve all hosts of the ingress only to the cluster's LANs and its VPN.",
                type="bool",
            ),
            Flag("protocol", "The protocol of the ports: TCP, UDP or SCTP."),
            Flag("selector", "The pods' labels (k=v,k=v; default: those that the object selects)."),
            Flag("session-affinity", "The service's session affinity: None or ClientIP."),
            Flag(
                "sign-in",
                "With --host: make users sign in at all hosts of the ingress, and admit these, such as "
                "group:family,user:ada@example.org.",
            ),
            Flag("target-port", "The pods' port, a number or a name (default: the service's port)."),
            Flag(
                "timeout",
                "With --host: how long to wait until the host name responds.",
                type="duration",
                default=15.0,
            ),
            Flag("type", "The service's type: ClusterIP, NodePort or LoadBalancer."),
        ),
        """
        orchestra expose deploy/web --host=web.example.org
        orchestra expose deploy/api --host=web.example.org --path=/api
        orchestra expose deploy/photos --host=photos.example.org --sign-in=group:family
        orchestra expose deployment web --port=80 --target-port=8080
        orchestra expose rc/web --type=NodePort --name=web-outside
        """,
        partial(_expose, expose_with_host),
    )
