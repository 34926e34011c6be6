"""Decides whether a name under `orchestra.dev/` has an effect where it is written, and if not, says why."""

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from pkgutil import get_data
from typing import Final, NamedTuple

import yaml

from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.kinds import ApiObject
from orchestra.objects.network.sign_in import SIGN_IN, SIGN_IN_TTL, CannotProtect, read_sign_in
from orchestra.objects.own_names.usages import Usage, pod_in, remove, usages_in
from orchestra.objects.validation.violations import format_value

_DOMAIN: Final = "orchestra.dev"
# Each suggestion takes about a millisecond.
_SUGGESTIONS_MAX: Final = 10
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


def problems_in(obj: ApiObject, usages: Iterable[Usage]) -> Iterator[tuple[Usage, str]]:
    """Yields those of an object's usages that have no effect, each with the reason."""
    count = 0
    for usage in sorted(usages):
        if count >= _SUGGESTIONS_MAX and entry_of(usage.key) is None:
            yield usage, "Orchestra has no such name"
        elif why := (not _is_defaulted(obj, usage) and problem_of(usage)) or _problem_in_object(obj, usage):
            count += 1
            yield usage, why


def drop_ineffective(obj: ApiObject) -> None:
    """Removes the names that have no effect from a stored object's copy, so that it can be created again."""
    for usage, _ in list(problems_in(obj, usages_in(obj))):
        remove(obj, usage)


def problem_of(usage: Usage) -> str:
    """Returns what is wrong with a name, its place or its value, whatever else the object has, or ""."""
    entry = entry_of(usage.key)
    if entry is None:
        meant = meant_name(usage.key)
        advice = f'did you mean "{meant}"?' if meant else "see the manual's page Annotations and labels"
        return f"Orchestra has no such name: {advice}"
    if usage.form == "selector":
        return "" if entry.kinds is None or "label" in entry.forms else f"no node has it: {_place_of(entry)}"
    if not usage.kind:
        return ""
    if not entry.forms or not (entry.kinds is None or usage.kind in entry.kinds):
        advice = _place_of(entry)
        if usage.kind in WORKLOADS and entry.forms and "Pod" in (entry.kinds or ()):
            advice += ", so put it into the pod template"
        return f"it has no effect on the kind {usage.kind}: {advice}"
    if entry.kinds is not None and usage.form not in entry.forms:
        return f"it has no effect among the {usage.form}s: {_place_of(entry)}"
    if entry.values and usage.value not in entry.values:
        return f"must be {_listed(map(format_value, entry.values))}, not {format_value(usage.value)}"
    return ""


def meant_name(key: str) -> str:
    """Returns the listed name that is most like an unknown key, or ""."""
    domain, _, name = key.lower().rpartition("/")
    if f"{domain}/" in catalog():
        return f"{domain}/{name}"
    if prefix := domain.removesuffix(_DOMAIN) if domain.endswith(f".{_DOMAIN}") else "":
        prefixes = [each.removesuffix(f"{_DOMAIN}/") for each in catalog() if each.endswith("/")]
        if similar := nearest(prefix, prefixes):
            return f"{similar}{_DOMAIN}/{name}"
    known = [each.partition("/")[2] for each in catalog() if not each.endswith("/")]
    similar = nearest(name if domain else name.rpartition(".")[2], known)
    return f"{_DOMAIN}/{similar}" if similar else ""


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


def _place_of(entry: Entry) -> str:
    if not entry.forms or not entry.kinds:
        return f"it is only for: {entry.where}"
    owners = (f"{kind} {name}".strip() for kind, name in entry.kinds.items())
    article = "an" if entry.forms[0] == "annotation" else "a"
    return f"it is {article} {_listed(entry.forms)} of {_listed(owners)}"


def _listed(words: Iterable[str]) -> str:
    *others, last = words
    return f"{', '.join(others)} or {last}" if others else last


def _is_defaulted(obj: ApiObject, usage: Usage) -> bool:
    """Whether it is a label that a Job or a ReplicationController has taken from its template."""
    pod = pod_in(obj) if usage.kind in ("Job", "ReplicationController") else None
    return pod is not None and usage.path == "metadata.labels" and usage.key in pod.metadata.labels


def _problem_in_object(obj: ApiObject, usage: Usage) -> str:
    """Returns why the rest of the object keeps a name in its right place from working, or ""."""
    if usage.key == EXPOSURE and usage.path == "spec.jobTemplate.metadata.annotations":
        return "it has no effect on a CronJob's Jobs: put it on the CronJob itself"
    if usage.path != "metadata.annotations":
        return ""
    entry = entry_of(usage.key)
    only = entry.kinds.get(usage.kind) if entry and entry.kinds else ""
    if only and only != obj.metadata.name:
        return f"it has an effect only on the {usage.kind} {only}"
    annotations = obj.metadata.annotations
    if usage.key in (SIGN_IN, SIGN_IN_TTL):
        # The duration's mistakes are reported at its own key.
        keys = (SIGN_IN,) if usage.key == SIGN_IN else (SIGN_IN, SIGN_IN_TTL)
        try:
            read_sign_in({key: annotations[key] for key in keys if key in annotations})
        except CannotProtect as error:
            return str(error)
    return ""
