"""`orchestra create ingress` creates an Ingress from rules in kubectl's notation."""

import re
from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, MANAGED_FIELDS, OUTPUT, VALIDATE, Flag
from orchestra.cli.resources import generated
from orchestra.cli.resources.changes import Changes
from orchestra.cli.session import Session
from orchestra.objects.network.exposing import paths_of
from orchestra.pb import networking

_FORM: Final = "host/path=svcname:svcport[,tls[=secret]]"
_RULE: Final = re.compile(r"([\w*.-]*)(/[^=,]*)=([\w-]+:[\w-]+)(,tls(?:=([\w.-]*))?)?")


def _backend(text: str) -> networking.IngressBackend:
    backend = networking.IngressBackend()
    backend.service.name, port = text.split(":")
    if port.isdecimal():
        backend.service.port.number = generated.port_number(port)
    else:
        backend.service.port.name = port
    return backend


def ingress(name: str, rules: Sequence[str], default_backend: str = "") -> networking.Ingress:
    """Builds an Ingress. Each rule has the form `HOST/PATH=SERVICE:PORT[,tls[=SECRET]]`.

    Raises: UsageError.
    """
    if not rules and not default_backend:
        raise UsageError("not enough information provided: give --rule or --default-backend")
    made = networking.Ingress()
    made.metadata.name = name
    if default_backend:
        if default_backend.count(":") != 1:
            raise UsageError("default-backend should be in format servicename:serviceport")
        made.spec.defaultBackend.CopyFrom(_backend(default_backend))
    secrets: dict[str, str] = {}
    for rule in rules:
        if not (found := _RULE.fullmatch(rule)):
            raise UsageError(f"rule {rule[:200]} is invalid and should be in format {_FORM}")
        host, path, backend, has_tls, secret = found.groups("")
        kind = "Prefix" if path.endswith("*") else "Exact"
        paths_of(made, host).add(path=path.removesuffix("*"), pathType=kind, backend=_backend(backend))
        if has_tls:
            secrets.setdefault(host, secret)
    for secret in dict.fromkeys(secrets.values()):
        hosts = [host for host, own in secrets.items() if host and own == secret]
        if hosts or secret:
            made.spec.tls.add(hosts=hosts, secretName=secret or None)
    return made


async def _create(session: Session) -> int:
    options = session.options
    changes = Changes(session)
    made = ingress(generated.one_name(session.words, "ingress"), options.rule, options.default_backend)
    made.metadata.annotations.update(generated.annotations(options.annotation))
    if named := getattr(options, "class"):
        made.spec.ingressClassName = named
    await changes.create(made)
    changes.finish()
    return 0


INGRESSES = tuple(
    Command(
        f"create {noun}",
        "Create an ingress.",
        "NAME --rule=HOST/PATH=SERVICE:PORT[,tls[=SECRET]] [options]",
        (
            DRY_RUN,
            OUTPUT,
            MANAGED_FIELDS,
            FIELD_MANAGER,
            VALIDATE,
            Flag("annotation", "An annotation of the ingress (KEY=VALUE).", shape="array"),
            Flag("class", "The ingress class (default: the cluster's default class)."),
            Flag("default-backend", "The SERVICE:PORT for requests that no rule matches."),
            Flag(
                "rule", "HOST/PATH=SERVICE:PORT[,tls[=SECRET]]. A final * makes PATH a prefix.", shape="array"
            ),
        ),
        """
        orchestra create ingress web --rule='web.example.org/*=web:80'
        orchestra create ingress shop --rule='shop.example.org/api*=api:http,tls=shop-tls'
        """,
        _create,
    )
    for noun in ("ingress", "ing")
)
