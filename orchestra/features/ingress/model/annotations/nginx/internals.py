"""The global settings of ingress-nginx that tune nginx itself, or that enable modules which HAProxy lacks.

Orchestra implements none of them. They are declared so that a ConfigMap can be copied from ingress-nginx, and
its owner learns which settings matter.
"""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, ignored, no_effect
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings

# Each text has the names of the settings that share a declaration.
_DECLARATIONS: Final = {
    "worker-processes worker-cpu-affinity enable-multi-accept reuse-port enable-aio-write": no_effect(
        "HAProxy runs one thread for each CPU."
    ),
    "max-worker-connections max-worker-open-files": no_effect(
        "HAProxy derives its limit on connections from up to 65,536 open files."
    ),
    "worker-shutdown-timeout enable-serial-reloads": no_effect(
        "After a [reload](proxy.md#configuration-changes-and-reloads), the old process runs "
        "until its connections have ended."
    ),
    "map-hash-bucket-size server-name-hash-bucket-size server-name-hash-max-size variables-hash-bucket-size "
    "variables-hash-max-size proxy-headers-hash-bucket-size proxy-headers-hash-max-size lua-shared-dicts": (
        no_effect("HAProxy sizes its tables itself.")
    ),
    "keep-alive-requests http2-max-requests": no_effect(
        "A client's connection serves any number of requests."
    ),
    "upstream-keepalive-time upstream-keepalive-timeout upstream-keepalive-requests": no_effect(
        "The proxy closes an idle connection to a backend within seconds, before the backend does."
    ),
    "ignore-invalid-headers": no_effect(
        "A header whose name HTTP allows is passed on, and any other gets status 400."
    ),
    "server-tokens": no_effect("The proxy adds no `Server` header, and never shows its version."),
    "default-type": no_effect("The proxy serves no files. Its own responses are plain text."),
    "disable-ipv6": no_effect("The proxy listens on IPv6 only if the node has it."),
    "disable-ipv6-dns": no_effect("The proxy resolves external names only to IPv4 addresses."),
    "nginx-status-ipv4-whitelist nginx-status-ipv6-whitelist": no_effect("The proxy has no status page."),
    "gzip-level": no_effect("HAProxy has one level of compression, which is fast."),
    "gzip-disable": ignored("Every client that sends `Accept-Encoding: gzip` gets compressed responses."),
    "enable-brotli": ignored("HAProxy has no Brotli. Set `use-gzip`, or compress in the application."),
    "brotli-level brotli-min-length brotli-types": no_effect("See `enable-brotli`."),
    "use-geoip use-geoip2": ignored(
        "The proxy has no GeoIP database. Use a header from a CDN, such as `CF-IPCountry`."
    ),
    "geoip2-autoreload-in-minutes": no_effect("See `use-geoip2`."),
    "bind-address": ignored(
        "The proxy listens on all addresses of its nodes. Choose the nodes with the label "
        "`orchestra.dev/proxy`, or close addresses with a firewall."
    ),
    "debug-connections": ignored("The proxy has no debug log. Its pod's log shows each failed request."),
}
ANNOTATIONS: Final[dict[str, Declaration]] = {}
SETTINGS: Final = {name: each for names, each in _DECLARATIONS.items() for name in names.split()}


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Does nothing, because none of these settings is implemented."""
