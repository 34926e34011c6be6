"""Compiles the check of a client's TLS certificate, and the headers that tell the backend about it.

`../tls/connections.py` gives each distinct set of authorities a `bind` line of its own, whose name begins
with `verifier_name`. A request counts as verified only if its connection was accepted by such a line. So the
server name that the client has sent does not matter, and a certificate of another host's authority never
counts.

After a reload, an old worker passes its requests on to the newest worker, which cannot see the TLS
connection. So the facts about a connection are first written into internal headers, and all checks read
these. The newest worker keeps such headers only on the socket RELAYED, to which only workers that overwrite
them connect.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.features.ingress.model.client_certificates import is_challenge_solver
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    anchored_pattern,
    digest,
    escape_word,
    header_value,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import error_response_rule

# The name of the `bind` line on which a frontend gets requests with these headers from old workers.
RELAYED: Final = "handover-tls"
# The names of all `bind` lines that ask for certificates begin with this.
VERIFIER_PREFIX: Final = "v"

_Mode = routes.ClientCertificates
_PREFIX: Final = "x-orchestra-tls-"
REMOVE_FACTS: Final = f"http-request del-header {_PREFIX} -m beg"
_ON_VERIFIER: Final = f"{{ so_name -m beg {VERIFIER_PREFIX} }}"
# These directives describe the connection in the internal headers.
STORE_FACTS: Final = (
    f"{REMOVE_FACTS} unless {{ so_name -m str {RELAYED} }}",
    f"http-request set-header {_PREFIX}bind %[so_name] if {_ON_VERIFIER}",
    *(
        f"http-request set-header {_PREFIX}{name} %[{sample}] if {_ON_VERIFIER} {{ ssl_c_used }}"
        for name, sample in (
            # OpenSSL's error code, which is 0 for a valid certificate.
            ("result", "ssl_c_verify"),
            ("subject", "ssl_c_s_dn(,0,rfc2253)"),
            ("issuer", "ssl_c_i_dn(,0,rfc2253)"),
            ("fingerprint", "ssl_c_der,sha2,hex"),
        )
    ),
)
STORE_CERTIFICATE: Final = (
    f"http-request set-header {_PREFIX}der %[ssl_c_der,base64] if {_ON_VERIFIER} {{ ssl_c_used }}"
)
_HAS_CERTIFICATE: Final = f"{{ req.fhdr({_PREFIX}result) -m found }}"
_FINGERPRINT: Final = re.compile(r"[0-9A-F]{64}")
# A line of HAProxy's configuration has at most 64 words.
_FINGERPRINTS_PER_LINE: Final = 40
# OpenSSL's error code for a self-signed certificate that is not among the trusted ones.
_SELF_SIGNED: Final = 18
# The errors that only mean that the authority is unknown, with the texts that nginx reports for them.
_UNKNOWN_AUTHORITY: Final = {
    _SELF_SIGNED: "self-signed certificate",
    19: "self-signed certificate in certificate chain",
    20: "unable to get local issuer certificate",
    21: "unable to verify the first certificate",
    27: "certificate not trusted",
}


def verifier_name(settings: routes.ClientCertificates) -> str:
    """Returns the beginning of the name of each `bind` line that verifies certificates for these settings."""
    is_strict = settings.mode == _Mode.REQUIRED_IN_HANDSHAKE
    return VERIFIER_PREFIX + digest(settings.authorities, settings.revocation_lists, is_strict)


def with_host_settings(rule: routes.Rule, host: routes.Host, front: routes.Front) -> routes.Rule:
    """Returns a rule that has its host's settings for client certificates, if any. Raises: UnservableRule."""
    settings = host.tls.client_certificates
    needed_id = rule.access.client_certificates.id
    if not (needed_id or settings.id):
        return rule
    result = routes.Rule()
    result.CopyFrom(rule)
    redirect = rule.redirect
    if not front.tls and redirect.scheme == "https" and not (redirect.host or redirect.HasField("path")):
        # The redirect to HTTPS tells a client where to present its certificate.
        result.access.ClearField("client_certificates")
        if not result.access.ByteSize():
            result.ClearField("access")
        return result
    if needed_id and needed_id != settings.id:
        raise UnservableRule("an older Ingress or Gateway decides on the client certificates for this host")
    if not front.tls and not needed_id and is_challenge_solver(rule):
        # Otherwise a solver such as cert-manager's could not get the host's own certificate.
        return rule
    result.access.client_certificates.CopyFrom(settings)
    return result


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    if not builder.rule.access.HasField("client_certificates"):
        return
    settings = builder.rule.access.client_certificates
    # Many applications read ssl-client-verify and ssl_client_verify as the same header.
    lines = ["http-request del-header ^ssl[-_]client[-_] -m reg", *STORE_FACTS]
    if settings.passes_certificate:
        lines.append(STORE_CERTIFICATE)
    if settings.mode == _Mode.OFF or not builder.front.tls:
        # The connection may have been opened for another host, whose authority means nothing here.
        lines.append(REMOVE_FACTS)
    elif not settings.authorities:
        unusable = error_response_rule(503, "the CA for this host's client certificates is not usable")
        # HAProxy warns of directives that follow a response without a condition.
        lines.append(f"{unusable} if TRUE")
    else:
        misdirected = error_response_rule(421, "this host needs a TLS connection for its own server name")
        lines.append(f"{misdirected} unless {{ req.fhdr({_PREFIX}bind) -m beg {verifier_name(settings)} }}")
        lines += _accept_pinned(settings.pinned_fingerprints)
    lines += _checks(settings, builder.front)
    builder.add(Phase.CONNECTION, *lines, *_headers(settings), REMOVE_FACTS)


