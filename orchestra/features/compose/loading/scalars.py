"""Unquoted YAML scalars and other single values, as Docker Compose reads and prints them.

Compose reads YAML 1.2 with Go's library: `no` and `22:22` are strings, but `0440` is still octal. Where it
needs a string, as in `environment`, it prints the value again, so that `1.10` becomes `1.1`.
"""

import datetime
import ipaddress
import re
from decimal import Decimal

from orchestra.objects.syntax.tree import Scalar
from orchestra.objects.syntax.yaml_reader import plain_value

_YAML_1_1_BOOLEANS = {"y": True, "yes": True, "on": True, "n": False, "no": False, "off": False}
_BOOLEANS = {"true": True, "false": False, **_YAML_1_1_BOOLEANS}
_TIMESTAMP = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)(?:([Tt]| +)(\d\d?):(\d\d?):(\d\d?)(?:[.,](\d+))?(Z|[-+]\d\d:\d\d)?)?", re.ASCII
)


class Timestamp(str):
    """An unquoted date or time, in the form of RFC 3339."""


def resolve_unquoted(text: str) -> Scalar:
    """Returns the value of an unquoted scalar."""
    if text.lower() in _YAML_1_1_BOOLEANS:
        return text
    value: Scalar = plain_value(text)
    if isinstance(value, str):
        return _timestamp(text) or text
    if text == "-0":
        return -0.0
    if isinstance(value, int) and not -(2**63) <= value < 2**64:
        # Beyond 64 bits, decimal digits are a float and hexadecimal ones a string.
        digits = text.replace("_", "")
        return float(digits) if digits.lstrip("+-").isdecimal() else text
    return value


def _timestamp(text: str) -> Timestamp | None:
    match = _TIMESTAMP.fullmatch(text)
    if match is None:
        return None
    year, month, day, separator, hour, minute, second, fraction, zone = match.groups("")
    # A time zone must follow "T", and must not follow a space.
    if (separator.upper() == "T") != bool(zone):
        return None
    try:
        date = datetime.date(int(year), int(month), int(day))
        clock = datetime.time(int(hour or 0), int(minute or 0), int(second or 0))
    except ValueError:
        return None
    decimals = f".{fraction[:9]}".rstrip("0").rstrip(".")
    return Timestamp(f"{date}T{clock}{decimals}{'Z' if zone[1:] in ('', '00:00') else zone}")


def as_text(value: Scalar) -> str:
    """Returns a scalar as Go prints it. Null is the empty string."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return _float_text(value)
    if isinstance(value, Timestamp):
        spaced = value.replace("T", " ")
        if spaced.endswith("Z"):
            return f"{spaced[:-1]} +0000 UTC"
        offset = spaced[-6:].replace(":", "")
        return f"{spaced[:-6]} {offset} {offset}"
    return str(value)


def _float_text(value: float) -> str:
    shortest = Decimal(repr(value)).normalize()
    exponent = shortest.adjusted()
    if -4 <= exponent < 6:
        return f"{shortest:f}"
    return f"{shortest.scaleb(-exponent):f}e{exponent:+03}"


def as_boolean(value: object) -> bool | None:
    """Returns the meaning of a boolean, or of a word such as "true" or "no", or else None."""
    if isinstance(value, str):
        return _BOOLEANS.get(value.lower())
    return value if isinstance(value, bool) else None


def is_ip_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    # Python also accepts an IPv6 zone, as in "fe80::1%eth0".
    return "%" not in text
