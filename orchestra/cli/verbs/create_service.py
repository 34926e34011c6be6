"""`orchestra create service` creates a service for the pods with the label app=NAME."""

from functools import partial

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, MANAGED_FIELDS, OUTPUT, VALIDATE, Flag
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.generated import port_number
from orchestra.cli.session import Session
from orchestra.objects import intstr
from orchestra.pb import core


def service(name: str, type_: str, ports: list[str]) -> core.Service:
    """Builds a Service. Each of `ports` has the form `80`, `80:8080` or `80:http`.

    Raises: UsageError for an invalid port.
    """
    made = core.Service()
    made.metadata.name = name
    made.metadata.labels["app"] = made.spec.selector["app"] = name
    made.spec.type = type_
    for pair in ports:
        port, _, target = pair.partition(":")
        made.spec.ports.add(
            name=pair.replace(":", "-"),
            port=port_number(port),
            protocol="TCP",
            targetPort=intstr.of(port_number(target or port) if (target or port).isdecimal() else target),
        )
    return made


async def _create(type_: str, session: Session) -> int:
    options = session.options
    name = session.one_word("NAME")
    headless = getattr(options, "clusterip", "") == "None"
    if not options.tcp and not headless and type_ != "ExternalName":
        raise UsageError("at least one tcp port specifier must be provided")
    made = service(name, type_, options.tcp)
    if getattr(options, "clusterip", ""):
        made.spec.clusterIP = options.clusterip
    if getattr(options, "node_port", 0):
        if len(made.spec.ports) != 1:
            raise UsageError("--node-port goes with one --tcp only")
        made.spec.ports[0].nodePort = options.node_port
    if type_ == "ExternalName":
        if not options.external_name:
            raise UsageError("--external-name is required: the DNS name that the service is an alias of")
        made.spec.externalName = options.external_name
    changes = Changes(session)
    await changes.create(made)
    changes.finish()
    return 0


_FLAGS = (
    DRY_RUN,
    OUTPUT,
    MANAGED_FIELDS,
    FIELD_MANAGER,
    VALIDATE,
    Flag("tcp", "A port, with the pods' port if it differs (80:8080, 80:http).", shape="list"),
)
_KINDS = (
    ("clusterip", "ClusterIP", Flag("clusterip", "The cluster IP; None makes a headless service.")),
    ("nodeport", "NodePort", Flag("node-port", "The port on every node.", shape="int")),
    ("loadbalancer", "LoadBalancer", None),
    ("externalname", "ExternalName", Flag("external-name", "The DNS name that the service is an alias of.")),
)

SERVICE = tuple(
    Command(
        f"create {noun}",
        "Create a service.",
        "(clusterip | nodeport | loadbalancer | externalname) NAME [options]",
        commands=tuple(
            Command(
                f"create {noun} {word}",
                f"Create a service of type {type_}.",
                "NAME [--tcp=PORT:TARGET] [options]",
                (*_FLAGS, *([own] if own is not None else [])),
                f"orchestra create service {word} web "
                + ("--external-name=example.com" if word == "externalname" else "--tcp=80:8080"),
                partial(_create, type_),
            )
            for word, type_, own in _KINDS
        ),
    )
    for noun in ("service", "svc")
)
