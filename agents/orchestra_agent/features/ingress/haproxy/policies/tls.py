"""Compiles how the proxy opens TLS connections to a rule's backend: what it verifies and presents."""

import re
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, escape_word, quote_for_message
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import Resource
from orchestra_agent.features.ingress.haproxy.tls.options import (
    ciphers_option,
    file_option,
    unused_server,
    versions_option,
)

# The name of a symbolic link to the node's trusted CA certificates.
SYSTEM_CA_FILE: Final = "system-ca-bundle.pem"
_SERVER_NAME: Final = re.compile(r"[-\w.]{1,253}", re.ASCII)
# The Host header without its port.
_REQUEST_HOST: Final = "req.fhdr(host),field(1,:)"
# A variable that is never set. Without `sni`, HAProxy 3.3 and newer send the Host header, and verify that.
# `no-sni-auto` would not do: a system's update can replace the program under a running proxy's configuration.
_NO_NAME: Final = "var(txn.no_server_name)"


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    if builder.backend is None:
        return
    builder.tls_arguments = tls_arguments(builder.backend, builder.resources)
    if builder.tls_arguments:
        builder.add(Phase.FORWARDING, unused_server(builder.tls_arguments))
    if " verify required" in builder.tls_arguments and not builder.rule.grpc:
        # HAProxy does not tell a failed handshake from a refused connection.
        page = escape_word("503: the backend has no ready endpoint whose TLS certificate is trusted\n")
        builder.add(Phase.CONNECTION, f"http-error status 503 content-type text/plain string {page}")


def tls_arguments(backend: routes.Backend, resources: set[Resource], *, is_http: bool = True) -> str:
    """Returns the TLS arguments of a backend's servers, or "" if it has no TLS settings.

    It adds the files that they name to `resources`. Raises: UnservableRule.
    """
    tls = backend.tls
    is_verified = bool(tls.authorities or tls.system_authorities)
    if not tls.ByteSize():
        return ""
    if backend.protocol != routes.Backend.HTTPS:
        if is_verified:
            raise UnservableRule("a backend without TLS has no certificate to verify")
        return ""
    name = _server_name(backend, is_verified)
    arguments = " ssl alpn h2,http/1.1" if is_http and not tls.no_http2 else " ssl"
    if is_verified:
        # HAProxy verifies the name that it sends, and `verifyhost` only if it sends none.
        arguments += f" verify required verifyhost {name or 'invalid'}"
        arguments += file_option("ca-file", tls.authorities, resources) or f" ca-file {SYSTEM_CA_FILE}"
        arguments += file_option("crl-file", tls.revocation_lists, resources)
    else:
        arguments += " verify none"
    if name and not tls.omits_server_name:
        arguments += f" sni str({name})"
    elif not name and is_http and (is_verified or not tls.omits_server_name):
        arguments += f" sni {_REQUEST_HOST}"
    elif is_http:
        arguments += f" sni {_NO_NAME}"
    arguments += file_option("crt", tls.client_certificate, resources)
    return arguments + ciphers_option(tls.ciphers) + (versions_option(tls.versions) or " ssl-min-ver TLSv1.2")


def _server_name(backend: routes.Backend, is_verified: bool) -> str:
    """Returns the name to send and to verify, or "" for the request's host. Raises: UnservableRule."""
    tls = backend.tls
    if tls.uses_request_host:
        return ""
    name = tls.server_name
    if tls.subject_alt_names and name not in tls.subject_alt_names:
        name = next((each for each in tls.subject_alt_names if _SERVER_NAME.fullmatch(each)), "")
        if not name:
            raise UnservableRule("HAProxy can verify only an exact DNS name in a backend's certificate")
    if not name and is_verified:
        name = f"{backend.service}.{backend.namespace}.svc"
    if name and not _SERVER_NAME.fullmatch(name):
        raise UnservableRule(f"{quote_for_message(name)} is no server name")
    return name
