"""Formats labels, label selectors and lists of containers as kubectl does, for `get` and `describe`."""

from collections.abc import Mapping, Sequence

from orchestra.pb import core, meta


def labels_text(labels: Mapping[str, str]) -> str:
    """Formats labels as `a=b,c=d`, or as `<none>`."""
    return ",".join(f"{key}={labels[key]}" for key in sorted(labels)) or "<none>"


def selector_text(selector: meta.LabelSelector) -> str:
    """Formats a label selector as `a=b,c in (d,e),!f`, or as `<none>` if it is empty."""
    requirements = [f"{key}={selector.matchLabels[key]}" for key in sorted(selector.matchLabels)]
    for requirement in selector.matchExpressions:
        values = ",".join(sorted(requirement.values))
        requirements.append(
            {
                "In": f"{requirement.key} in ({values})",
                "NotIn": f"{requirement.key} notin ({values})",
                "Exists": requirement.key,
                "DoesNotExist": f"!{requirement.key}",
            }.get(requirement.operator, f"{requirement.key} {requirement.operator} ({values})")
        )
    return ",".join(requirements) or "<none>"


def container_cells(containers: Sequence[core.Container]) -> list[str]:
    """Returns the cells for the CONTAINERS and IMAGES columns of a workload."""
    images = [container.image for container in containers if container.image]
    return [",".join(container.name for container in containers), ",".join(images) or "<none>"]