def _result_is(*codes: int) -> str:
    return f"{{ req.fhdr({_PREFIX}result) -m str {' '.join(map(str, codes))} }}"


def _accept_pinned(fingerprints: Sequence[str]) -> Iterator[str]:
    """Yields the directives that make these self-signed certificates count as valid.

    OpenSSL reports the last error that it finds. So a certificate that has also expired has another result.
    """
    valid = [each for each in fingerprints if _FINGERPRINT.fullmatch(each)]
    for start in range(0, len(valid), _FINGERPRINTS_PER_LINE):
        words = " ".join(valid[start : start + _FINGERPRINTS_PER_LINE])
        is_pinned = f"{{ req.fhdr({_PREFIX}fingerprint) -m str {words} }}"
        yield f"http-request set-header {_PREFIX}result 0 if {_result_is(_SELF_SIGNED)} {is_pinned}"


def _checks(settings: routes.ClientCertificates, front: routes.Front) -> Iterator[str]:
    """Yields the directives that refuse a request. An unknown mode counts as REQUIRED."""
    # A client without a valid certificate has to be able to read an error page on the same host.
    unless_error_page = ""
    if settings.error_page.startswith("/"):
        yield (
            "http-request set-var(txn.is_error_page) bool(1)"
            f" if {{ method GET HEAD }} {{ pathq -m str {escape_word(settings.error_page)} }}"
        )
        unless_error_page = " !{ var(txn.is_error_page) -m found }"

    def refusal(why: str) -> str:
        if settings.error_page:
            return f"http-request redirect code 302 location {header_value(settings.error_page)}"
        return error_response_rule(400, why)

    mode = settings.mode
    if mode not in (_Mode.OPTIONAL, _Mode.OPTIONAL_NO_AUTHORITY, _Mode.UNCHECKED, _Mode.OFF):
        why = "this host needs a client certificate" + ("" if front.tls else ", and so HTTPS")
        yield f"{refusal(why)} if !{_HAS_CERTIFICATE}{unless_error_page}"
    if mode != _Mode.UNCHECKED:
        accepted = [0, *_UNKNOWN_AUTHORITY] if mode == _Mode.OPTIONAL_NO_AUTHORITY else [0]
        invalid = refusal("the client certificate is not valid")
        yield f"{invalid} if {_HAS_CERTIFICATE} !{_result_is(*accepted)}{unless_error_page}"
    if settings.subject_pattern:
        pattern = escape_word(anchored_pattern(f".*(?:{settings.subject_pattern}).*"))
        forbidden = error_response_rule(403, "the client certificate is not allowed here")
        yield f"{forbidden} if !{{ req.fhdr({_PREFIX}subject) -m reg -- {pattern} }}{unless_error_page}"


def _headers(settings: routes.ClientCertificates) -> Iterator[str]:
    """Yields the directives that set the headers of ingress-nginx."""
    verdict = "http-request set-header ssl-client-verify"
    yield f"{verdict} NONE"
    yield f"{verdict} FAILED:error\\x20%[req.fhdr({_PREFIX}result)] if {_HAS_CERTIFICATE}"
    yield f"{verdict} SUCCESS if {_result_is(0)}"
    if settings.mode in (_Mode.OPTIONAL_NO_AUTHORITY, _Mode.UNCHECKED):
        for code, text in _UNKNOWN_AUTHORITY.items():
            yield f"{verdict} {escape_word(f'FAILED:{text}')} if {_result_is(code)}"
    for name in ("subject", "issuer"):
        value = f"%[req.fhdr({_PREFIX}{name})]"
        yield f"http-request set-header ssl-client-{name}-dn {value} if {_HAS_CERTIFICATE}"
    if settings.passes_certificate:
        # This is PEM in URL encoding. "_" stands for the end of a line until the text is encoded.
        lines = escape_word(rf'req.fhdr({_PREFIX}der),regsub("(.{{1,64}})",\1_,g),url_enc,regsub(_,%0A,g)')
        pem = "-----BEGIN%%20CERTIFICATE-----%%0A%[var(txn.pem)]-----END%%20CERTIFICATE-----%%0A"
        yield f"http-request set-var(txn.pem) {lines}"
        yield f"http-request set-header ssl-client-cert {pem} if {_HAS_CERTIFICATE}"
