"""The ingress-nginx annotations and global settings for a default backend and for custom error pages.

Both send requests to an "error backend". `control/ingresses/balancing.py` adds the headers that tell this
backend which Ingress and Service have failed.
"""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import integer_parser, pattern_parser, split_list
from orchestra.objects.kinds import SERVICE
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes

_SHARED: Final = {
    "custom-http-errors": supported(
        "A page may have up to 28 KB. If a ready pod cannot be reached or does not respond in time, the "
        "proxy's 502, 503 or 504 keeps its own text."
    ),
    "disable-proxy-intercept-errors": supported(),
}
ANNOTATIONS: Final[dict[str, Declaration]] = {"default-backend": supported(), **_SHARED}
SETTINGS: Final[dict[str, Declaration]] = {
    **_SHARED,
    "error-backend-service": supported(
        "The Service that has the pages for `custom-http-errors` if an Ingress has no `default-backend`, as "
        "NAMESPACE/NAME. ingress-nginx uses its flag `--default-backend-service` for that."
    ),
}

_parse_status: Final = integer_parser(300, 599)
_parse_service: Final = pattern_parser(r"[-a-z0-9]{1,63}/[-a-z0-9]{1,63}", "NAMESPACE/NAME of a Service")


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    global_settings = reader.global_settings
    global_statuses = global_settings.parse("custom-http-errors", _parse_statuses, list[int]())
    statuses = reader.parse("custom-http-errors", _parse_statuses, global_statuses)
    global_reference = global_settings.parse("error-backend-service", _parse_service, "")
    keeps_responses = reader.boolean(
        "disable-proxy-intercept-errors", global_settings.boolean("disable-proxy-intercept-errors")
    )
    if reader.objects is None:
        return
    own_service = reader.referenced("default-backend", SERVICE, is_essential=False)
    service = own_service
    if service is None and statuses and global_reference:
        service = reader.objects.get(SERVICE, *global_reference.split("/"))
    if service is None:
        if statuses and not reader.text("default-backend"):
            reader.warnings.append(
                "custom-http-errors has no effect, because no Service has the pages. Name one in the "
                "annotation default-backend, or in the setting error-backend-service of the ConfigMap "
                + "/".join(CONFIG_MAP_KEY)
            )
        return
    backend = _first_port(service)
    if backend is None:
        reader.warnings.append(f'The Service "{service.metadata.name}" for error pages has no TCP port')
        return
    if own_service is not None or 503 in statuses:
        settings.backend.fallback.CopyFrom(backend)
        # The pages' Service takes no part in the sessions or the hashing of the Service that it replaces.
        settings.backend.fallback.balancing.SetInParent()
        if own_service is None:
            settings.backend.fallback.filters.path.whole = "/"
    if statuses and not keeps_responses:
        settings.rule.error_pages.CopyFrom(
            routes.ErrorPages(statuses=statuses, backend=backend, status_header="X-Code")
        )


def _parse_statuses(text: str) -> list[int]:
    try:
        return sorted(set(map(_parse_status, split_list(text))))
    except ValueError:
        raise ValueError("a list of statuses from 300 to 599, separated by commas") from None


def _first_port(service: core.Service) -> routes.Backend | None:
    for port in service.spec.ports:
        if port.protocol in ("", "TCP"):
            return routes.Backend(
                namespace=service.metadata.namespace, service=service.metadata.name, port=port.port, weight=1
            )
    return None
