"""Reports `x-orchestra` and the names under `orchestra.dev/` where they are misspelled or have no effect."""

import re
from collections.abc import Iterator, Mapping
from difflib import SequenceMatcher
from typing import Final

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.extension import EXTENSION, volume_extension
from orchestra.features.compose.project import KeyPath
from orchestra.features.ingress.model.https import CERTIFICATE
from orchestra.objects import names
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.network.sign_in import SIGN_IN, SIGN_IN_TTL
from orchestra.objects.own_names.usages import Form, Usage, is_own_key

_PLACES: Final = "a service, a volume or a bind mount"
_SIMILARITY_MIN: Final = 0.9
_SIGN_IN_ADVICE: Final = (
    f"it is an annotation of an Ingress. Give the service `{EXTENSION}: {{host: NAME, exposure: private}}`, "
    f"and then run `orchestra annotate ingress SERVICE {SIGN_IN}=...`"
)
_ADVICE: Final = {
    EXPOSURE: f"give the service `{EXTENSION}: {{exposure: private}}`, or `public`",
    CERTIFICATE: f"give the service `{EXTENSION}: {{host: NAME, certificate: ISSUER}}`",
    SIGN_IN: _SIGN_IN_ADVICE,
    SIGN_IN_TTL: _SIGN_IN_ADVICE,
}


def check_own_names(context: Context) -> None:
    for path, section in _sections(context.project.model, ()):
        has_names = path[-1:] in (("labels",), ("annotations",))
        for key in section:
            if _resembles_extension(key, path):
                _check_extension(context, section, (*path, key))
            elif has_names and is_own_key(key):
                why = _problem_of(path, key, str(section[key]))
                if why:
                    context.error((*path, key), why)


def _sections(value: object, path: KeyPath) -> Iterator[tuple[KeyPath, Mapping[str, object]]]:
    """Yields the mappings of the model, without those in extensions, which may be anchors for any place."""
    if isinstance(value, list):
        for index, item in enumerate(value):
            yield from _sections(item, (*path, index))
    elif isinstance(value, dict):
        yield path, value
        for key, member in value.items():
            # The second step of a path is the name of a service or of another resource.
            if not key.startswith("x-") or len(path) == 1:
                yield from _sections(member, (*path, key))


def _resembles_extension(key: str, path: KeyPath) -> bool:
    word = key.lower().replace("_", "-")
    if not word.startswith("x") or path[-1:] == ("environment",):
        return False
    # At the top, a key such as `x-orchestra-defaults` holds an anchor.
    has_suffix = bool(path) and re.match(f"{EXTENSION}[^a-z]", word) is not None
    return has_suffix or SequenceMatcher(None, word[:64], EXTENSION).ratio() >= _SIMILARITY_MIN


def _check_extension(context: Context, section: Mapping[str, object], path: KeyPath) -> None:
    match path[:-1]:
        case ("services" | "volumes", _):
            is_placed = True
        case ("services", _, "volumes", _):
            is_placed = section["type"] == "bind"
        case _:
            is_placed = False
    if not is_placed:
        context.error(path, f"has no effect here: the key {EXTENSION} belongs directly to {_PLACES}")
    elif path[-1] != EXTENSION:
        context.error(path, f'unknown key, did you mean "{EXTENSION}"?')
    elif path[0] == "volumes":
        # A volume that needs no claim is checked too.
        volume_extension(context, section, path[:-1])


def _problem_of(path: KeyPath, key: str, value: str) -> str:
    """Returns why an entry of the `labels` or `annotations` at `path` has no effect, or ""."""
    from orchestra.objects.own_names.problems import meant_name, problem_of

    if advice := _ADVICE.get(key):
        return f"has no effect here: {advice}"
    meant = meant_name(key)
    if advice := _ADVICE.get(meant):
        return f'Orchestra has no such name, and "{meant}" has no effect here: {advice}'
    match path[:-1]:
        case ("services", _):
            kind = "Pod"
        case ("services", _, "deploy"):
            kind = "Deployment"
        case ("volumes", _) | ("services", _, "volumes", _, "volume"):
            kind = "PersistentVolumeClaim"
        case ("services", _, "build"):
            # The names of images pass.
            kind = ""
        case _:
            kind = str(path[0]).removesuffix("s").capitalize()
    form: Form = "label" if path[-1] == "labels" and names.label_value(value) is None else "annotation"
    why = problem_of(Usage("", form, kind, key, value))
    if (
        why
        and form == "label"
        and not problem_of(Usage("", "annotation", kind, key, value))
        and kind == "Pod"
    ):
        return "has no effect as a label: put it under the service's `annotations`"
    return why
