"""The ingress-nginx annotations auth-tls-*, for client certificates."""

from typing import Final

from orchestra.features.ingress.model import client_certificates
from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.nginx.access import is_set
from orchestra.features.ingress.model.annotations.nginx.authorities import (
    fits_copies,
    parse_depth,
    read_authorities,
)
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import choice_parser, pattern_parser
from orchestra.features.ingress.model.pem_bundles import fingerprints_in
from orchestra.objects.kinds import SECRET
from orchestra.pb import routes_v1_pb2 as routes

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "auth-tls-secret": supported(
        "The Secret has `ca.crt`, and may have `ca.crl`. It protects [all Ingresses of the host]"
        "(../how-to/ingress-tls.md#require-client-certificates), over plain HTTP too."
    ),
    "auth-tls-verify-client": supported(
        "Without `auth-tls-secret`, any value but `off` refuses the Ingress."
    ),
    "auth-tls-verify-depth": supported(
        "Without it, a chain may have any number of intermediate certificates."
    ),
    "auth-tls-error-page": supported(
        "A URL or a path, to which the client is redirected. Anybody can GET that one path."
    ),
    "auth-tls-pass-certificate-to-upstream": supported(),
    "auth-tls-match-cn": supported(),
}

_MODES: Final = {
    "on": routes.ClientCertificates.REQUIRED,
    "off": routes.ClientCertificates.OFF,
    "optional": routes.ClientCertificates.OPTIONAL,
    "optional_no_ca": routes.ClientCertificates.OPTIONAL_NO_AUTHORITY,
}
_parse_page = pattern_parser(
    r"https?://[!-~]+|/|(/[-A-Za-z0-9_][-A-Za-z0-9_.]*)+/?", "an http or https URL, or a path without a query"
)
_parse_subject = pattern_parser(r"CN=[^\x00-\x1f\x7f]+", 'a regular expression that begins with "CN="')


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    if not is_set(reader, "auth-tls-secret"):
        for name in ("auth-tls-verify-client", "auth-tls-match-cn"):
            if is_set(reader, name):
                reader.refusals.append(f"The annotation {reader.keys[name]} needs auth-tls-secret")
        return
    clients = settings.host_tls.client_certificates
    clients.mode = _MODES[
        reader.parse("auth-tls-verify-client", choice_parser(*_MODES), "on", is_essential=True)
    ]
    clients.subject_pattern = reader.parse("auth-tls-match-cn", _parse_subject, "", is_essential=True)
    clients.error_page = reader.parse("auth-tls-error-page", _parse_page, "")
    clients.passes_certificate = reader.boolean("auth-tls-pass-certificate-to-upstream")
    depth = reader.parse("auth-tls-verify-depth", parse_depth, None, is_essential=True)
    secret = None if clients.mode == clients.OFF else reader.referenced("auth-tls-secret", SECRET)
    if secret is not None:
        authorities, revocation_lists = read_authorities(reader, "auth-tls-secret", secret, depth)
        hosts = len(reader.ingress.spec.rules) * (1 + len(settings.aliases))
        if fits_copies(reader, "auth-tls-secret", len(authorities) + len(revocation_lists), hosts):
            clients.authorities = authorities
            clients.revocation_lists = revocation_lists
        if clients.authorities and depth is not None:
            changed_roots = fingerprints_in(secret.data["ca.crt"]) - fingerprints_in(authorities)
            clients.pinned_fingerprints.extend(sorted(changed_roots))
    # Even without usable authorities, the settings apply. They then close the host's other Ingresses too.
    client_certificates.set_id(clients)
    client_certificates.require(settings.rule, clients)
