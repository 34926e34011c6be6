"""Checks the name constraints (RFC 5280, §4.2.1.10) and certificate policies (§6.1) of a certificate chain.

The rules and the messages are those of Go's crypto/x509.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.base.go_x509 import names
from orchestra.base.go_x509.certificate import Certificate
from orchestra.base.go_x509.extensions import DNS, EMAIL, URI, Subtrees
from orchestra.base.go_x509.names import IpAddress

_NOT_AUTHORIZED: Final = "x509: a root or intermediate certificate is not authorized to sign for this name"
_NAME_TYPES: Final = {EMAIL: "email address", DNS: "DNS name", URI: "URI"}
# The OID of anyPolicy, 2.5.29.32.0, in DER without the tag and the length.
_ANY_POLICY: Final = b"\x55\x1d\x20\x00"


class Untrusted(OrchestraError):
    """A server's certificate fails verification. The message is the one that Go would give."""


def check_name(tag: int, name: str | IpAddress, permitted: Subtrees, excluded: Subtrees) -> None:
    """Checks one subject alternative name against a CA's name constraints. Raises: Untrusted.

    tag: the ASN.1 tag of the name's type, such as DNS.
    """
    if isinstance(name, str):
        if (tag == DNS and not names.is_domain(name)) or (tag == EMAIL and not names.parse_mailbox(name)):
            raise Untrusted(f'x509: cannot parse {"dnsName" if tag == DNS else "rfc822Name"} "{name:.253}"')
        what = f'{_NAME_TYPES[tag]} "{name:.253}"'
        allowed = permitted.texts.get(tag, ())
        exclusions = [it for it in excluded.texts.get(tag, ()) if _matches(tag, name, it, is_excluded=True)]
        is_permitted = not allowed or any(_matches(tag, name, it, is_excluded=False) for it in allowed)
    else:
        what = f'IP address "{names.unmapped(name)}"'
        exclusions = [str(network) for network in excluded.networks if name in network]
        is_permitted = not permitted.networks or any(name in network for network in permitted.networks)
    if exclusions:
        raise Untrusted(f'{_NOT_AUTHORIZED}: {what} is excluded by constraint "{exclusions[0]:.253}"')
    if not is_permitted:
        raise Untrusted(f"{_NOT_AUTHORIZED}: {what} is not permitted by any constraint")


def _matches(tag: int, name: str, constraint: str, *, is_excluded: bool) -> bool:
    if tag == EMAIL:
        local, name = names.parse_mailbox(name) or ("", "")
        if mailbox := names.parse_mailbox(constraint):
            return local == mailbox[0] and name.lower() == mailbox[1].lower()
    elif tag == URI:
        name = _uri_domain(name)
    if not constraint:
        return True
    # A constraint with a leading dot matches only subdomains, so the name must supply that dot itself.
    dotted = name.lower() if constraint.startswith(".") else f".{name.lower()}"
    domain = constraint.lower().removeprefix(".")
    if is_excluded and name.startswith("*") and "." in name:
        # Excluding a.example.com also excludes *.example.com, so any label may stand for "a".
        parent = "".join(domain.partition(".")[1:])
        return dotted.endswith(parent) and "." in dotted.removesuffix(parent)
    return dotted.endswith(f".{domain}")


def _uri_domain(uri: str) -> str:
    """Returns the domain of a URI. Raises: Untrusted if it has none, which no constraint can match."""
    host = names.uri_host(uri)
    domain = host.rpartition(":")[0] if ":" in host else host
    if not host or ":" in domain or "]" in host or names.parse_ip(domain) or not names.is_domain(domain):
        kind = "IP" if host else "empty host"
        raise Untrusted(
            f'{_NOT_AUTHORIZED}: URI with {kind} ("{uri:.253}") cannot be matched against constraints'
        )
    return domain


def has_valid_policies(chain: Sequence[Certificate]) -> bool:
    """Whether a chain, leaf first, has a valid policy, or none of its certificates requires one.

    We do not ask for any particular policy. So it is enough to know that some policy stays valid down to the
    leaf, and only the current level of RFC 5280's policy tree is kept.
    """
    # The path goes from the certificate below the root to the leaf. The root's own extensions do not count.
    path = chain[-2::-1] if len(chain) > 1 else []
    # Each valid policy, with the policies that it allows in the next certificate. None once a certificate
    # has had no policies.
    valid: dict[bytes, set[bytes]] | None = {_ANY_POLICY: {_ANY_POLICY}}
    # RFC 5280's counters explicit_policy, policy_mapping and inhibit_anyPolicy: how many more certificates
    # may follow until a policy is required, until policy mappings are forbidden, and until anyPolicy is
    # ignored. A certificate may lower them with `require_explicit_policy`, `inhibit_policy_mapping` and
    # `inhibit_any_policy`.
    until_required = until_no_mapping = until_no_any = len(path) + 1
    for certificate in path:
        extensions = certificate.extensions
        is_leaf = certificate is chain[0]
        is_self_issued = certificate.issuer == certificate.subject and not is_leaf
        if valid is not None and extensions.policies:
            valid = _next_policies(valid, extensions.policies, allows_any=until_no_any > 0 or is_self_issued)
        else:
            valid = None
        if is_leaf:
            until_required = 0 if extensions.require_explicit_policy == 0 else until_required - 1
            break
        if valid is not None and until_no_mapping > 0:
            if any(_ANY_POLICY in mapping for mapping in extensions.policy_mappings):
                return False
            _map_policies(valid, extensions.policy_mappings)
        elif valid is not None:
            for issuers_policy, _ in extensions.policy_mappings:
                valid.pop(issuers_policy, None)
        step = 0 if is_self_issued else 1
        until_required = _tightened(until_required - step, extensions.require_explicit_policy)
        until_no_mapping = _tightened(until_no_mapping - step, extensions.inhibit_policy_mapping)
        until_no_any = _tightened(until_no_any - step, extensions.inhibit_any_policy)
    return until_required > 0 or bool(valid)


def _tightened(count: int, limit: int) -> int:
    """Lowers a counter to a certificate's limit. A negative limit means none."""
    return count if limit < 0 else min(count, limit)


def _next_policies(
    valid: dict[bytes, set[bytes]], policies: Sequence[bytes], *, allows_any: bool
) -> dict[bytes, set[bytes]]:
    """Returns the policies that stay valid after a certificate with `policies` (RFC 5280, §6.1.3 d)."""
    expected = set().union(*valid.values())
    found = {it for it in policies if it != _ANY_POLICY and (it in expected or _ANY_POLICY in valid)}
    if allows_any and _ANY_POLICY in policies:
        found |= expected
    return {policy: {policy} for policy in found}


def _map_policies(valid: dict[bytes, set[bytes]], mappings: Sequence[tuple[bytes, bytes]]) -> None:
    mapped: dict[bytes, set[bytes]] = {}
    for issuers_policy, subjects_policy in mappings:
        if issuers_policy in valid or _ANY_POLICY in valid:
            mapped.setdefault(issuers_policy, set()).add(subjects_policy)
    valid |= mapped
