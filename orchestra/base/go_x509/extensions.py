"""Parses those extensions of an X.509 certificate that Go's crypto/x509 knows (RFC 5280, §4.2).

Some extensions are parsed only because Go refuses a certificate in which they are malformed.
"""

import ipaddress
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from orchestra.base.go_x509 import der, names
from orchestra.base.go_x509.der import CONSTRUCTED, PRIMITIVE, DerReader, Malformed
from orchestra.base.go_x509.names import IpAddress

# The tags of the types of GeneralName that Go knows.
EMAIL: Final = PRIMITIVE + 1
DNS: Final = PRIMITIVE + 2
URI: Final = PRIMITIVE + 6
IP: Final = PRIMITIVE + 7

_NEVER_CRITICAL: Final = {
    "2.5.29.14": "subject key identifier",
    "2.5.29.35": "authority key identifier",
    "1.3.6.1.5.5.7.1.1": "authority info access",
}
# A valid ID of a certificate policy: the contents of an OBJECT IDENTIFIER. That is one or more numbers of any
# length in base 128, without leading zeros. All bytes of a number except the last have the high bit set.
_POLICY: Final = re.compile(rb"(?:(?:[\x81-\xff][\x80-\xff]*)?[\x00-\x7f])+")


@dataclass(slots=True)
class Subtrees:
    """The permitted or the excluded names of a name constraints extension."""

    # The constraints on e-mail addresses, DNS names and URIs, by the tags EMAIL, DNS and URI.
    texts: dict[int, list[str]] = field(default_factory=dict)
    networks: list[ipaddress.IPv4Network | ipaddress.IPv6Network] = field(default_factory=list)


@dataclass(slots=True)
class Extensions:
    """The parsed extensions of one certificate. None stands for an absent extension or field."""

    # Whether a critical extension is unknown or only partly understood, which makes the certificate unusable.
    has_unhandled_critical: bool = False
    is_ca: bool | None = None
    # The maximum number of intermediate CAs between this CA and a leaf certificate. Negative means no limit.
    path_length: int = -1
    # The nine bits of the key usage, with digitalSignature as the highest. 0 restricts nothing.
    key_usage: int = 0
    extended_key_usages: list[str] = field(default_factory=list)
    subject_key_id: bytes = b""
    authority_key_id: bytes = b""
    # The subject alternative names: the encoded extension, and its names of known types as (tag, name), in
    # order.
    encoded_names: bytes | None = None
    names: list[tuple[int, str | IpAddress]] = field(default_factory=list)
    # The permitted and the excluded names.
    name_constraints: tuple[Subtrees, Subtrees] | None = None
    # Each certificate policy is given as the contents of its OID.
    policies: list[bytes] = field(default_factory=list)
    # Pairs of (issuerDomainPolicy, subjectDomainPolicy).
    policy_mappings: list[tuple[bytes, bytes]] = field(default_factory=list)
    # How many more certificates may follow in a chain before, respectively, a policy is required, policy
    # mappings are forbidden, and anyPolicy stops matching other policies. A negative number means never.
    require_explicit_policy: int = -1
    inhibit_policy_mapping: int = -1
    inhibit_any_policy: int = -1
    # Used only during parsing: whether the current extension has parts that Go does not understand.
    is_partly_understood: bool = False


def parse_extensions(extensions: DerReader) -> Extensions:
    """Parses a certificate's sequence of extensions. Raises: Malformed."""
    parsed = Extensions()
    seen = set()
    while extensions:
        extension = extensions.enter()
        oid = extension.read_oid()
        is_critical = extension.is_at(der.BOOLEAN) and extension.read_boolean()
        value = extension.enter(der.OCTET_STRING, what=f"extension {oid:.100}")
        if oid in seen:
            raise Malformed(f'x509: certificate contains duplicate extension with OID "{oid:.100}"')
        seen.add(oid)
        if is_critical and oid in _NEVER_CRITICAL:
            raise Malformed(f"x509: {_NEVER_CRITICAL[oid]} incorrectly marked critical")
        parsed.is_partly_understood = False
        if oid in _PARSERS:
            _PARSERS[oid](parsed, value)
        if is_critical and (oid not in _PARSERS or parsed.is_partly_understood):
            parsed.has_unhandled_critical = True
    return parsed


def _ascii(contents: bytes, reader: DerReader) -> str:
    if not contents.isascii():
        raise reader.malformed()
    return contents.decode()


def _key_usage(parsed: Extensions, value: DerReader) -> None:
    bits, _padding_bits = value.read_bits()
    # The nine flags are the highest bits of the first two bytes.
    parsed.key_usage = int.from_bytes(bits[:2].ljust(2, b"\0")) >> 7


def _basic_constraints(parsed: Extensions, value: DerReader) -> None:
    fields = value.enter()
    parsed.is_ca = fields.is_at(der.BOOLEAN) and fields.read_boolean()
    if fields.is_at(der.INTEGER):
        parsed.path_length = fields.read_int64()


