"""Decides over which schemes an Ingress is served, from the entry points that it names for Traefik.

In Traefik, an entry point is a listening port. The proxy has only the ports 80 and 443, which are `web` and
`websecure` in k3s and in Traefik's Helm chart. Any other entry point usually has an address that fewer
clients can reach, so an administrator has to define what it stands for.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY, GlobalSettings
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.source_ranges import parse_ranges, restrict_sources
from orchestra.features.ingress.model.annotations.traefik.fields import Annotations
from orchestra.features.ingress.model.annotations.traefik.names import ENTRY_POINTS_SETTING
from orchestra.features.ingress.model.annotations.values import split_list

# The annotations that list entry points. The first one that is set counts. The others are Traefik 1's.
_ANNOTATIONS: Final = ("router.entrypoints", "frontend-entry-points", "traefik.frontend.entrypoints")
_SETTING: Final = f"the setting {ENTRY_POINTS_SETTING} in the ConfigMap {'/'.join(CONFIG_MAP_KEY)}"
_DEFINITION: Final = re.compile(r"([-.\w]+)\s*=\s*(https?)(?:\s+(.*))?")


class EntryPoint(NamedTuple):
    """The meaning of an entry point's name."""

    scheme: str
    # The clients that may use it, in CIDR notation. Without any ranges, all may.
    ranges: frozenset[str] = frozenset()


_BUILT_IN: Final = {
    **dict.fromkeys(("web", "http"), EntryPoint("http")),
    **dict.fromkeys(("websecure", "https"), EntryPoint("https")),
}


def defined_entry_points(global_settings: GlobalSettings) -> Mapping[str, EntryPoint]:
    """Returns all entry points by their names. It returns none if the global setting is invalid."""
    defined = global_settings.parse(ENTRY_POINTS_SETTING, _parse_definitions, dict[str, EntryPoint]())
    # The setting may have restricted a built-in name.
    return {} if ENTRY_POINTS_SETTING in global_settings.invalid else _BUILT_IN | defined


def _parse_definitions(text: str) -> dict[str, EntryPoint]:
    entry_points = {}
    for line in filter(None, map(str.strip, re.split(r"[;\n]", text))):
        found = _DEFINITION.fullmatch(line)
        if found is None:
            raise ValueError(
                'lines such as "internal=https 10.0.0.0/8", with http or https and optional ranges'
            )
        entry_points[found[1]] = EntryPoint(found[2], frozenset(parse_ranges(found[3]) if found[3] else ()))
    return entry_points


def read(reader: AnnotationReader, annotations: Annotations, settings: IngressSettings) -> None:
    """Applies the entry points and the annotation router.tls."""
    name = next((each for each in _ANNOTATIONS if split_list(annotations.text(each))), "")
    entry_points = _named_entry_points(reader, annotations, name) if name else []
    if annotations.enables("router.tls"):
        if entry_points and all(each.scheme == "http" for each in entry_points):
            annotations.warn(
                name, "names no entry point for HTTPS. With router.tls, only HTTPS is served anyway"
            )
        entry_points = [each._replace(scheme="https") for each in entry_points] or [EntryPoint("https")]
    # The ranges of each scheme that is served.
    ranges: dict[str, frozenset[str]] = {}
    for scheme in {each.scheme for each in entry_points}:
        of_scheme = [each.ranges for each in entry_points if each.scheme == scheme]
        ranges[scheme] = frozenset[str]().union(*of_scheme) if all(of_scheme) else frozenset()
    if len(set(ranges.values())) > 1:
        annotations.refuse(name, "admits other clients over HTTP than over HTTPS. Use one Ingress for each")
    elif any(ranges.values()):
        if settings.rule.access.satisfy_any:
            annotations.refuse(name, "admits only some clients, which the annotation satisfy: any would undo")
        restrict_sources(settings.rule.access, sorted(next(iter(ranges.values()))))
    if list(ranges) == ["https"]:
        settings.forbids_http = True
    elif list(ranges) == ["http"]:
        settings.serves_https = False
        settings.ssl_redirect = False


def _named_entry_points(reader: AnnotationReader, annotations: Annotations, name: str) -> list[EntryPoint]:
    defined = defined_entry_points(reader.global_settings)
    names = split_list(annotations.text(name))
    known = [defined[each] for each in names if each in defined]
    unknown = next((each[:64] for each in names if each not in defined), "")
    subject = f'names the entry point "{unknown}"'
    advice = f'with a line such as "{unknown}=https 10.0.0.0/8"'
    if not defined:
        annotations.refuse(name, f"cannot be applied while {_SETTING} is not valid")
    elif unknown and reader.objects is None:
        annotations.warn(name, f"{subject}, which works only if {_SETTING} defines it, {advice}")
    elif unknown and known:
        annotations.warn(name, f"{subject}, which {_SETTING} does not define. Only the others are served")
    elif unknown:
        annotations.refuse(
            name, f"{subject}, which may be meant for only some clients. Define it in {_SETTING}, {advice}"
        )
    return known
