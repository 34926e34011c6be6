"""The ingress-nginx annotations and global settings for access logs and tracing.

ingress-nginx logs every request by default. Orchestra logs only failed requests until an annotation or a
setting asks for more, because many nodes keep their logs on an SD card.
"""

import ipaddress
from typing import Final

from orchestra.base.addresses import host_port
from orchestra.features.ingress.model.annotations import access_logs
from orchestra.features.ingress.model.annotations.declarations import (
    Declaration,
    ignored,
    no_effect,
    supported,
)
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY, GlobalSettings
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import integer_parser, parse_boolean, split_list
from orchestra.pb import routes_v1_pb2 as routes

_SKIPPED_URLS_MAX: Final = 50
_URL_CHARS_MAX: Final = 1024
_SYSLOG_PORT: Final = 514
# Either of these turns the log of HTTP requests off with "true", and on with "false".
_SWITCHES: Final = ("disable-access-log", "disable-http-access-log")

_NO_TRACING: Final = ignored(
    "The proxy creates no spans. It passes `traceparent` and other tracing headers on, so instrument the "
    "application."
)
_TRACING_DETAIL: Final = no_effect("The proxy creates no spans.")
_NO_FILES: Final = no_effect("The proxy writes no files. Its lines go to the log of its pod.")
_NO_STREAM_LOG: Final = no_effect("Connections that the proxy forwards whole are not logged.")
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "enable-access-log": supported(
        "Off by default, except for failed requests. "
        "See [access logs](../how-to/ingress-monitoring.md#access-logs)."
    ),
    "enable-rewrite-log": ignored("Rewrites are not logged. Check the path in the application's own log."),
    "enable-opentelemetry": _NO_TRACING,
    "enable-opentracing": _NO_TRACING,
    "opentelemetry-operation-name": _TRACING_DETAIL,
    "opentelemetry-trust-incoming-span": _TRACING_DETAIL,
    "opentracing-trust-incoming-span": _TRACING_DETAIL,
}
_TRACING_DETAILS: Final = (
    "opentelemetry-config opentelemetry-operation-name opentelemetry-trust-incoming-span otlp-collector-host "
    "otlp-collector-port otel-max-queuesize otel-schedule-delay-millis otel-max-export-batch-size "
    "otel-service-name otel-sampler otel-sampler-parent-based otel-sampler-ratio "
    "opentracing-operation-name opentracing-location-operation-name opentracing-trust-incoming-span "
    "zipkin-collector-host zipkin-collector-port zipkin-service-name zipkin-sample-rate "
    "jaeger-collector-host jaeger-collector-port jaeger-endpoint jaeger-service-name "
    "jaeger-propagation-format jaeger-sampler-type jaeger-sampler-param jaeger-sampler-host "
    "jaeger-sampler-port jaeger-trace-context-header-name jaeger-debug-header jaeger-baggage-header "
    "jaeger-trace-baggage-header-prefix datadog-collector-host datadog-collector-port datadog-service-name "
    "datadog-environment datadog-operation-name-override datadog-priority-sampling datadog-sample-rate"
)
SETTINGS: Final[dict[str, Declaration]] = {
    "enable-metrics": supported(
        "In ingress-nginx this is a flag. `false` stops the "
        "[counting of requests](../how-to/ingress-monitoring.md)."
    ),
    "disable-access-log": supported(
        "`false` logs the requests of all routes, and `true` overrides the annotations that ask for a log. "
        "Failed requests are logged in any case."
    ),
    "disable-http-access-log": supported("The same as `disable-access-log`."),
    "log-format-upstream": supported(
        "It turns the log on for all routes. Only "
        "[some variables](../how-to/ingress-monitoring.md#the-format) have values."
    ),
    "log-format-escape-json": supported(),
    "log-format-escape-none": ignored("Text from clients is always escaped, so that it cannot forge lines."),
    "skip-access-log-urls": supported(f"At most {_SKIPPED_URLS_MAX} URLs. Their failures are still logged."),
    "enable-syslog": supported("It turns the log on for all routes, and sends it by UDP."),
    "syslog-host": supported("It has to be an IP address, such as the cluster IP of a Service."),
    "syslog-port": supported(),
    "enable-access-log-for-default-backend": no_effect(
        "While all routes are logged, so are the requests that match no route."
    ),
    "enable-auth-access-log": ignored(
        "Requests to an authentication service are logged only if its URL leads to an Ingress with a log."
    ),
    "access-log-path": _NO_FILES,
    "http-access-log-path": _NO_FILES,
    "access-log-params": _NO_FILES,
    "error-log-path": _NO_FILES,
    "error-log-level": no_effect("The proxy logs its warnings and errors, and each failed request."),
    "disable-stream-access-log": _NO_STREAM_LOG,
    "stream-access-log-path": _NO_STREAM_LOG,
    "log-format-stream": _NO_STREAM_LOG,
    "enable-opentelemetry": _NO_TRACING,
    "enable-opentracing": _NO_TRACING,
    **dict.fromkeys(_TRACING_DETAILS.split(), _TRACING_DETAIL),
}


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    settings.access_log = reader.parse("enable-access-log", parse_boolean, None)
    key = access_logs.ACCESS_LOG_ANNOTATION
    if value := reader.ingress.metadata.annotations.get(key, "").strip():
        try:
            settings.access_log = parse_boolean(value)
        except ValueError as expectation:
            reader.warnings.append(f"Orchestra ignores the annotation {key}, which has to be {expectation}")
    if settings.access_log and any(map(reader.global_settings.boolean, _SWITCHES)):
        reader.warnings.append(
            f"Only failed requests are logged, because the ConfigMap {'/'.join(CONFIG_MAP_KEY)} disables "
            "access logs"
        )


