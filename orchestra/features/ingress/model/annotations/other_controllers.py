"""Recognizes the annotations for other ingress controllers that an Ingress does not need on Orchestra.

A Helm chart often asks for the same thing once for each controller. Orchestra warns about an annotation that
it ignores, but a warning about such a copy would be noise. This module is never asked about an annotation
that restricts access.
"""

from collections.abc import Collection
from typing import Final

# The names, without a prefix, that enable what the proxy always does, or tune buffers that it does not have.
_NO_EFFECT: Final = frozenset(
    (
        "websocket-services",
        "proxy-buffering",
        "proxy-buffers",
        "proxy-max-temp-file-size",
        "keepalive",
        "server-tokens",
    )
)
# For names that differ from ingress-nginx's: its annotations with the same purpose.
_COUNTERPARTS: Final = {
    "client-max-body-size": ("proxy-body-size",),
    "cookie-persistence": ("affinity",),
    "cors-enable": ("enable-cors",),
    "grpc-services": ("backend-protocol",),
    "path-rewrite": ("rewrite-target",),
    "protocol": ("backend-protocol",),
    "redirect-to-https": ("ssl-redirect", "force-ssl-redirect"),
    "rewrites": ("rewrite-target",),
    "server-ssl": ("backend-protocol",),
    "ssl-services": ("backend-protocol",),
    "timeout-connect": ("proxy-connect-timeout",),
    "timeout-server": ("proxy-read-timeout",),
    "timeout-tunnel": ("proxy-read-timeout",),
}


def is_needless(name: str, value: str, supported_names: Collection[str]) -> bool:
    """Whether ignoring another controller's annotation, whose name has no prefix here, loses nothing.

    `supported_names` are those of the Ingress's annotations for ingress-nginx that Orchestra supports.
    """
    # The size 0 means no limit, which is the proxy's default.
    if name in _NO_EFFECT or (name == "client-max-body-size" and value.strip() in ("0", "0m")):
        return True
    return any(each in supported_names for each in (name, *_COUNTERPARTS.get(name, ())))
