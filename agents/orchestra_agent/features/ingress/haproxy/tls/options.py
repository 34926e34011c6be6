"""Turns the TLS settings of routes into the files and options that HAProxy's `bind` and `server` lines take.

A file is named after a digest of its content. So a changed file needs a reload, which also forgets all TLS
sessions that relied on the old one.
"""

import re
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, digest, quote_for_message
from orchestra_agent.features.ingress.haproxy.spec import Resource

# OpenSSL's syntax, without "@", with which a list could lower the security level.
_CIPHERS: Final = re.compile(r"[-+!:.\w]{1,2048}", re.ASCII)
_VERSION_OPTIONS: Final = {
    routes.ONLY_TLS_1_2: " ssl-min-ver TLSv1.2 ssl-max-ver TLSv1.2",
    routes.ONLY_TLS_1_3: " ssl-min-ver TLSv1.3",
}


def file_option(option: str, pem: bytes, resources: set[Resource]) -> str:
    """Returns an option such as " ca-file NAME", and adds the file to `resources`. Returns "" without PEM."""
    if not pem:
        return ""
    name = f"{option}-{digest(pem)}.pem"
    resources.add(Resource("file", name, pem.decode(errors="surrogateescape")))
    return f" {option} {name}"


def ciphers_option(ciphers: str) -> str:
    """Returns the option for a list of ciphers, or "" for an empty one. Raises: UnservableRule."""
    if ciphers and not _CIPHERS.fullmatch(ciphers):
        raise UnservableRule(f"{quote_for_message(ciphers)} is no list of ciphers")
    return f" ciphers {ciphers}" if ciphers else ""


def versions_option(versions: "routes.TlsVersions.ValueType") -> str:
    """Returns the options that restrict the versions of TLS, or ""."""
    return _VERSION_OPTIONS.get(versions, "")


def unused_server(options: str) -> str:
    """Returns the line of a server that never gets a request, and that has these TLS options.

    HAProxy validates the options, and loads their files. A server that is added at run time can use only
    files that are loaded already.
    """
    return f"server tls-check unix@unused{options} disabled"
