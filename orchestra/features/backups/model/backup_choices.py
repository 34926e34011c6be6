"""The choices of `orchestra backup include` and `exclude`, which outrank the annotations of workloads.

They are in an annotation of the Namespace, which no deployment rewrites and no tenant can change. It is a
JSON object, whose keys name applications and data. A folder's key lies below the keys of its parents.
"""

import json
import posixpath
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Final, TypeAlias

from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core

CHOICES: Final = "orchestra.dev/backup-choices"
INCLUDED: Final = "included"
EXCLUDED: Final = "excluded"
# The data is older than the release whose backups have begun to cover it.
UNDECIDED: Final = "undecided"

# The values of `DataSource.left_out` that a choice causes.
IS_EXCLUDED: Final = "`orchestra backup exclude` has left it out"
AWAITS_CHOICE: Final = "earlier backups did not cover it, and it is neither included nor excluded yet"

# The choices of one namespace.
Choices: TypeAlias = Mapping[str, str]


def choices_of(namespace: core.Namespace) -> dict[str, str]:
    """Ignores what is not a choice, so that a damaged annotation leaves no data out."""
    try:
        stored = json.loads(namespace.metadata.annotations.get(CHOICES, "{}"))
        return {key: value for key, value in stored.items() if value in (INCLUDED, EXCLUDED, UNDECIDED)}
    except (ValueError, AttributeError, RecursionError):
        return {}


def set_choices(namespace: core.Namespace, choices: Choices) -> None:
    if choices:
        namespace.metadata.annotations[CHOICES] = json.dumps(choices, sort_keys=True)
    else:
        namespace.metadata.annotations.pop(CHOICES, None)


def application_key(name: str) -> str:
    return f"application/{name}"


def claim_key(name: str) -> str:
    return f"claim/{name}"


def folder_key(project: str, title: str) -> str:
    """`project` is "" for a folder outside of Compose projects, whose title is its path."""
    return posixpath.normpath(f"project/{project}/{title}" if project else f"host/{title}")


def is_host_key(key: str) -> bool:
    return key.startswith("host/")


def excluded_parts(choices: Choices, key: str) -> list[str]:
    """Returns the excluded paths in the folder with this key, as patterns that begin at its top."""
    inside = (each for each, choice in choices.items() if choice == EXCLUDED and each.startswith(f"{key}/"))
    return sorted(each.removeprefix(key) for each in inside)


def applications_of(pod: core.Pod) -> frozenset[str]:
    """Returns the names of a pod's application, and of its Compose project."""
    metadata = pod.metadata
    owner = next((each for each in metadata.ownerReferences if each.controller), None)
    name = owner.name if owner else metadata.name
    if owner and owner.kind == "ReplicaSet" and "pod-template-hash" in metadata.labels:
        name = name.removesuffix(f"-{metadata.labels['pod-template-hash']}")
    elif owner and owner.kind == "Job":
        # A CronJob appends the minutes since 1970 to its name.
        name = re.sub(r"-\d{8}$", "", name)
    return frozenset(filter(None, (name, metadata.labels.get(PROJECT_LABEL))))


def _choice_for(choices: Choices, key: str, *, is_default: bool) -> str | None:
    """A host folder that is saved only by default is excluded with the nearest chosen path above it."""
    own = choices.get(key)
    if own != INCLUDED and is_default and is_host_key(key):
        while key := key.rpartition("/")[0]:
            if choices.get(key) in (INCLUDED, EXCLUDED):
                return EXCLUDED if choices[key] == EXCLUDED else own
    return own


def why_left_out(
    choices: Choices, key: str, writers: Collection[Iterable[str]], by_settings: str, *, is_default: bool
) -> str:
    """Returns why backups leave out data, or "". `by_settings` is the answer of its annotations.

    `writers` has the `applications_of` each pod. Shared data is saved unless all of them are excluded.
    """
    choice = _choice_for(choices, key, is_default=is_default)
    if choice == INCLUDED:
        return ""
    are_excluded = (any(application_key(name) in choices for name in names) for names in writers)
    if choice == EXCLUDED or (writers and all(are_excluded)):
        return IS_EXCLUDED
    return by_settings or (AWAITS_CHOICE if is_default and choice == UNDECIDED else "")
