"""Applies the TLSOption of an Ingress, above all its client certificates."""

from typing import Final

from orchestra.features.ingress.model import client_certificates
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.nginx.backend_tls import parse_versions
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.traefik import tls_files
from orchestra.features.ingress.model.annotations.traefik.fields import Annotations, Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.names import CLASS, DEFAULT_TLS_OPTION, TLS_OPTION
from orchestra.features.ingress.model.annotations.traefik.references import (
    ADMIN_NAMESPACE,
    Referenced,
    Unresolved,
    referenced,
    resolve,
)
from orchestra.pb import routes_v1_pb2 as routes

ANNOTATION: Final = "router.tls.options"
_NO_CERTIFICATE: Final = "NoClientCert"
_VERIFIED: Final = "RequireAndVerifyClientCert"
_MODES: Final = {
    _VERIFIED: routes.ClientCertificates.REQUIRED_IN_HANDSHAKE,
    "VerifyClientCertIfGiven": routes.ClientCertificates.OPTIONAL,
    "RequestClientCert": routes.ClientCertificates.UNCHECKED,
}
_VERSIONS: Final = ("", "VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13")


def read(reader: AnnotationReader, annotations: Annotations, settings: IngressSettings) -> None:
    """Applies the TLSOption that the Ingress names, or else the default one."""
    reference = annotations.text(ANNOTATION)
    option = None
    try:
        if reference.removesuffix("@kubernetescrd") not in ("", DEFAULT_TLS_OPTION):
            option = resolve(reader, TLS_OPTION, reference)
        elif reference or reader.ingress_class == CLASS:
            option = _default_option(reader)
    except Unresolved as why:
        annotations.refuse(ANNOTATION, str(why))
        return
    if option is None:
        return
    try:
        _apply(option, settings)
    except Unusable as why:
        option.refuse(why)


def versions_of(fields: Fields) -> "routes.TlsVersions.ValueType":
    """Returns the TLS versions that minVersion and maxVersion allow. Raises: Unusable."""
    for name in ("minVersion", "maxVersion"):
        if fields.text(name) not in _VERSIONS:
            raise fields.invalid(name, "VersionTLS12 or VersionTLS13")
    if fields.text("minVersion") == "VersionTLS13":
        return routes.ONLY_TLS_1_3
    return (
        routes.TLS_1_2_AND_1_3 if fields.text("maxVersion") in ("", "VersionTLS13") else routes.ONLY_TLS_1_2
    )


def _default_option(reader: AnnotationReader) -> Referenced | None:
    """Returns the TLSOption named "default" that applies to the Ingress, if there is one.

    In Traefik, it may be in any namespace. That would let any tenant close all Ingresses.
    """
    if reader.objects is None:
        return None
    options = {
        each.metadata.namespace: each
        for each in reader.objects.get_traefik(TLS_OPTION, DEFAULT_TLS_OPTION) or ()
    }
    if ADMIN_NAMESPACE in options:
        return Referenced(options[ADMIN_NAMESPACE], reader, is_shared=True)
    if reader.namespace in options:
        return referenced(reader, options[reader.namespace])
    for each in options.values():
        if b'"clientAuth"' in each.content:
            why = f"The default applies to other namespaces only from {ADMIN_NAMESPACE}. Move it there"
            referenced(reader, each).ignore("clientAuth", why)
            break
    return None


def _apply(option: Referenced, settings: IngressSettings) -> None:
    fields = option.spec()
    # The proxy offers only ciphers with forward secrecy and authenticated encryption.
    fields.accept("cipherSuites", "preferServerCipherSuites", "curvePreferences")
    fields.accept("sniStrict", "alpnProtocols", "disableSessionTickets")
    offered = option.reader.global_settings.parse("ssl-protocols", parse_versions, routes.TLS_1_2_AND_1_3)
    if versions_of(fields) == routes.ONLY_TLS_1_3 and offered != routes.ONLY_TLS_1_3:
        why = (
            f"All hosts have the same versions. Set ssl-protocols in the ConfigMap {'/'.join(CONFIG_MAP_KEY)}"
        )
        option.ignore("minVersion", why)
    client_auth = fields.nested("clientAuth")
    names = client_auth.texts("secretNames")
    mode = client_auth.text("clientAuthType") or (_VERIFIED if names else _NO_CERTIFICATE)
    fields.check_all_known()
    if mode == _NO_CERTIFICATE:
        return
    if mode not in _MODES:
        raise client_auth.invalid("clientAuthType", f"one of {_NO_CERTIFICATE}, {', '.join(_MODES)}")
    if settings.host_tls.HasField("client_certificates"):
        raise Unusable("the annotation auth-tls-secret asks for client certificates too. Remove one of them")
    clients = settings.host_tls.client_certificates
    clients.mode = _MODES[mode]
    try:
        if not names:
            raise client_auth.invalid("secretNames", "set")
        clients.authorities = b"".join(tls_files.authorities_in_secret(option, name) for name in names)
    finally:
        # Even without usable authorities, the settings apply. They then close the host's other Ingresses too.
        client_certificates.set_id(clients)
        client_certificates.require(settings.rule, clients)
