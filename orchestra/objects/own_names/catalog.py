"""Reads from `annotations.yaml`, which explains its fields, where each name has an effect."""

import re
from collections.abc import Mapping
from functools import cache
from pkgutil import get_data
from typing import Final, NamedTuple

import yaml

WORKLOADS: Final = (
    "Deployment",
    "StatefulSet",
    "DaemonSet",
    "Job",
    "CronJob",
    "ReplicaSet",
    "ReplicationController",
)
_FORMS: Final = re.compile("(annotation or label|annotation|label) of ")
# A kind, perhaps followed by the only object that counts, as in "ServiceCIDR `kubernetes`".
_KIND: Final = re.compile(r"\b([A-Z][A-Za-z]+|workload)(?: `([a-z/-]+)`)?")


class Entry(NamedTuple):
    # "annotation", "label", both, or none for a name of something else, such as a scheduling gate.
    forms: tuple[str, ...]
    # The kinds, each with the name of the only object that counts, or "". None stands for all kinds.
    kinds: Mapping[str, str] | None
    # The place in the manual's words.
    where: str
    # Empty if the list does not restrict the value.
    values: tuple[str, ...]
    # Whether NAME.CONTAINER is a name too.
    is_per_container: bool


@cache
def catalog() -> Mapping[str, Entry]:
    """Returns the entries by name. A name that ends with a slash is a prefix."""
    loader = yaml.CBaseLoader if yaml.__with_libyaml__ else yaml.BaseLoader
    content = yaml.load(get_data(__name__, "annotations.yaml") or b"", Loader=loader)
    return {
        name: _entry(fields, section.get("form", ""))
        for section in content["sections"]
        for name, fields in section["names"].items()
    }


def _entry(fields: Mapping[str, str], section_form: str) -> Entry:
    where = fields["where"]
    given = _FORMS.match(where)
    forms = tuple(given[1].split(" or ") if given else section_form.split()) if section_form else ()
    kinds = dict(_KIND.findall(where))
    if kinds.pop("workload", None) is not None:
        kinds |= dict.fromkeys(WORKLOADS, "")
    # Tools copy the records of Orchestra's commands, as `kubectl expose` does with a pod's labels.
    is_record = fields["by"].startswith("`")
    return Entry(
        forms,
        None if is_record or "any object" in where else kinds,
        where,
        tuple(fields.get("values", "").split()),
        "per_container" in fields,
    )


def entry_of(key: str) -> Entry | None:
    """Returns the entry that describes a key, or None if there is none."""
    entries = catalog()
    domain, _, name = key.partition("/")
    if not name:
        return None
    if found := entries.get(key) or entries.get(f"{domain}/"):
        return found
    stem, _, container = name.partition(".")
    found = entries.get(f"{domain}/{stem}")
    return found if found and found.is_per_container and container else None