def read_proxy_options(global_settings: GlobalSettings, options: routes.ProxyOptions) -> None:
    log = routes.AccessLog(
        format=global_settings.parse("log-format-upstream", _parse_format, ""),
        escapes_json=global_settings.boolean("log-format-escape-json"),
        skipped_urls=global_settings.parse("skip-access-log-urls", _parse_urls, list[str]()),
        syslog_address=_syslog_address(global_settings),
        no_metrics=not global_settings.boolean("enable-metrics", default=True),
    )
    if unavailable := access_logs.unavailable_variables(log.format):
        # The format is used all the same, because its consumer could not parse the default one.
        names = ", ".join(f"${name[:64]}" for name in unavailable[:10])
        global_settings.invalid["log-format-upstream"] = f"without {names}, which Orchestra logs as empty"
    disabled = [global_settings.parse(name, parse_boolean, None) for name in _SWITCHES]
    if any(disabled):
        log.scope = routes.AccessLog.NONE
    elif False in disabled or global_settings.text("log-format-upstream") or log.syslog_address:
        log.scope = routes.AccessLog.ALL
    if log != routes.AccessLog():
        options.access_log.CopyFrom(log)


def _parse_format(value: str) -> str:
    if len(value) > access_logs.FORMAT_CHARS_MAX or not "".join(value.split()).isprintable():
        raise ValueError(f"a text of at most {access_logs.FORMAT_CHARS_MAX} printable characters")
    return value


def _parse_urls(value: str) -> list[str]:
    urls = split_list(value)
    are_valid = all(url.startswith("/") and len(url) <= _URL_CHARS_MAX and url.isprintable() for url in urls)
    if len(urls) > _SKIPPED_URLS_MAX or not are_valid:
        raise ValueError(f"a list of at most {_SKIPPED_URLS_MAX} paths, such as /healthz,/ping")
    return urls


def _syslog_address(global_settings: GlobalSettings) -> str:
    """Returns the syslog server as ADDRESS:PORT, or "" if there is none."""
    if not global_settings.boolean("enable-syslog"):
        return ""
    port = global_settings.parse("syslog-port", integer_parser(1, 65535), _SYSLOG_PORT)
    try:
        # HAProxy would resolve a name only when it starts, and would not start if that failed.
        address = ipaddress.ip_address(global_settings.text("syslog-host").strip("[]"))
    except ValueError:
        global_settings.invalid["syslog-host"] = "an IP address, such as the cluster IP of a Service"
        return ""
    return host_port(str(address), port)
