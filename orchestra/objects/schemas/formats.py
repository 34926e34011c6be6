"""Checks strings against the `format` in a custom resource's schema, such as `date-time` or `ipv4`.

The checks copy Kubernetes' behaviour, so several are more lenient than the standards. Each takes linear time.
The entry point is `format_check`.
"""

import re
import unicodedata
from collections.abc import Callable
from datetime import date
from ipaddress import IPv6Address
from typing import Final

# These bound the work on untrusted input. A longer IP or MAC address is invalid, and a longer format name is
# unknown.
_ADDRESS_CHARS_MAX: Final = 64
_FORMAT_NAME_CHARS_MAX: Final = 31


def _pattern_check(pattern: str, flags: int = 0) -> Callable[[str], object]:
    """Returns a check that a whole string matches. The pattern is compiled at its first use."""
    return lambda text: re.fullmatch(pattern, text, re.ASCII | flags)


def _uuid_check(version: str = "[0-9a-f]", variant: str = "[0-9a-f]") -> Callable[[str], object]:
    """Returns the check of a UUID. The arguments are patterns for its version digit and its variant digit."""
    digits = "[0-9a-f]"
    groups = (f"{digits}{{8}}", f"{digits}{{4}}", f"{version}{digits}{{3}}", f"{variant}{digits}{{3}}")
    return _pattern_check("-?".join((*groups, f"{digits}{{12}}")), re.IGNORECASE)


def _is_date(text: str) -> bool:
    match = re.fullmatch(r"(\d{4})-(\d\d)-(\d\d)", text, re.ASCII)
    if match is None:
        return False
    try:
        # Python's `date` rejects the year 0000, which is valid here. 2000 has the same days, February 29 too.
        date(int(match[1]) or 2000, int(match[2]), int(match[3]))
    except ValueError:
        return False
    return True


def _is_date_time(text: str) -> bool:
    day, _, rest = text.lower().partition("t")
    # The unescaped dot is as in Kubernetes, which accepts any character before the fraction of a second.
    clock = r"(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:.\d++)?(?:z|[+-]\d\d:\d\d)"
    # Kubernetes ignores everything from a second "t" on.
    return _is_date(day) and re.fullmatch(clock, rest.partition("t")[0], re.ASCII) is not None


def _is_duration(text: str) -> bool:
    """Accepts a Go duration, or any text that contains a number followed by a unit, such as `3 days`."""
    if re.fullmatch(r"[+-]?(?:0|(?:(?:\d++\.?\d*+|\.\d++)(?:ns|us|µs|μs|ms|s|m|h))++)", text, re.ASCII):
        return True
    units = "ns|us|µs|ms|s|m|h|hr|d|w|wk"
    # Any word that begins like this is a unit too, such as "seconds".
    stems = "nano|micro|milli|sec|min|hour|day|week"
    return re.search(rf"\d\s*+(?:(?:{units})(?![a-zµ])|{stems})", text, re.ASCII | re.IGNORECASE) is not None


def _ip_bits(text: str, *, allow_leading_zeros: bool) -> int:
    """Returns 32 for an IPv4 address, 128 for an IPv6 address, and 0 for anything else."""
    if len(text) > _ADDRESS_CHARS_MAX or "%" in text or not (":" in text or "." in text):
        return 0
    if allow_leading_zeros:
        text = re.sub(r"(?<![0-9A-Fa-f])0+(?=[0-9A-Fa-f])", "", text)
    try:
        # `::1.2.3.4` is a valid IPv6 address exactly if `1.2.3.4` is a valid IPv4 address.
        IPv6Address(text if ":" in text else f"::{text}")
    except ValueError:
        return 0
    return 128 if ":" in text else 32


def _is_cidr(text: str) -> bool:
    address, _, length = text.partition("/")
    bits = _ip_bits(address, allow_leading_zeros=True)
    return bits > 0 and re.fullmatch("[0-9]{1,8}", length) is not None and int(length) <= bits


def _is_mac(text: str) -> bool:
    """Accepts 6, 8 or 20 bytes, written as `00:00:5e:...`, `00-00-5e-...` or `0000.5e00...`."""
    if len(text) > _ADDRESS_CHARS_MAX:
        return False
    if re.fullmatch(r"(?i)[0-9a-f]{2}([:-])[0-9a-f]{2}(?:\1[0-9a-f]{2})+", text, re.ASCII):
        return (len(text) + 1) // 3 in (6, 8, 20)
    dotted = re.fullmatch(r"(?i)[0-9a-f]{4}(?:\.[0-9a-f]{4})+", text, re.ASCII)
    # Each group between dots has two bytes.
    return dotted is not None and (len(text) + 1) // 5 in (3, 4, 10)


def _is_hostname(text: str) -> bool:
    data = text.encode(errors="replace")
    if len(data) > 255 or any(len(part) > 63 for part in data.split(b".")):
        return False
    # Kubernetes allows Unicode letters (category L), and symbols (category S) wherever it allows digits.
    # Replacing them with `a` and `0` lets the patterns below be ASCII.
    shape = "".join(
        {"L": "a", "S": "0"}.get(unicodedata.category(character)[0], character) for character in text
    )
    *labels, last = shape.split(".")
    if not labels:
        return re.fullmatch("[a0-9]-?[a0-9]*", last) is not None
    label = "[a0-9](?:[-a0-9]*[a0-9])?"
    return re.fullmatch("a{2,}", last) is not None and all(re.fullmatch(label, part) for part in labels)


