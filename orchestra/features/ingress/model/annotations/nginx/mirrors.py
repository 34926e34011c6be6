"""The ingress-nginx annotations that send a copy of each request to a second server, the mirror."""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.destinations import ParsedUrl, parse_destination
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import choice_parser, pattern_parser

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "mirror-target": supported(
        "A slow mirror never delays the client. A Service of another namespace needs the setting "
        "`allow-cross-namespace-resources`."
    ),
    "mirror-host": supported(),
    "mirror-request-body": supported('A request whose body is above 16 KiB is mirrored only with "off".'),
}
SETTINGS: Final[dict[str, Declaration]] = {}


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    target = reader.parse("mirror-target", lambda url: _parse_target(reader, url), None)
    if target is None:
        return
    has_path = "/" in reader.text("mirror-target").partition("://")[2] or target.path != "/"
    path = target.path if has_path else "${request_uri}"
    if "$" not in path and "?" not in path:
        # nginx keeps the request's query unless the URL has a variable.
        path += "${is_args}${args}"
    settings.rule.filters.mirrors.add(
        destination=target.destination,
        host=reader.parse("mirror-host", pattern_parser(r"[-\w.:\[\]]{1,260}", "a host name"), target.host),
        path=path,
        omits_body=reader.parse("mirror-request-body", choice_parser("on", "off"), "on") == "off",
    )


def _parse_target(reader: AnnotationReader, url: str) -> ParsedUrl:
    target = parse_destination(reader, url)
    if target.destination.front:
        raise ValueError("a URL that does not lead back to this proxy. Use the name of the mirror's Service")
    is_foreign = target.destination.backend.namespace not in ("", reader.namespace)
    # Without `objects`, the global settings are unknown.
    if (
        is_foreign
        and reader.objects
        and not reader.global_settings.boolean("allow-cross-namespace-resources")
    ):
        raise ValueError(
            f'a URL of a Service in the namespace "{reader.namespace}", unless the setting '
            "allow-cross-namespace-resources is on"
        )
    return target
