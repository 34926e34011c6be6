"""The ordinals and names of a StatefulSet's pods and volume claims."""

import re
from collections.abc import Sequence
from typing import Final

from orchestra.pb import apps, core, storage

POD_NAME_LABEL: Final = "statefulset.kubernetes.io/pod-name"
POD_INDEX_LABEL: Final = "apps.kubernetes.io/pod-index"

_NUMBERED: Final = re.compile(r"(.+)-(0|[1-9][0-9]{0,9})")


def split_ordinal(name: str) -> tuple[str, int]:
    """Splits a name such as `db-2` into `db` and 2. A name without an ordinal gives "" and -1."""
    found = _NUMBERED.fullmatch(name)
    return (found[1], int(found[2])) if found else ("", -1)


def ordinals_of(owner: apps.StatefulSet) -> range:
    """Returns the ordinals for which the StatefulSet should have a pod."""
    return range(owner.spec.ordinals.start, owner.spec.ordinals.start + owner.spec.replicas)


def claim_name(template: storage.PersistentVolumeClaim, pod_name: str) -> str:
    """Returns the name of a pod's claim from a template, such as `data-db-2`."""
    return f"{template.metadata.name}-{pod_name}"


def add_claims(spec: core.PodSpec, templates: Sequence[storage.PersistentVolumeClaim], pod_name: str) -> None:
    """Gives a pod a volume for each claim template, in place of a volume of the same name."""
    for template in templates:
        name = template.metadata.name
        volume = next((v for v in spec.volumes if v.name == name), None) or spec.volumes.add(name=name)
        # In protobuf, the fields for a volume's type, such as `emptyDir`, are nested in `volumeSource`.
        volume.volumeSource.Clear()
        volume.volumeSource.persistentVolumeClaim.claimName = claim_name(template, pod_name)
