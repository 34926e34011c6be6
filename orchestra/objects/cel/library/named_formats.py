"""Kubernetes' CEL library of named string formats, as in `format.dns1123Label().validate(text)`."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from orchestra.objects import names
from orchestra.objects.cel import string_formats
from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.library.costs import PARSING_WORK, pattern_cost
from orchestra.objects.cel.library.overloads import Function, function, method
from orchestra.objects.cel.library.urls import parse_request_uri
from orchestra.objects.cel.types import STRING, list_of, object_type, optional_of
from orchestra.objects.cel.values import NONE, Opaque, Optional

FORMAT: Final = object_type("kubernetes.NamedFormat", {})

# Returns an error message, or None if the string is valid.
Check = Callable[[str], str | None]
_UUID: Final = re.compile(r"[0-9a-f]{8}-?(?:[0-9a-f]{4}-?){3}[0-9a-f]{12}", re.IGNORECASE | re.ASCII)
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]++={0,2}")


@dataclass(frozen=True, slots=True)
class NamedFormat(Opaque):
    """The result of `format.<name>()`."""

    type_name = FORMAT.name
    check: Check
    # Validation is charged the cost of matching a regular expression of this length.
    pattern_length: int


def _prefix_check(check: Check) -> Check:
    """Adapts a check to a generateName prefix, which may end with a dash."""
    # Like Kubernetes' maskTrailingDash, this replaces the last two characters by one: "web-" becomes "wea".
    return lambda text: check(text[:-2] + "a" if len(text) > 1 and text.endswith("-") else text)


def _parser_check(parse: Callable[[str], object], message: str = "") -> Check:
    """Returns a check that a string parses. It reports `message`, or else the parser's own error."""

    def check(text: str) -> str | None:
        try:
            parse(text)
        except ValueError as problem:
            return message or str(problem)
        return None

    return check


# The numbers are each format's `pattern_length`.
_FORMATS: Final = {
    "dns1123Label": NamedFormat(names.dns_label, 30),
    "dns1123Subdomain": NamedFormat(names.dns_subdomain, 60),
    "dns1035Label": NamedFormat(names.dns_1035_label, 30),
    "dns1123LabelPrefix": NamedFormat(_prefix_check(names.dns_label), 30),
    "dns1123SubdomainPrefix": NamedFormat(_prefix_check(names.dns_subdomain), 60),
    "dns1035LabelPrefix": NamedFormat(_prefix_check(names.dns_1035_label), 30),
    "qualifiedName": NamedFormat(names.qualified_name, 60),
    "labelValue": NamedFormat(names.label_value, 40),
    "uri": NamedFormat(_parser_check(parse_request_uri), 40),
    "uuid": NamedFormat(lambda text: None if _UUID.fullmatch(text) else "does not match the UUID format", 70),
    "byte": NamedFormat(
        lambda text: None if _BASE64.fullmatch(text) and len(text) % 4 == 0 else "invalid base64", 84
    ),
    "date": NamedFormat(_parser_check(string_formats.date, "invalid date"), 70),
    "datetime": NamedFormat(
        _parser_check(lambda text: string_formats.parse_timestamp(text.upper()), "invalid datetime"), 70
    ),
}


def _validate(run: EvalRun, named_format: NamedFormat, text: str) -> Optional:
    run.charge_work(PARSING_WORK)
    problem = named_format.check(text)
    return NONE if problem is None else Optional([problem])


def _constant_function(named_format: NamedFormat) -> Function:
    return lambda _: named_format


OVERLOADS: Final = (
    *(
        function(f"format.{name}", (), FORMAT, _constant_function(named_format))
        for name, named_format in _FORMATS.items()
    ),
    function(
        "format.named",
        (STRING,),
        optional_of(FORMAT),
        lambda _, name: Optional(_FORMATS[name]) if name in _FORMATS else NONE,
    ),
    method(
        "validate",
        (FORMAT, STRING),
        optional_of(list_of(STRING)),
        _validate,
        lambda named_format, text: pattern_cost(len(text), named_format.pattern_length),
    ),
)
