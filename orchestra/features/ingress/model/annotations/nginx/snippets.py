"""The ingress-nginx annotations and global settings for snippets of nginx's configuration.

The package `../snippets` translates them. It is imported only for an Ingress that has a snippet.
"""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import (
    Declaration,
    ignored,
    no_effect,
    refused,
    supported,
)
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import split_list

_TRANSLATED: Final = (
    "[The common directives](../how-to/ingress-traffic.md#use-nginx-snippets) are translated. With any "
    "other directive, the Ingress is refused."
)
_TRANSLATED_GLOBALLY: Final = "If a directive cannot be translated, every Ingress is refused."
_STREAMS: Final = (
    "The proxy runs no stream servers of nginx. Use a TCPRoute, a UDPRoute or a LoadBalancer Service."
)
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "configuration-snippet": supported(_TRANSLATED),
    "server-snippet": supported(
        f"{_TRANSLATED} It affects only the paths of Ingresses in its own namespace."
    ),
    "auth-snippet": supported("Only `proxy_set_header` is translated."),
    "stream-snippet": refused(_STREAMS),
    # Several charts and guides have these misspellings.
    **dict.fromkeys(
        ("server-snippets", "configuration-snippets"),
        no_effect(
            "ingress-nginx does not know this plural either. It is refused if it would restrict access."
        ),
    ),
}
SETTINGS: Final[dict[str, Declaration]] = {
    "allow-snippet-annotations": supported(
        'The default is "true", since a snippet is translated, and never run.'
    ),
    "annotation-value-word-blocklist": supported("An Ingress with one of the words is refused."),
    "annotations-risk-level": ignored(
        "Annotations are data to the proxy. To forbid some of them, use allow-snippet-annotations or an "
        "[admission policy](../how-to/admission-policies.md)."
    ),
    "location-snippet": supported(f"It follows each Ingress's configuration-snippet. {_TRANSLATED_GLOBALLY}"),
    "server-snippet": supported(f"It follows each Ingress's server-snippet. {_TRANSLATED_GLOBALLY}"),
    "http-snippet": supported(f"It is read like the setting server-snippet. {_TRANSLATED_GLOBALLY}"),
    "global-auth-snippet": supported("Only `proxy_set_header` is translated."),
    "main-snippet": ignored("It configures nginx's processes, which the proxy does not have. Remove it."),
    "stream-snippet": ignored(_STREAMS),
}

_SNIPPET_ANNOTATIONS: Final = tuple(name for name in ANNOTATIONS if name != "stream-snippet")
_SNIPPET_SETTINGS: Final = ("http-snippet", "server-snippet", "location-snippet", "global-auth-snippet")


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    _check_blocked_words(reader)
    if any(map(reader.text, _SNIPPET_ANNOTATIONS)) or any(
        map(reader.global_settings.text, _SNIPPET_SETTINGS)
    ):
        from orchestra.features.ingress.model.annotations.snippets.reading import read_snippets

        read_snippets(reader, settings)


def _check_blocked_words(reader: AnnotationReader) -> None:
    words = split_list(reader.global_settings.text("annotation-value-word-blocklist"))
    for name, key in reader.keys.items():
        if word := next((word for word in words if word in reader.text(name)), None):
            reader.refusals.append(
                f'The annotation {key} contains "{word[:64]}", which the setting '
                f"annotation-value-word-blocklist in the ConfigMap {'/'.join(CONFIG_MAP_KEY)} forbids"
            )
