"""The names, references and conditions that several kinds of the Gateway API share."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestra.objects.custom.declared import (
    Fields,
    Schema,
    choice,
    has_duplicates,
    integer,
    list_of,
    map_of,
    record,
    text,
    timestamp,
)
from orchestra.objects.network import gateways

DNS_LABEL: Final = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
DNS_NAME: Final = rf"{DNS_LABEL}(\.{DNS_LABEL})*"
# A name such as example.com/some/path.
DOMAIN_AND_PATH: Final = rf"{DNS_NAME}\/[A-Za-z0-9\/\-._~%!$&'()*+,;=:]+"
# A label's value, or its key without the prefix. The short form has at most 63 characters.
LABEL_WORD: Final = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]"
SHORT_LABEL_WORD: Final = "([A-Za-z0-9][-A-Za-z0-9_.]{0,61})?[A-Za-z0-9]"
_HOSTNAME: Final = rf"(\*\.)?{DNS_NAME}"

GROUP: Final = text('The API group. The core group is "".', max_length=253, pattern=f"^$|^{DNS_NAME}$")
KIND: Final = text(
    "The object's kind.", min_length=1, max_length=63, pattern="^[a-zA-Z]([-a-zA-Z0-9]*[a-zA-Z0-9])?$"
)
NAME: Final = text("The object's name.", min_length=1, max_length=253)
NAMESPACE: Final = text("The object's namespace.", min_length=1, max_length=63, pattern=f"^{DNS_LABEL}$")
OTHER_NAMESPACE: Final = NAMESPACE.described(
    "The object's namespace, if it is not this one. A ReferenceGrant there must allow the reference."
)
CONTROLLER_NAME: Final = text(
    f"The controller, such as {gateways.CONTROLLER}.",
    min_length=1,
    max_length=253,
    pattern=f"^{DOMAIN_AND_PATH}$",
)
HOSTNAME: Final = text(
    "A DNS name. With a leading `*.`, it stands for all names below the rest.",
    min_length=1,
    max_length=253,
    pattern=f"^{_HOSTNAME}$",
)


def is_hostname(value: str) -> bool:
    return re.fullmatch(_HOSTNAME, value) is not None


def dns_name(description: str) -> Schema:
    return text(description, min_length=1, max_length=253, pattern=f"^{DNS_NAME}$")


def port(description: str) -> Schema:
    return integer(description, minimum=1, maximum=65535)


def options(description: str) -> Schema:
    return map_of(description, text(min_length=0, max_length=4096), max_entries=16)


def reference(description: str, optional: Mapping[str, Schema] | None = None) -> Schema:
    """Returns a reference that must name its group and kind."""
    return record(description, required={"group": GROUP, "kind": KIND, "name": NAME}, optional=optional)


def reference_to(
    default_group: str, default_kind: str, description: str, optional: Mapping[str, Schema]
) -> Schema:
    """Returns a reference whose group and kind have defaults."""
    return record(
        description,
        required={"name": NAME},
        optional={"group": GROUP.default(default_group), "kind": KIND.default(default_kind), **optional},
    )


def check_sections(references: Sequence[Fields]) -> Iterator[str]:
    """Checks that references to the same object name different sections of it."""
    sections = defaultdict[tuple[str, ...], list[str]](list)
    for each in references:
        target = (each["group"], each["kind"], each.get("namespace", ""), each["name"])
        sections[target].append(each.get("sectionName", ""))
    if any(any(names) and not all(names) for names in sections.values()):
        yield "if one reference to an object has a sectionName, every reference to that object needs one"
    if any(map(has_duplicates, sections.values())):
        yield "references to the same object need different values of sectionName"


PARENT: Final = reference_to(
    gateways.GROUP,
    "Gateway",
    "A Gateway or another parent, or some of its listeners.",
    {
        "namespace": NAMESPACE.described("The parent's namespace, if it is not this one."),
        "sectionName": dns_name("Selects only the listener with this name."),
        "port": port("Selects only the listeners on this port."),
    },
)

_CONDITION: Final = record(
    "One aspect of the object's state.",
    required={
        "type": text(
            "The aspect, such as Accepted.", max_length=316, pattern=f"^({DNS_NAME}/)?({LABEL_WORD})$"
        ),
        "status": choice("Whether the condition holds.", "True", "False", "Unknown"),
        "reason": text(
            "Why, as one word for programs.",
            min_length=1,
            max_length=1024,
            pattern="^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$",
        ),
        "message": text("Why, for people.", max_length=32768),
        "lastTransitionTime": timestamp("When the status last changed."),
    },
    optional={
        "observedGeneration": integer("The metadata.generation that it describes.", minimum=0, bits=64),
    },
)


def conditions(*, min_items: int | None = None) -> Schema:
    return list_of("What the controller reports.", _CONDITION, min_items=min_items, max_items=8, key="type")
