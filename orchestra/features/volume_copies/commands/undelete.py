"""Implements `orchestra volume undelete`. It needs only the rights of the role `edit`."""

import asyncio
import contextlib
from typing import Final

from orchestra.base.errors import AlreadyExists, OrchestraError
from orchestra.cli.session import Session
from orchestra.client.waiting.watches import wait_until_deleted, watch_object_until
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.problems.deleted_claims import UNDELETE
from orchestra.pb import meta, storage

_WAIT_SECONDS: Final = 60


def _successor(claim: storage.PersistentVolumeClaim) -> storage.PersistentVolumeClaim:
    old = claim.metadata
    metadata = meta.ObjectMeta(
        namespace=old.namespace,
        name=old.name,
        labels=old.labels,
        annotations={key: value for key, value in old.annotations.items() if key != UNDELETE},
        managedFields=old.managedFields,
    )
    # It has no owners, because the garbage collector may have deleted the claim on their behalf.
    return storage.PersistentVolumeClaim(metadata=metadata, spec=claim.spec)


async def undelete(session: Session, name: str) -> int:
    client = session.client
    key = PERSISTENT_VOLUME_CLAIM, session.namespace, name
    claim = await client.get(*key)
    if not claim.metadata.HasField("deletionTimestamp"):
        raise OrchestraError(f'claim "{name}" is not being deleted')
    await client.patch(*key, {"metadata": {"annotations": {UNDELETE: claim.metadata.uid}}}, "merge")
    try:
        async with asyncio.timeout(_WAIT_SECONDS):
            await wait_until_deleted(client, claim)
            # A StatefulSet may have created it, and that claim gets the volume too.
            with contextlib.suppress(AlreadyExists):
                await client.create(_successor(claim))
            if claim.spec.volumeName:
                await watch_object_until(
                    client, *key, lambda it: it is not None and it.status.phase == "Bound"
                )
    except TimeoutError:
        command = f"orchestra describe pvc {name} -n {session.namespace}"
        raise OrchestraError(f'claim "{name}" is not back yet: see `{command}`') from None
    session.print_line(f"persistentvolumeclaim/{name} is back, with its data")
    return 0
