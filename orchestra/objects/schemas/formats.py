"""The formats of strings that Kubernetes checks, with its leniencies. Each check takes linear time."""

import re
import unicodedata
from collections.abc import Callable
from datetime import date
from ipaddress import IPv6Address
from typing import Final


def _matches(pattern: str, flags: int = 0) -> Callable[[str], object]:
    """The check that a whole text matches. The pattern is compiled at its first use."""
    return lambda text: re.fullmatch(pattern, text, re.ASCII | flags)


def _uuid(third: str = "[0-9a-f]", fourth: str = "[0-9a-f]") -> Callable[[str], object]:
    digits = "[0-9a-f]"
    groups = (f"{digits}{{8}}", f"{digits}{{4}}", f"{third}{digits}{{3}}", f"{fourth}{digits}{{3}}")
    return _matches("-?".join((*groups, f"{digits}{{12}}")), re.IGNORECASE)


def _date(text: str) -> bool:
    found = re.fullmatch(r"(\d{4})-(\d\d)-(\d\d)", text, re.ASCII)
    if found is None:
        return False
    try:
        # Python has no year 0, which is a leap year like 2000.
        date(int(found[1]) or 2000, int(found[2]), int(found[3]))
    except ValueError:
        return False
    return True


def _date_time(text: str) -> bool:
    day, _, rest = text.lower().partition("t")
    clock = r"(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:.\d++)?(?:z|[+-]\d\d:\d\d)"
    return _date(day) and re.fullmatch(clock, rest.partition("t")[0], re.ASCII) is not None


def _duration(text: str) -> bool:
    """A duration of Go, or a text with an amount and a unit somewhere in it: `3 days`."""
    if re.fullmatch(r"[+-]?(?:0|(?:(?:\d++\.?\d*+|\.\d++)(?:ns|us|µs|μs|ms|s|m|h))++)", text, re.ASCII):
        return True
    short = "ns|us|µs|ms|s|m|h|hr|d|w|wk"
    long = "nano|micro|milli|sec|min|hour|day|week"
    return re.search(rf"\d\s*+(?:(?:{short})(?![a-zµ])|{long})", text, re.ASCII | re.IGNORECASE) is not None


def _ip_bits(text: str, *, zeros: bool) -> int:
    """The bits of an address, or 0 if it is none. zeros: numbers may have leading zeros."""
    if len(text) > 64 or "%" in text:
        return 0
    if zeros:
        text = re.sub(r"(?<![0-9A-Fa-f])0+(?=[0-9A-Fa-f])", "", text)
    try:
        IPv6Address(text if ":" in text else f"::{text}" if "." in text else "")
    except ValueError:
        return 0
    return 128 if ":" in text else 32


def _cidr(text: str) -> bool:
    address, _, length = text.partition("/")
    bits = _ip_bits(address, zeros=True)
    return bits > 0 and re.fullmatch("[0-9]{1,8}", length) is not None and int(length) <= bits


def _mac(text: str) -> bool:
    if len(text) > 64:
        return False
    if re.fullmatch(r"(?i)[0-9a-f]{2}([:-])[0-9a-f]{2}(?:\1[0-9a-f]{2})+", text, re.ASCII):
        return (len(text) + 1) // 3 in (6, 8, 20)
    dotted = re.fullmatch(r"(?i)[0-9a-f]{4}(?:\.[0-9a-f]{4})+", text, re.ASCII)
    return dotted is not None and (len(text) + 1) // 5 in (3, 4, 10)


def _hostname(text: str) -> bool:
    data = text.encode(errors="replace")
    if len(data) > 255 or any(len(part) > 63 for part in data.split(b".")):
        return False
    # A letter of any script becomes `a`, and a symbol counts as a digit does.
    shape = "".join({"L": "a", "S": "0"}.get(unicodedata.category(sign)[0], sign) for sign in text)
    *labels, last = shape.split(".")
    if not labels:
        return re.fullmatch("[a0-9]-?[a0-9]*", last) is not None
    label = "[a0-9](?:[-a0-9]*[a0-9])?"
    return re.fullmatch("a{2,}", last) is not None and all(re.fullmatch(label, one) for one in labels)