def _is_uri(text: str) -> bool:
    """Accepts an absolute URI or an absolute path, as Go's ParseRequestURI does."""
    if re.search(r"[\x00-\x1f\x7f]", text):
        return False
    scheme = re.match(r"[A-Za-z][A-Za-z0-9+.-]*+:", text)
    rest = text[scheme.end() if scheme else 0 :].partition("?")[0]
    if not rest.startswith("/"):
        return scheme is not None or text == "*"
    if scheme and rest.startswith("//"):
        user, _, host = rest[2:].partition("/")[0].rpartition("@")
        host_character = r"[-\w.~!$&'()*+,;=<>\"\x80-\U0010ffff]|%(?:25|[89A-Fa-f][0-9A-Fa-f])"
        host_pattern = rf"\[(?:{host_character}|:)*+\](?::\d*+)?|(?!\[)(?:{host_character}|[][:])*+"
        port = host.rpartition(":")[2] if ":" in host and not host.startswith("[") else ""
        if not (
            re.fullmatch(host_pattern, host, re.ASCII)
            and re.fullmatch("[0-9]*+", port)
            and re.fullmatch(r"[-\w.:~!$&'()*+,;=%@]*+", user, re.ASCII)
        ):
            return False
    return re.search("%(?![0-9A-Fa-f]{2})", rest) is None


def _is_email(text: str) -> bool:
    """Accepts an RFC 5322 address, alone or after a name: `Ann <ann@example.com>`."""
    atom = r"[^\x00-\x20\x7f()<>\[\]:;@\\,.\"]++"
    dotted = rf"{atom}(?:\.{atom})*+"
    quoted = r'"(?:[^"\\\x00-\x08\x0a-\x1f\x7f]|\\.)++"'
    address = rf"(?:{dotted}|{quoted})@[ \t]*+(?:{dotted}|\[[0-9A-Fa-f:.]++\])"
    name = rf'(?:{atom}|{quoted}|""|[. \t])*+'
    comment = r"(?:[ \t]*+\([^()]*+\))*+"
    return (
        re.fullmatch(rf"(?:{address}|{name}{comment}[ \t]*+<{address}>){comment}", text.strip(" \t"))
        is not None
    )


def _is_isbn10(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text, flags=re.ASCII)
    if not re.fullmatch("[0-9]{9}[0-9X]", digits):
        return False
    return sum(place * "0123456789X".index(digit) for place, digit in enumerate(digits, 1)) % 11 == 0


def _is_isbn13(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text, flags=re.ASCII)
    if not re.fullmatch("[0-9]{13}", digits):
        return False
    return sum(int(digit) * (3 if place % 2 else 1) for place, digit in enumerate(digits)) % 10 == 0


def _is_credit_card(text: str) -> bool:
    digits = re.sub("[^0-9]+", "", text)
    issuers = (
        r"4\d{12}(?:\d{3})?|5[1-5]\d{14}|6(?:011|5\d\d)\d{12}|3[47]\d{13}|3(?:0[0-5]|[68]\d)\d{11}"
        r"|(?:2131|1800|35\d{3})\d{11}"
    )
    if not re.fullmatch(issuers, digits):
        return False
    # The Luhn checksum doubles every second digit from the right.
    doubled = (int(digit) * (2 if place % 2 else 1) for place, digit in enumerate(reversed(digits)))
    return sum(number // 10 + number % 10 for number in doubled) % 10 == 0


def _is_base64(text: str) -> bool:
    return len(text) % 4 == 0 and re.fullmatch("[A-Za-z0-9+/]++={0,2}", text) is not None


# A number from 0 to 255.
_RGB_COMPONENT: Final = r"\s*+(?:0|[1-9]\d?|1\d\d|2[0-4]\d|25[0-5])\s*+"

_CHECKS: Final[dict[str, Callable[[str], object]]] = {
    "bsonobjectid": _pattern_check("[0-9a-fA-F]{24}"),
    "byte": _is_base64,
    "cidr": _is_cidr,
    "creditcard": _is_credit_card,
    "date": _is_date,
    "datetime": _is_date_time,
    "duration": _is_duration,
    "email": _is_email,
    "hexcolor": _pattern_check("#?(?:[0-9a-fA-F]{3}){1,2}"),
    "hostname": _is_hostname,
    "ipv4": lambda text: "." in text and _ip_bits(text, allow_leading_zeros=True),
    "ipv6": lambda text: _ip_bits(text, allow_leading_zeros=False) == 128,
    "isbn": lambda text: _is_isbn10(text) or _is_isbn13(text),
    "isbn10": _is_isbn10,
    "isbn13": _is_isbn13,
    "mac": _is_mac,
    "password": lambda text: True,
    "rgbcolor": _pattern_check(rf"rgb\({_RGB_COMPONENT},{_RGB_COMPONENT},{_RGB_COMPONENT}\)"),
    "ssn": _pattern_check(r"\d{3}[- ]\d\d[- ]\d{4}"),
    "uri": _is_uri,
    "uuid": _uuid_check(),
    "uuid3": _uuid_check("3"),
    "uuid4": _uuid_check("4", "[89ab]"),
    "uuid5": _uuid_check("5", "[89ab]"),
}


def format_check(name: str) -> Callable[[str], object] | None:
    """Returns a format's check, whose result is truthy for a valid string.

    Returns None for an unknown format, which Kubernetes ignores. Dashes in the name do not matter.
    """
    return _CHECKS.get(name.replace("-", "")) if len(name) <= _FORMAT_NAME_CHARS_MAX else None
