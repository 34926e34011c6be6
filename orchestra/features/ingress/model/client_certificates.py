"""Connects a host's settings for client certificates with the routing rules that rely on these settings.

The proxy asks for a client's certificate in the TLS handshake, before it knows the request's path. So the
settings belong to a host (`HostTls` in `routes_v1.proto`), which several Ingresses or routes may share. Each
rule names the settings that it needs by their id. If its host has other settings, the rule is not served.
"""

import hashlib

from orchestra.features.ingress.model.https import ACME_CHALLENGE_PATH
from orchestra.pb import routes_v1_pb2 as routes


def set_id(settings: routes.ClientCertificates) -> None:
    """Computes the id of complete settings."""
    settings.id = ""
    settings.id = hashlib.sha256(settings.SerializeToString(deterministic=True)).hexdigest()[:32]


def require(rule: routes.Rule, settings: routes.ClientCertificates) -> None:
    """Makes a rule depend on these settings, which have their id."""
    rule.access.client_certificates.id = settings.id


def is_challenge_solver(rule: routes.Rule) -> bool:
    """Whether a rule serves one ACME challenge, which a CA fetches over plain HTTP without a certificate.

    A rule for the whole folder does not count. Each Ingress that redirects "/" to HTTPS has such a rule, and
    it leads to the application itself.
    """
    return rule.path.type != routes.Match.PATTERN and rule.path.value.startswith(f"{ACME_CHALLENGE_PATH}/")
