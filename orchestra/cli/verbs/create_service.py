"""Implements `orchestra create service`, which creates a Service for the pods with the label `app=NAME`.

It takes the same flags as kubectl's.
"""

from functools import partial

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, OUTPUT, SHOW_MANAGED_FIELDS, VALIDATE, Flag
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.from_flags import parse_port_number
from orchestra.cli.session import Session
from orchestra.objects import intstr
from orchestra.pb import core


def _build_service(name: str, service_type: str, ports: list[str]) -> core.Service:
    """Builds a Service. Each of `ports` has the form `80`, `80:8080` or `80:http`.

    Raises: UsageError for an invalid port.
    """
    service = core.Service()
    service.metadata.name = name
    service.metadata.labels["app"] = service.spec.selector["app"] = name
    service.spec.type = service_type
    for pair in ports:
        port, _, target = pair.partition(":")
        target = target or port
        service.spec.ports.add(
            name=pair.replace(":", "-"),
            port=parse_port_number(port),
            protocol="TCP",
            targetPort=intstr.of(parse_port_number(target) if target.isdecimal() else target),
        )
    return service


async def _create_service(service_type: str, session: Session) -> int:
    options = session.options
    name = session.single_argument("NAME")
    # `getattr` is needed because only `create service clusterip` has --clusterip, and only `create service
    # nodeport` has --node-port.
    is_headless = getattr(options, "clusterip", "") == "None"
    if not options.tcp and not is_headless and service_type != "ExternalName":
        raise UsageError("at least one tcp port specifier must be provided")
    service = _build_service(name, service_type, options.tcp)
    if getattr(options, "clusterip", ""):
        service.spec.clusterIP = options.clusterip
    if getattr(options, "node_port", 0):
        if len(service.spec.ports) != 1:
            raise UsageError("--node-port goes with one --tcp only")
        service.spec.ports[0].nodePort = options.node_port
    if service_type == "ExternalName":
        if not options.external_name:
            raise UsageError("--external-name is required: the DNS name that the service is an alias of")
        service.spec.externalName = options.external_name
    printer = ChangePrinter(session)
    await printer.create(service)
    printer.finish()
    return 0


_FLAGS = (
    DRY_RUN,
    OUTPUT,
    SHOW_MANAGED_FIELDS,
    FIELD_MANAGER,
    VALIDATE,
    Flag(
        "tcp", "A TCP port, followed by the pods' target port if it differs (80:8080, 80:http).", type="list"
    ),
)
# For each subcommand: its name, the Service's type, and the flag that only this subcommand has.
_SERVICE_TYPES = (
    ("clusterip", "ClusterIP", Flag("clusterip", "The cluster IP; None makes a headless service.")),
    ("nodeport", "NodePort", Flag("node-port", "The port on every node.", type="int")),
    ("loadbalancer", "LoadBalancer", None),
    ("externalname", "ExternalName", Flag("external-name", "The DNS name that the service is an alias of.")),
)

SERVICE_COMMANDS = tuple(
    Command(
        name=f"create {noun}",
        summary="Create a service.",
        usage="(clusterip | nodeport | loadbalancer | externalname) NAME [options]",
        commands=tuple(
            Command(
                name=f"create {noun} {word}",
                summary=f"Create a service of type {service_type}.",
                usage="NAME [--tcp=PORT:TARGET] [options]",
                flags=(*_FLAGS, *([extra_flag] if extra_flag is not None else [])),
                examples=f"orchestra create service {word} web "
                + ("--external-name=example.com" if word == "externalname" else "--tcp=80:8080"),
                run=partial(_create_service, service_type),
            )
            for word, service_type, extra_flag in _SERVICE_TYPES
        ),
    )
    for noun in ("service", "svc")
)
