"""Checks a server's certificates against a caBundle, by the rules of Go's crypto/x509.

Operators make their own certificates and test them against Kubernetes only. OpenSSL refuses many that Go
takes: a leaf with its authority's name, a leaf that is an authority too, or any extended key usage.
"""

import ipaddress
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from orchestra.base.errors import OrchestraError

_BLOCK: Final = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")
_SHOWN_MAX: Final = 16
_SIGNATURES_MAX: Final = 100
_NAMES_TOLD: Final = 10
_SERVING: Final = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE)
_UNREADABLE: Final = (
    ValueError,
    TypeError,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


class Untrusted(OrchestraError):
    """A server's certificate is refused. The message is Go's."""


def read_bundle(bundle: bytes) -> list[x509.Certificate]:
    """Returns the certificates of a caBundle. As Go does, it passes over blocks that cannot be read."""
    found = []
    for block in _BLOCK.findall(bundle):
        with suppress(*_UNREADABLE):
            found.append(x509.load_pem_x509_certificate(block))
    return found


def verify_server(
    shown: Sequence[bytes], trusted: Sequence[x509.Certificate], host: str, now: datetime
) -> None:
    """Checks that `trusted` vouches for the first of the `shown` certificates, as `host`.

    A trusted certificate may be a root, an intermediate or the server's own. Raises: Untrusted.
    """
    try:
        leaf, *others = map(x509.load_pem_x509_certificate, shown[:_SHOWN_MAX])
        _check_alone(leaf, now)
        _check_host(leaf, host)
        if leaf not in trusted:
            _Search(trusted, others, now).complete([leaf])
    except _UNREADABLE as error:
        raise Untrusted(f"x509: malformed certificate: {str(error)[:200]}") from None


class _Search:
    """Looks for a chain to a trusted certificate. Bound: _SIGNATURES_MAX."""

    def __init__(
        self, trusted: Sequence[x509.Certificate], others: Sequence[x509.Certificate], now: datetime
    ) -> None:
        self._candidates = [*((each, True) for each in trusted), *((each, False) for each in others)]
        self._now = now
        self._signatures = 0

    def complete(self, chain: list[x509.Certificate]) -> None:
        """Returns if the chain can be completed. Raises: Untrusted."""
        failure = Untrusted("x509: certificate signed by unknown authority")
        for issuer, is_trusted in self._candidates:
            if issuer not in chain and self._has_signed(issuer, chain[-1]):
                try:
                    _check_alone(issuer, self._now)
                    _check_issuer(issuer, chain, is_trusted=is_trusted)
                    if not is_trusted:
                        self.complete([*chain, issuer])
                except Untrusted as error:
                    failure = error
                else:
                    return
        raise failure

    def _has_signed(self, issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
        if self._signatures >= _SIGNATURES_MAX:
            raise Untrusted("x509: signature check attempts limit reached while verifying certificate chain")
        try:
            if isinstance(digest := certificate.signature_hash_algorithm, hashes.SHA1 | hashes.MD5):
                raise Untrusted(f"x509: cannot verify signature: insecure algorithm {digest.name.upper()}")
            certificate.verify_directly_issued_by(issuer)
        except (ValueError, TypeError, UnsupportedAlgorithm):
            # The names or the algorithms differ, so that no signature was checked.
            return False
        except InvalidSignature:
            self._signatures += 1
            return False
        self._signatures += 1
        return True


def _extension(certificate: x509.Certificate, type_: type[x509.ExtensionType]) -> Any:
    return next((each.value for each in certificate.extensions if isinstance(each.value, type_)), None)


def _check_alone(certificate: x509.Certificate, now: datetime) -> None:
    """The rules for every certificate of a chain."""
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if not begin <= now <= end:
        word, limit = ("before", begin) if now < begin else ("after", end)
        times = f"current time {now:%Y-%m-%dT%H:%M:%SZ} is {word} {limit:%Y-%m-%dT%H:%M:%SZ}"
        raise Untrusted(f"x509: certificate has expired or is not yet valid: {times}")
    if any(
        each.critical and isinstance(each.value, x509.UnrecognizedExtension)
        for each in certificate.extensions
    ):
        raise Untrusted("x509: unhandled critical extension")
    usages = _extension(certificate, x509.ExtendedKeyUsage)
    if usages is not None and not any(each in _SERVING for each in usages):
        raise Untrusted("x509: certificate specifies an incompatible key usage")


def _check_issuer(issuer: x509.Certificate, below: Sequence[x509.Certificate], *, is_trusted: bool) -> None:
    basic, usage = _extension(issuer, x509.BasicConstraints), _extension(issuer, x509.KeyUsage)
    # Version 1 has no extensions.
    is_authority = basic.ca if basic is not None else is_trusted and issuer.version is x509.Version.v1
    if not is_authority or (usage is not None and not usage.key_cert_sign):
        raise Untrusted("x509: certificate signed by unknown authority: its issuer may not sign certificates")
    if basic is not None and basic.path_length is not None and len(below) - 1 > basic.path_length:
        raise Untrusted("x509: too many intermediates for path length constraint")
    if (constraints := _extension(issuer, x509.NameConstraints)) is None:
        return
    for name in (name for each in below for name in _extension(each, x509.SubjectAlternativeName) or ()):
        permitted, excluded = (
            [_is_within(name.value, each.value) for each in subtrees or () if type(each) is type(name)]
            for subtrees in (constraints.permitted_subtrees, constraints.excluded_subtrees)
        )
        if any(excluded) or (permitted and not any(permitted)):
            raise Untrusted(
                "x509: a root or intermediate certificate is not authorized to sign for this name: "
                f'"{name.value}"'
            )


def _is_within(name: Any, subtree: Any) -> bool:
    if isinstance(subtree, ipaddress.IPv4Network | ipaddress.IPv6Network):
        return name in subtree
    name, subtree = str(name).lower(), str(subtree).lower()
    return not subtree or name == subtree or name.endswith("." + subtree.removeprefix("."))


def _check_host(leaf: x509.Certificate, host: str) -> None:
    """As in Go, only the alternative names count, and a wildcard stands for the whole first label."""
    names = _extension(leaf, x509.SubjectAlternativeName) or ()
    try:
        wanted = [str(ipaddress.ip_address(host))]
    except ValueError:
        plain = host.lower().removesuffix(".")
        wanted = [plain, "*." + plain.partition(".")[2]]
        valid = [each.value.lower() for each in names if isinstance(each, x509.DNSName)]
        none = f"certificate is not valid for any names, but wanted to match {host}"
        common = leaf.subject.get_attributes_for_oid(NameOID.COMMON_NAME) if not names else ()
        if any(each.value in wanted for each in common):
            none = "certificate relies on legacy Common Name field, use SANs instead"
    else:
        valid = [str(each.value) for each in names if isinstance(each, x509.IPAddress)]
        none = f"cannot validate certificate for {host} because it doesn't contain any IP SANs"
    if not any(each in valid for each in wanted):
        told = ", ".join(each[:253] for each in valid[:_NAMES_TOLD])
        raise Untrusted(f"x509: certificate is valid for {told}, not {host}" if valid else f"x509: {none}")
