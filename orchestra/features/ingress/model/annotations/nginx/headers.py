"""The ingress-nginx annotation and global settings that add the headers in a ConfigMap."""

import re
from collections.abc import Callable, Mapping
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import pattern_parser, split_list
from orchestra.features.ingress.model.route_scripts import INTERNAL_HEADER_PREFIX
from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb import routes_v1_pb2 as routes

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "custom-headers": supported(
        "The values are plain text, as in ingress-nginx. An empty one removes the header."
    ),
}
SETTINGS: Final[dict[str, Declaration]] = {
    "global-allowed-response-headers": supported("Without this setting, custom-headers may set any header."),
    "add-headers": supported(
        "The values may have variables. The headers are added to the responses of Ingresses."
    ),
    "proxy-set-headers": supported(
        "The values may have variables. The headers are added to the requests of Ingresses."
    ),
}

_NAME: Final = re.compile(r"[-\w]{1,200}", re.ASCII)
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
# These describe one connection, or say where a message ends.
_PROXY_HEADERS: Final = ("connection", "content-length", "keep-alive", "transfer-encoding", "upgrade")
# The proxy's buffer has room for 6,144 bytes of added headers.
_HEADER_BYTES_MAX: Final = 5000
_HEADERS_MAX: Final = 100
_parse_reference: Final = pattern_parser(
    r"([-a-z0-9]{1,63}/)?[-.a-z0-9]{1,253}", "the NAMESPACE/NAME of a ConfigMap"
)


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    for name, template in _global_headers(reader, "proxy-set-headers").items():
        settings.rule.script.request_headers.add(name=name, value=template)
    for name, template in _global_headers(reader, "add-headers").items():
        settings.rule.script.response_headers.add(name=name, value=template, is_default=True)
    config_map = reader.referenced("custom-headers", CONFIG_MAP)
    if config_map is None:
        return
    subject = f'The ConfigMap "{config_map.metadata.name}" of the annotation {reader.keys["custom-headers"]}'
    try:
        headers = _parse_headers(config_map.data, literal_template)
    except ValueError as problem:
        reader.refusals.append(f"{subject} {problem}")
        return
    allowed = split_list(reader.global_settings.text("global-allowed-response-headers").lower())
    forbidden = [name for name in headers if name.lower() not in allowed]
    if allowed and forbidden:
        reader.refusals.append(
            f"{subject} has the header {forbidden[0]}. Add it to the setting global-allowed-response-headers "
            f"in the ConfigMap {'/'.join(CONFIG_MAP_KEY)}, or remove it"
        )
    # Unlike a script, filters are understood by the agents of all releases. They apply after any snippet.
    changes = settings.rule.filters.response_headers
    for name, template in headers.items():
        if template:
            changes.set.append(routes.Header(name=name, value=config_map.data[name].strip()))
        else:
            changes.remove.append(name)


def _global_headers(reader: AnnotationReader, setting: str) -> dict[str, str]:
    """Returns the template of each header in the ConfigMap that a global setting names."""
    reference = reader.global_settings.parse(setting, _parse_reference, "")
    if not reference or reader.objects is None:
        return {}
    namespace, _, name = reference.rpartition("/")
    config_map = reader.objects.get(CONFIG_MAP, namespace or CONFIG_MAP_KEY[0], name)
    try:
        if config_map is None:
            raise ValueError("does not exist")
        return _parse_headers(config_map.data, reader.template)
    except ValueError as problem:
        reader.warnings.append(
            f'Orchestra ignores the setting {setting}: its ConfigMap "{reference}" {problem}'
        )
        return {}


def _parse_headers(data: Mapping[str, str], to_template: Callable[[str], str]) -> dict[str, str]:
    """Returns the headers' templates by name. Raises: ValueError, which completes "The ConfigMap ..."."""
    if (
        len(data) > _HEADERS_MAX
        or sum(len(f"{it}: {data[it]}\r\n".encode()) for it in data) > _HEADER_BYTES_MAX
    ):
        raise ValueError(f"has more than {_HEADERS_MAX} headers, or more than {_HEADER_BYTES_MAX} bytes")
    headers = {}
    for name in sorted(data):
        value = data[name].strip()
        if not _NAME.fullmatch(name):
            raise ValueError(f"has the key {name[:64]!r}, which is not the name of a header")
        if name.lower() in _PROXY_HEADERS or name.lower().startswith(INTERNAL_HEADER_PREFIX):
            raise ValueError(f"has the header {name}, which the proxy sets itself")
        if _CONTROL_CHARACTER.search(value):
            raise ValueError(f"has a line break or a control character in the header {name}")
        try:
            headers[name] = to_template(value)
        except ValueError as expectation:
            raise ValueError(f"has the header {name}, which has to be {expectation}") from None
    return headers
