"""Finds the claims in other namespaces that hold the volumes of a project."""

from contextlib import suppress

from orchestra.base.errors import Forbidden, NotFound
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.conversion.data.volume_names import has_own_name, has_volume_name
from orchestra.features.compose.conversion.labels import DATA_LABEL
from orchestra.features.compose.conversion.target import ForeignClaim, Target
from orchestra.features.compose.project import Project
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, ROLE_BINDING
from orchestra.pb import storage


async def read_foreign_claims(
    deployed: DeployedProject, project: Project, target: Target
) -> list[ForeignClaim] | None:
    """Returns `Target.foreign_claims`. Raises: ApiError."""
    client = deployed.client
    own = [obj for obj in target.existing or () if isinstance(obj, storage.PersistentVolumeClaim)]
    names = [
        volume.get("name", key)
        for key, volume in project.model.get("volumes", {}).items()
        if has_own_name(project, key)
        or not any(has_volume_name(each, volume.get("name", key)) for each in own)
    ]
    if not names:
        return []
    try:
        claims = [
            claim
            for claim in await client.list(PERSISTENT_VOLUME_CLAIM, labels=DATA_LABEL)
            if claim.metadata.namespace != deployed.namespace
            and any(has_volume_name(claim, name) for name in names)
        ]
        found = []
        for claim in claims:
            volume = None
            with suppress(NotFound):
                if claim.spec.volumeName:
                    volume = await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
            bindings = [
                *await client.list(ROLE_BINDING, deployed.namespace),
                *await client.list(ROLE_BINDING, claim.metadata.namespace),
            ]
            found.append(ForeignClaim(claim, volume, crosses_users=bool(bindings)))
    except Forbidden:
        return None
    return found
