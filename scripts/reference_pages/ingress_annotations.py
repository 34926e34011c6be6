"""Generates the pages with the status of each annotation, middleware and global setting."""

from collections.abc import Iterator, Mapping
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration
from orchestra.features.ingress.model.annotations.parsing import GROUPS
from orchestra.features.ingress.model.annotations.traefik import (
    middlewares,
    names,
    router,
    services,
    version_1,
)
from scripts.reference_pages.markdown import code, page, table

_SOURCE: Final = "the tables in orchestra/features/ingress/model/annotations"
_STATUSES: Final = """\
| Status | Meaning |
|---|---|
| supported | It works as with the original controller, except for what the note says. |
| no effect | It tunes something that Orchestra's proxy does not need. It is accepted without a warning. |
| ignored | It is not implemented. Requests are served without it, and you get a warning. |
| refused | It is not implemented, and ignoring it would be unsafe. Requests get status 503 while it is set. |"""
_ANNOTATIONS_INTRODUCTION: Final = """\
Orchestra's built-in [ingress controller](../how-to/ingress.md) reads the annotations that Helm charts write for
ingress-nginx and [Traefik](#traefik). The prefix of ingress-nginx's names is `nginx.ingress.kubernetes.io/`, or the
older `ingress.kubernetes.io/`. The cluster-wide defaults are in [the global settings](ingress-settings.md).

An annotation that is not listed here, or that belongs to another ingress controller, is ignored with a warning.
If its name suggests that it restricts access, the Ingress is refused instead. `kubectl apply` prints these
warnings, and `kubectl describe ingress` shows them as events."""
_TRAEFIK_INTRODUCTION: Final = """\
## Traefik

The prefix of these names is `traefik.ingress.kubernetes.io/`, unless a name begins with `traefik.`. Their
case does not matter. [Ingresses written for Traefik](../how-to/ingress-traefik.md) shows how to use them. A
Middleware with a type or a field that Orchestra does not know refuses the Ingress."""
_SETTINGS_INTRODUCTION: Final = """\
Orchestra's built-in [ingress controller](../how-to/ingress.md) reads its cluster-wide settings from the
ConfigMap `kube-system/orchestra-ingress`, which has the same keys as the ConfigMap of ingress-nginx. It does
not exist until you create it:

    kubectl create configmap orchestra-ingress -n kube-system --from-literal=use-gzip=true

Changes take effect immediately. An unknown key or an invalid value causes an event, which
`kubectl describe configmap orchestra-ingress -n kube-system` shows. Many settings are the defaults of
[annotations](ingress-annotations.md) with the same names."""


def ingress_annotations_page() -> str:
    """Returns docs/reference/ingress-annotations.md."""
    groups = {title: group.ANNOTATIONS for title, group in GROUPS.items()}
    blocks = [_ANNOTATIONS_INTRODUCTION, _STATUSES, *_sections("Annotation", groups)]
    traefik = {
        "Annotations of Ingresses": router.ANNOTATIONS,
        "Annotations of Services": services.ANNOTATIONS,
        "Annotations of Traefik 1": version_1.ANNOTATIONS,
    }
    blocks += [_TRAEFIK_INTRODUCTION, *_sections("Annotation", traefik, level=3)]
    blocks += _sections("Type", {"Middlewares": middlewares.MIDDLEWARES}, level=3)
    return page("Ingress annotations", _SOURCE, blocks)


def ingress_settings_page() -> str:
    """Returns docs/reference/ingress-settings.md."""
    groups = {title: group.SETTINGS for title, group in GROUPS.items()} | {"Traefik": names.SETTINGS}
    blocks = [_SETTINGS_INTRODUCTION, _STATUSES, *_sections("Setting", groups)]
    return page("Global settings of the ingress controller", _SOURCE, blocks)


def _sections(heading: str, groups: Mapping[str, Mapping[str, Declaration]], level: int = 2) -> Iterator[str]:
    """Yields a title and a table for each group. Names with the same status and the same note share a row."""
    for title, declarations in groups.items():
        row_names: dict[Declaration, list[str]] = {}
        for name, declaration in declarations.items():
            row_names.setdefault(declaration, []).append(name)
        if row_names:
            yield f"{'#' * level} {title}"
            rows = (
                [", ".join(map(code, row_names[each])), each.support.value, each.note] for each in row_names
            )
            yield table([heading, "Status", "Note"], rows)
