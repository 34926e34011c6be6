"""Which certificate each front shows for which name, as the lines of its crt-list. Pure."""

import binascii
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.edge.haproxy.hosts import NAME
from orchestra_agent.edge.haproxy.texts import digest

# A line has to fit into a command.
_EXCEPTIONS_MAX: Final = 100
_NAMES_MAX: Final = 300


@lru_cache(4096)
def certificate_file(name: str) -> str:
    """The file of a certificate, as the configuration names it."""
    return f"../certificates/{digest(name)}.pem"


def choose(front: routes.Front, hosts: Iterable[routes.Host], usable: Mapping[str, bytes]) -> dict[str, str]:
    """Returns the certificate of each name that needs a line. The name "" has the default, if there is one.

    HAProxy's wildcards stand for one label. So a deeper name gets a line if a host or the certificate has it.
    """
    own: dict[tuple[str, bool], str] = {}
    names = set()
    for host in hosts:
        names.add(host.name)
        if host.certificate in usable:
            own[host.name, host.one_label and host.name.startswith("*.")] = host.certificate
            if host.name.startswith("*.") and not host.one_label:
                names.update(
                    name for name in _names_in(usable[host.certificate]) if name.endswith(host.name[1:])
                )
    default = own.get(("", False)) or (
        front.default_certificate if front.default_certificate in usable else ""
    )
    chosen = {"": default} if default else {}
    for name in names:
        found = next((own[key] for key in _searched(name) if key in own), "") if name else ""
        if found and NAME.fullmatch(name):
            chosen[name] = found
    return chosen


@lru_cache(1024)
def _names_in(pem: bytes) -> list[str]:
    """The DNS names in the first certificate: texts with the tag 0x82 and a length. Extras do no harm."""
    block = re.search(rb"-----BEGIN CERTIFICATE-----([^-]*)", pem)
    try:
        der = binascii.a2b_base64(block[1]) if block else b""
    except binascii.Error:
        return []
    found = re.findall(rb"\x82(?:\x81)?(.)(?=([-*.\w]{1,253}))", der, re.DOTALL)
    return [text[: size[0]].decode().lower() for size, text in found[:_NAMES_MAX]]


def _searched(name: str) -> Iterator[tuple[str, bool]]:
    if not name.startswith("*."):
        yield name, False
    labels = name.split(".")
    for cut in range(1, len(labels)):
        wildcard = ".".join(("*", *labels[cut:]))
        if cut == 1:
            yield wildcard, True
        yield wildcard, False


def list_lines(chosen: Mapping[str, str]) -> list[str]:
    """The lines of a crt-list, without the default certificate."""
    exceptions: dict[str, list[str]] = {name: [] for name in chosen if name.startswith("*.")}
    lines = []
    for name in sorted(chosen.keys() - exceptions.keys() - {""}):
        wildcard = "*." + name.partition(".")[2]
        if chosen[name] != chosen.get(wildcard, chosen.get("")):
            lines.append(f"{certificate_file(chosen[name])} {name}")
            # HAProxy would prefer a wildcard's ECDSA certificate to the name's own RSA certificate.
            exceptions.get(wildcard, []).append(f" !{name}")
    for name, others in exceptions.items():
        lines.append(f"{certificate_file(chosen[name])} {name}{''.join(others[:_EXCEPTIONS_MAX])}")
    return lines
