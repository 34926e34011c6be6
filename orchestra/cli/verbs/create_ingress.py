"""Implements `orchestra create ingress`, which builds an Ingress from rules in kubectl's notation."""

import re
from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, OUTPUT, SHOW_MANAGED_FIELDS, VALIDATE, Flag
from orchestra.cli.resources import from_flags
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.objects.network.http_routes import paths_of
from orchestra.pb import networking

_RULE_SYNTAX: Final = "host/path=svcname:svcport[,tls[=secret]]"
# The groups are the host, the path, SERVICE:PORT, the whole `,tls` suffix, and the name of the TLS Secret.
_RULE_PATTERN: Final = re.compile(r"([\w*.-]*)(/[^=,]*)=([\w-]+:[\w-]+)(,tls(?:=([\w.-]*))?)?")


def _parse_backend(text: str) -> networking.IngressBackend:
    backend = networking.IngressBackend()
    backend.service.name, port = text.split(":")
    if port.isdecimal():
        backend.service.port.number = from_flags.parse_port_number(port)
    else:
        backend.service.port.name = port
    return backend


def build_ingress(name: str, rules: Sequence[str], default_backend: str = "") -> networking.Ingress:
    """Builds an Ingress. Each rule has the form `HOST/PATH=SERVICE:PORT[,tls[=SECRET]]`.

    Raises: UsageError.
    """
    if not rules and not default_backend:
        raise UsageError("not enough information provided: give --rule or --default-backend")
    ingress = networking.Ingress()
    ingress.metadata.name = name
    if default_backend:
        if default_backend.count(":") != 1:
            raise UsageError("default-backend should be in format servicename:serviceport")
        ingress.spec.defaultBackend.CopyFrom(_parse_backend(default_backend))
    # The hosts with TLS. The name of the Secret is "" if the rule gives none.
    secret_by_host: dict[str, str] = {}
    for rule in rules:
        if not (parsed := _RULE_PATTERN.fullmatch(rule)):
            raise UsageError(f"rule {rule[:200]} is invalid and should be in format {_RULE_SYNTAX}")
        host, path, backend, has_tls, secret = parsed.groups("")
        path_type = "Prefix" if path.endswith("*") else "Exact"
        paths_of(ingress, host).add(
            path=path.removesuffix("*"), pathType=path_type, backend=_parse_backend(backend)
        )
        if has_tls:
            secret_by_host.setdefault(host, secret)
    # Hosts that share a Secret share one entry of `spec.tls`.
    for secret in dict.fromkeys(secret_by_host.values()):
        hosts = [host for host, host_secret in secret_by_host.items() if host and host_secret == secret]
        if hosts or secret:
            ingress.spec.tls.add(hosts=hosts, secretName=secret or None)
    return ingress


async def _create_ingress(session: Session) -> int:
    options = session.options
    printer = ChangePrinter(session)
    name = from_flags.one_name(session.arguments, subcommand="ingress")
    ingress = build_ingress(name, options.rule, options.default_backend)
    ingress.metadata.annotations.update(from_flags.parse_annotations(options.annotation))
    if class_name := getattr(options, "class"):
        ingress.spec.ingressClassName = class_name
    await printer.create(ingress)
    printer.finish()
    return 0


INGRESS_COMMANDS = tuple(
    Command(
        name=f"create {noun}",
        summary="Create an ingress.",
        usage="NAME --rule=HOST/PATH=SERVICE:PORT[,tls[=SECRET]] [options]",
        flags=(
            DRY_RUN,
            OUTPUT,
            SHOW_MANAGED_FIELDS,
            FIELD_MANAGER,
            VALIDATE,
            Flag("annotation", "An annotation of the ingress (KEY=VALUE).", type="array"),
            Flag("class", "The ingress class (default: the cluster's default class)."),
            Flag("default-backend", "The SERVICE:PORT for requests that no rule matches."),
            Flag(
                "rule",
                "A rule as HOST/PATH=SERVICE:PORT[,tls[=SECRET]]. A final * makes PATH a prefix.",
                type="array",
            ),
        ),
        examples="""
        orchestra create ingress web --rule='web.example.org/*=web:80'
        orchestra create ingress shop --rule='shop.example.org/api*=api:http,tls=shop-tls'
        """,
        run=_create_ingress,
    )
    for noun in ("ingress", "ing")
)
