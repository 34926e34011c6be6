"""Stores what one command notes for later ones, as a JSON object in a ConfigMap of the project.

`stem` is the beginning of that ConfigMap's name.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Final

from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.conversion.labels import DATA_LABEL, PERMANENT, hashed_name, label_value
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core

_KEY: Final = "digests.json"


def read(deployed: DeployedProject, existing: Iterable[ApiObject], stem: str) -> dict[str, str]:
    """Returns a record. It is empty if it is missing or damaged."""
    for obj in existing:
        if isinstance(obj, core.ConfigMap) and obj.metadata.name == hashed_name(stem, deployed.name):
            try:
                return {str(name): str(each) for name, each in json.loads(obj.data[_KEY]).items()}
            except (ValueError, AttributeError):
                return {}
    return {}


async def write(
    deployed: DeployedProject, stem: str, entries: Mapping[str, str], *, is_permanent: bool
) -> None:
    """Replaces a record. Unless it is permanent, the next `up` or `down` deletes it. Raises: ApiError."""
    record = core.ConfigMap(data={_KEY: json.dumps(entries)})
    record.metadata.name = hashed_name(stem, deployed.name)
    record.metadata.namespace = deployed.namespace
    record.metadata.labels[PROJECT_LABEL] = label_value(deployed.name)
    if is_permanent:
        record.metadata.labels[DATA_LABEL] = PERMANENT
    await deployed.client.server_apply(record, force=True)
