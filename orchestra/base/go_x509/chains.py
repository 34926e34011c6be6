"""Verifies a TLS server's certificate as Go's `Certificate.Verify` does, with Go's error messages."""

from collections.abc import Sequence
from datetime import datetime
from typing import Final

from orchestra.base.go_x509 import names
from orchestra.base.go_x509.certificate import Certificate
from orchestra.base.go_x509.constraints import Untrusted, check_name, has_valid_policies
from orchestra.base.go_x509.extensions import DNS
from orchestra.base.go_x509.signatures import signature_problem

# The limit for one search for chains.
_SIGNATURE_CHECKS_MAX: Final = 100
# The most comparisons of a name with a name constraint in one search for chains. Go allows this many for each
# CA certificate; one total for the search bounds its running time.
_COMPARISONS_MAX: Final = 250_000
_NAMES_IN_ERROR_MAX: Final = 10
_UNKNOWN_AUTHORITY: Final = "x509: certificate signed by unknown authority"
# The bit of keyCertSign in `Extensions.key_usage`.
_CERT_SIGN: Final = 1 << 3
# serverAuth and anyExtendedKeyUsage.
_SERVER_USAGES: Final = frozenset(("1.3.6.1.5.5.7.3.1", "2.5.29.37.0"))

# The leaf comes first, and the trusted certificate last.
Chain = tuple[Certificate, ...]


def verify(
    leaf: Certificate,
    intermediates: Sequence[Certificate],
    trusted: Sequence[Certificate],
    host: str,
    now: datetime,
) -> None:
    """Checks that `leaf` is a server certificate for `host` with a trusted chain. Raises: Untrusted."""
    _check_certificate(leaf, now)
    _check_host(leaf, host)
    if any(each.encoded == leaf.encoded for each in trusted):
        chains: list[Chain] = [(leaf,)]
    else:
        chains = _ChainSearch(trusted, intermediates, now).chains_of(leaf)
    # The policies are X.509 certificate policies. Source: RFC 5280.
    chains = list(filter(has_valid_policies, chains))
    if not chains:
        raise Untrusted("x509: no valid chains built: all candidate chains have invalid policies")
    if not any(all(map(_allows_server_auth, chain)) for chain in chains):
        raise Untrusted("x509: certificate specifies an incompatible key usage")


class _ChainSearch:
    """Finds the chains from a leaf to the trusted certificates, depth first and with limited work."""

    def __init__(
        self, trusted: Sequence[Certificate], intermediates: Sequence[Certificate], now: datetime
    ) -> None:
        self._trusted = trusted
        self._intermediates = intermediates
        self._now = now
        self._comparisons = 0

    def chains_of(self, leaf: Certificate) -> list[Chain]:
        """Returns every valid chain. Raises: Untrusted if there is none, for the search's last dead end."""
        found: list[Chain] = []
        newest: Chain = (leaf,)
        stack = self._links(newest)
        dead_end = _UNKNOWN_AUTHORITY
        for _ in range(_SIGNATURE_CHECKS_MAX):
            if not stack:
                break
            below, issuer, is_trusted = stack.pop()
            if problem := _signing_problem(issuer, below[-1]):
                if below is newest and dead_end == _UNKNOWN_AUTHORITY:
                    dead_end += (
                        f' (possibly because of "{problem}" while trying to verify '
                        f'candidate authority certificate "{issuer.common_name:.100}")'
                    )
                continue
            try:
                self._check_issuer(issuer, below, is_trusted=is_trusted)
            except Untrusted as error:
                dead_end = str(error)
                continue
            if is_trusted:
                found.append((*below, issuer))
            else:
                newest = (*below, issuer)
                stack += self._links(newest)
                dead_end = _UNKNOWN_AUTHORITY
        if found:
            return found
        if stack:
            raise Untrusted("x509: signature check attempts limit reached while verifying certificate chain")
        raise Untrusted(dead_end)

    def _links(self, below: Chain) -> list[tuple[Chain, Certificate, bool]]:
        """Returns (below, issuer, is_trusted) for each way to extend a chain. The best one comes last."""
        return [
            (below, issuer, is_trusted)
            for pool, is_trusted in ((self._intermediates, False), (self._trusted, True))
            for issuer in reversed(_possible_issuers(below[-1], pool))
            if not any(_is_same_entity(issuer, each) for each in below)
        ]

    def _check_issuer(self, issuer: Certificate, below: Chain, *, is_trusted: bool) -> None:
        """Checks that `issuer` may extend the partial chain `below`. Raises: Untrusted."""
        _check_certificate(issuer, self._now)
        if issuer.extensions.name_constraints is not None:
            permitted, excluded = issuer.extensions.name_constraints
            # A name is a str, unless it is an IP address.
            for tag, name in (entry for each in below for entry in each.extensions.names):
                for subtrees in (permitted, excluded):
                    constraints = subtrees.texts.get(tag, ()) if isinstance(name, str) else subtrees.networks
                    self._comparisons += len(constraints) or 1
                if self._comparisons > _COMPARISONS_MAX:
                    raise Untrusted("x509: too many names and name constraints")
                check_name(tag, name, permitted, excluded)
        # Only intermediates must be marked as CAs here. A trusted root may be in the X.509 v1 or v2 format,
        # which lacks the basicConstraints extension.
        if not is_trusted and not issuer.extensions.is_ca:
            raise Untrusted("x509: certificate is not authorized to sign other certificates")
        intermediate_count = len(below) - 1
        if 0 <= issuer.extensions.path_length < intermediate_count:
            raise Untrusted("x509: too many intermediates for path length constraint")


