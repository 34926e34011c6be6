"""Formats sentences and suggested commands for explanations."""

import re
import shlex
from collections.abc import Iterable
from itertools import islice
from typing import Final

from orchestra.objects.workloads.applications import ObjectName

NAMES_COMPARED_MAX: Final = 200


def command(verb: str, about: ObjectName, *words: str) -> str:
    """Returns `orchestra VERB KIND/NAME WORDS... -n NAMESPACE` for the object `about`, quoted for a shell."""
    namespace = ["-n", about.namespace] if about.namespace else []
    return shlex.join(["orchestra", *verb.split(), f"{about.kind.lower()}/{about.name}", *words, *namespace])


def sentence(text: str) -> str:
    """Turns a status or event message into a sentence: on one line, capitalized, and with a full stop."""
    text = " ".join(text.split())
    begins_with_name = re.match(r"[\w*-]+[./]\w", text)
    first = text[:1] if begins_with_name else text[:1].upper()
    return f"{first}{text[1:].removesuffix('.')}." if text else ""


def with_command(advice: str, command_line: str = "") -> str:
    return f"{advice.removesuffix('.')}: `{command_line}`" if command_line else advice


def is_misspelling(written: str, name: str) -> bool:
    """Whether two names differ only in case, and in one wrong, missing, extra or swapped character."""
    shorter, longer = sorted((written.lower(), name.lower()), key=len)
    start = next((index for index, each in enumerate(shorter) if each != longer[index]), len(shorter))
    shorter = shorter[start:]
    longer = longer[start:]
    return longer[1:] in (shorter, shorter[1:]) or shorter == longer[1::-1] + longer[2:]


def did_you_mean(missing: str, names: Iterable[str]) -> str:
    """Returns a question with up to three names that resemble a missing one, or ""."""
    similar = [
        name
        for name in islice(names, NAMES_COMPARED_MAX)
        if is_misspelling(missing, name) or name.startswith(missing) or missing.startswith(name)
    ]
    return f"Did you mean {' or '.join(similar[:3])}?" if similar else ""