def _alternative_names(parsed: Extensions, value: DerReader) -> None:
    parsed.encoded_names = value.data
    entries = value.enter()
    while entries:
        tag, contents = entries.read_any()
        if tag == IP:
            if len(contents) not in (4, 16):
                raise Malformed(f"x509: cannot parse IP address of length {len(contents)}")
            parsed.names.append((tag, ipaddress.ip_address(contents)))
        elif tag in (EMAIL, DNS, URI):
            name = _ascii(contents, value)
            if tag == URI:
                names.uri_host(name)  # Only to validate the URI.
            parsed.names.append((tag, name))
    # Go counts the extension as not understood if it has no name of a known type.
    parsed.is_partly_understood = not parsed.names


def _name_constraints(parsed: Extensions, value: DerReader) -> None:
    fields = value.enter()
    permitted, excluded = (
        fields.enter(tag) if fields.is_at(tag) else DerReader(b"", what="")
        for tag in (CONSTRUCTED, CONSTRUCTED + 1)
    )
    has_trailing_data = bool(value or fields)
    if has_trailing_data or not (permitted or excluded):
        raise value.malformed()
    parsed.name_constraints = _subtrees(parsed, permitted), _subtrees(parsed, excluded)


def _subtrees(parsed: Extensions, entries: DerReader) -> Subtrees:
    subtrees = Subtrees()
    while entries:
        tag, contents = entries.enter().read_any()
        if tag == IP:
            subtrees.networks.append(_network(contents, entries))
        elif tag in (EMAIL, DNS, URI):
            text = _ascii(contents, entries)
            if tag == EMAIL and "@" in text:
                is_valid = names.parse_mailbox(text) is not None
            else:
                is_uri_with_ip = tag == URI and names.parse_ip(text) is not None
                is_valid = names.is_domain_constraint(text) and not is_uri_with_ip
            if not is_valid:
                raise Malformed(f'x509: failed to parse name constraint "{text:.200}"')
            subtrees.texts.setdefault(tag, []).append(text)
        else:
            parsed.is_partly_understood = True
    return subtrees


def _network(contents: bytes, reader: DerReader) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    """Parses an address that is followed by its mask."""
    if len(contents) not in (8, 32):
        raise reader.malformed()
    size = len(contents) // 2
    mask = f"{int.from_bytes(contents[size:]):0{8 * size}b}"
    if "01" in mask:
        raise reader.malformed()
    network = ipaddress.IPv4Network if size == 4 else ipaddress.IPv6Network
    return network((contents[:size], mask.count("1")), strict=False)


def _extended_key_usages(parsed: Extensions, value: DerReader) -> None:
    entries = value.enter()
    while entries:
        parsed.extended_key_usages.append(entries.read_oid())


def _subject_key_id(parsed: Extensions, value: DerReader) -> None:
    parsed.subject_key_id = value.read(der.OCTET_STRING)


def _authority_key_id(parsed: Extensions, value: DerReader) -> None:
    fields = value.enter()
    if fields.is_at(PRIMITIVE):
        parsed.authority_key_id = fields.read(PRIMITIVE)


def _policies(parsed: Extensions, value: DerReader) -> None:
    entries = value.enter()
    while entries:
        parsed.policies.append(entries.enter().read(der.OID))
    if len(set(parsed.policies)) < len(parsed.policies) or not all(map(_POLICY.fullmatch, parsed.policies)):
        raise value.malformed()


def _policy_mappings(parsed: Extensions, value: DerReader) -> None:
    entries = value.enter()
    while entries:
        mapping = entries.enter()
        parsed.policy_mappings.append((mapping.read(der.OID), mapping.read(der.OID)))


def _policy_constraints(parsed: Extensions, value: DerReader) -> None:
    fields = value.enter()
    if fields.is_at(PRIMITIVE):
        parsed.require_explicit_policy = fields.read_int64(PRIMITIVE)
    if fields.is_at(PRIMITIVE + 1):
        parsed.inhibit_policy_mapping = fields.read_int64(PRIMITIVE + 1)


def _inhibit_any_policy(parsed: Extensions, value: DerReader) -> None:
    parsed.inhibit_any_policy = value.read_int64()


def _distribution_points(parsed: Extensions, value: DerReader) -> None:
    """Only checks that the CRL distribution points are well-formed."""
    entries = value.enter()
    while entries:
        point = entries.enter()
        if point.is_at(CONSTRUCTED):
            point_name = point.enter(CONSTRUCTED)
            full_name = point_name.enter(CONSTRUCTED)
            while full_name.is_at(URI):
                full_name.read(URI)


def _authority_info_access(parsed: Extensions, value: DerReader) -> None:
    """Only checks that the extension is well-formed."""
    entries = value.enter()
    while entries:
        access = entries.enter()
        access.read_oid()
        if access.is_at(URI):
            access.read(URI)


_PARSERS: Final[dict[str, Callable[[Extensions, DerReader], None]]] = {
    "2.5.29.14": _subject_key_id,
    "2.5.29.15": _key_usage,
    "2.5.29.17": _alternative_names,
    "2.5.29.19": _basic_constraints,
    "2.5.29.30": _name_constraints,
    "2.5.29.31": _distribution_points,
    "2.5.29.32": _policies,
    "2.5.29.33": _policy_mappings,
    "2.5.29.35": _authority_key_id,
    "2.5.29.36": _policy_constraints,
    "2.5.29.37": _extended_key_usages,
    "2.5.29.54": _inhibit_any_policy,
    "1.3.6.1.5.5.7.1.1": _authority_info_access,
}