def _uri(text: str) -> bool:
    """An absolute URI or an absolute path, as in an HTTP request."""
    if re.search(r"[\x00-\x1f\x7f]", text):
        return False
    scheme = re.match(r"[A-Za-z][A-Za-z0-9+.-]*+:", text)
    rest = text[scheme.end() if scheme else 0 :].partition("?")[0]
    if not rest.startswith("/"):
        return scheme is not None or text == "*"
    if scheme and rest.startswith("//"):
        user, _, host = rest[2:].partition("/")[0].rpartition("@")
        sign = r"[-\w.~!$&'()*+,;=<>\"\x80-\U0010ffff]|%(?:25|[89A-Fa-f][0-9A-Fa-f])"
        shape = rf"\[(?:{sign}|:)*+\](?::\d*+)?|(?!\[)(?:{sign}|[][:])*+"
        port = host.rpartition(":")[2] if ":" in host and not host.startswith("[") else ""
        if not (
            re.fullmatch(shape, host, re.ASCII)
            and re.fullmatch("[0-9]*+", port)
            and re.fullmatch(r"[-\w.:~!$&'()*+,;=%@]*+", user, re.ASCII)
        ):
            return False
    return re.search("%(?![0-9A-Fa-f]{2})", rest) is None


def _email(text: str) -> bool:
    """An address of RFC 5322, alone or after a name: `Ann <ann@example.com>`."""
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


def _isbn10(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text, flags=re.ASCII)
    if not re.fullmatch("[0-9]{9}[0-9X]", digits):
        return False
    return sum(place * "0123456789X".index(digit) for place, digit in enumerate(digits, 1)) % 11 == 0


def _isbn13(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text, flags=re.ASCII)
    if not re.fullmatch("[0-9]{13}", digits):
        return False
    return sum(int(digit) * (3 if place % 2 else 1) for place, digit in enumerate(digits)) % 10 == 0


def _credit_card(text: str) -> bool:
    digits = re.sub("[^0-9]+", "", text)
    issuers = (
        r"4\d{12}(?:\d{3})?|5[1-5]\d{14}|6(?:011|5\d\d)\d{12}|3[47]\d{13}|3(?:0[0-5]|[68]\d)\d{11}"
        r"|(?:2131|1800|35\d{3})\d{11}"
    )
    if not re.fullmatch(issuers, digits):
        return False
    doubled = (int(digit) << place % 2 for place, digit in enumerate(reversed(digits)))
    return sum(number // 10 + number % 10 for number in doubled) % 10 == 0


def _base64(text: str) -> bool:
    return len(text) % 4 == 0 and re.fullmatch("[A-Za-z0-9+/]++={0,2}", text) is not None


_SHADE: Final = r"\s*+(?:0|[1-9]\d?|1\d\d|2[0-4]\d|25[0-5])\s*+"

_CHECKS: Final[dict[str, Callable[[str], object]]] = {
    "bsonobjectid": _matches("[0-9a-fA-F]{24}"),
    "byte": _base64,
    "cidr": _cidr,
    "creditcard": _credit_card,
    "date": _date,
    "datetime": _date_time,
    "duration": _duration,
    "email": _email,
    "hexcolor": _matches("#?(?:[0-9a-fA-F]{3}){1,2}"),
    "hostname": _hostname,
    "ipv4": lambda text: "." in text and _ip_bits(text, zeros=True),
    "ipv6": lambda text: _ip_bits(text, zeros=False) == 128,
    "isbn": lambda text: _isbn10(text) or _isbn13(text),
    "isbn10": _isbn10,
    "isbn13": _isbn13,
    "mac": _mac,
    "password": lambda text: True,
    "rgbcolor": _matches(rf"rgb\({_SHADE},{_SHADE},{_SHADE}\)"),
    "ssn": _matches(r"\d{3}[- ]\d\d[- ]\d{4}"),
    "uri": _uri,
    "uuid": _uuid(),
    "uuid3": _uuid("3"),
    "uuid4": _uuid("4", "[89ab]"),
    "uuid5": _uuid("5", "[89ab]"),
}


def format_check(name: str) -> Callable[[str], object] | None:
    """The check of a format, whose result is true for a good text. None: Kubernetes ignores this format."""
    return _CHECKS.get(name.replace("-", "")) if len(name) < 32 else None
