"""`format.dns1123Label().validate(text)` and the other formats that Kubernetes names."""

import re
from collections.abc import Callable
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects import names
from orchestra.objects.cel import string_formats
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.library.costs import PARSING_WORK, pattern_cost
from orchestra.objects.cel.library.overloads import Function, function, method
from orchestra.objects.cel.library.urls import request_uri
from orchestra.objects.cel.types import STRING, list_of, object_type, optional_of
from orchestra.objects.cel.values import NONE, Opaque, Optional

FORMAT: Final = object_type("kubernetes.NamedFormat", {})

Check = Callable[[str], str | None]
_UUID: Final = re.compile(r"[0-9a-f]{8}-?(?:[0-9a-f]{4}-?){3}[0-9a-f]{12}", re.IGNORECASE | re.ASCII)
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]++={0,2}")


@dataclass(frozen=True, slots=True)
class Format(Opaque):
    """A format of strings."""

    type_name = FORMAT.name
    # Says what is wrong with a text.
    check: Check
    # A check costs as much as a pattern of this length.
    pattern_length: int


def _prefix(check: Check) -> Check:
    """The check of a generateName, which may end with a dash."""
    return lambda text: check(text[:-2] + "a" if len(text) > 1 and text.endswith("-") else text)


def _parsed_by(parse: Callable[[str], object], message: str = "") -> Check:
    def check(text: str) -> str | None:
        try:
            parse(text)
        except ValueError as problem:
            return message or str(problem)
        return None

    return check


_FORMATS: Final = {
    "dns1123Label": Format(names.dns_label, 30),
    "dns1123Subdomain": Format(names.dns_subdomain, 60),
    "dns1035Label": Format(names.dns_1035_label, 30),
    "dns1123LabelPrefix": Format(_prefix(names.dns_label), 30),
    "dns1123SubdomainPrefix": Format(_prefix(names.dns_subdomain), 60),
    "dns1035LabelPrefix": Format(_prefix(names.dns_1035_label), 30),
    "qualifiedName": Format(names.qualified_name, 60),
    "labelValue": Format(names.label_value, 40),
    "uri": Format(_parsed_by(request_uri), 40),
    "uuid": Format(lambda text: None if _UUID.fullmatch(text) else "does not match the UUID format", 70),
    "byte": Format(
        lambda text: None if _BASE64.fullmatch(text) and len(text) % 4 == 0 else "invalid base64", 84
    ),
    "date": Format(_parsed_by(string_formats.date, "invalid date"), 70),
    "datetime": Format(_parsed_by(lambda text: string_formats.rfc3339(text.upper()), "invalid datetime"), 70),
}


def _validate(run: Run, form: Format, text: str) -> Optional:
    run.work(PARSING_WORK)
    problem = form.check(text)
    return NONE if problem is None else Optional([problem])


def _giving(form: Format) -> Function:
    return lambda _: form


OVERLOADS: Final = (
    *(function(f"format.{name}", (), FORMAT, _giving(form)) for name, form in _FORMATS.items()),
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
        lambda form, text: pattern_cost(len(text), form.pattern_length),
    ),
)