def _possible_issuers(child: Certificate, pool: Sequence[Certificate]) -> list[Certificate]:
    """Returns the distinct certificates whose subject is the child's issuer, matching key IDs first."""
    wanted = child.extensions.authority_key_id

    def rank(each: Certificate) -> tuple[bool, bool]:
        """As in Go: an equal key ID first, then a missing one on either side, and a different one last."""
        key_id = each.extensions.subject_key_id
        return key_id != wanted, bool(key_id and wanted)

    named = {it.encoded: it for it in pool if it.subject == child.issuer and it.public_key is not None}
    return sorted(named.values(), key=rank)


def _is_same_entity(one: Certificate, other: Certificate) -> bool:
    """Whether two certificates would make a loop in a chain, as cross-signed ones can."""
    return (
        one.subject == other.subject
        and one.encoded_key == other.encoded_key
        and one.extensions.encoded_names == other.extensions.encoded_names
    )


def _signing_problem(issuer: Certificate, child: Certificate) -> str:
    """Returns why `issuer` has not validly signed `child`, or ""."""
    usage = issuer.extensions.key_usage
    if (issuer.version == 3 and not issuer.extensions.is_ca) or (usage and not usage & _CERT_SIGN):
        return "x509: invalid signature: parent certificate cannot sign this kind of certificate"
    assert issuer.public_key is not None
    return signature_problem(issuer.public_key, child.algorithm, child.signed, child.signature)


def _allows_server_auth(certificate: Certificate) -> bool:
    usages = certificate.extensions.extended_key_usages
    return not usages or not _SERVER_USAGES.isdisjoint(usages)


def _check_certificate(certificate: Certificate, now: datetime) -> None:
    """Applies the rules that hold for every certificate of a chain."""
    if certificate.extensions.has_unhandled_critical:
        raise Untrusted("x509: unhandled critical extension")
    begin = certificate.not_before
    end = certificate.not_after
    if not begin <= now <= end:
        word, limit = ("before", begin) if now < begin else ("after", end)
        times = f"current time {_rfc3339(now)} is {word} {_rfc3339(limit)}"
        raise Untrusted(f"x509: certificate has expired or is not yet valid: {times}")


def _rfc3339(time: datetime) -> str:
    return time.isoformat(timespec="seconds").replace("+00:00", "Z")


def _check_host(leaf: Certificate, host: str) -> None:
    """Checks that the leaf is valid for the host. Only its alternative names count."""
    alternative_names = leaf.extensions.names
    address = names.parse_ip(host)
    if address is not None:
        valid_for = [str(names.unmapped(name)) for _, name in alternative_names if not isinstance(name, str)]
        if str(names.unmapped(address)) in valid_for:
            return
        no_names_error = f"cannot validate certificate for {host} because it doesn't contain any IP SANs"
    else:
        valid_for = [str(name) for tag, name in alternative_names if tag == DNS]
        if any(names.matches_host(name, host) for name in valid_for):
            return
        no_names_error = f"certificate is not valid for any names, but wanted to match {host}"
    if leaf.extensions.encoded_names is None and names.matches_host(leaf.common_name, host):
        raise Untrusted("x509: certificate relies on legacy Common Name field, use SANs instead")
    # 253 characters is the maximum length of a DNS name.
    listed_names = ", ".join(name[:253] for name in valid_for[:_NAMES_IN_ERROR_MAX])
    if not listed_names:
        raise Untrusted(f"x509: {no_names_error}")
    raise Untrusted(f"x509: certificate is valid for {listed_names}, not {host}")
