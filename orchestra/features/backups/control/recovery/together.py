"""Keeps a pod with several volumes from starting while only some of them are restored."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from orchestra.base.errors import NotFound
from orchestra.features.backups.control.restoring.claims import is_recreated
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.volume_copies.tasks.claim_filling import annotate
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD
from orchestra.objects.volumes.backups import SavedVolume


async def restore_together(
    restore: Restore, named: Sequence[SavedVolume], run: Callable[[], Awaitable[int]]
) -> int:
    """Calls `run`, and returns its exit code. Running pods go on until the first volume is replaced.

    If it fails after that, the other claims stay held until the restore is repeated.
    """
    client = restore.client
    namespace = restore.request.to_namespace or named[0].namespace
    by_claim = {each.claim: each for each in named if each.type == "volume"}
    has_folders = any(each.type == "folder" for each in named)
    claims = set()
    uids = set()
    for pod in (await client.list(POD, namespace)).items:
        own = by_claim.keys() & volumes.claim_names(pod)
        has_folder = has_folders and any(each.volumeSource.HasField("hostPath") for each in pod.spec.volumes)
        if len(own) > 1 or (own and has_folder):
            claims |= own
            uids.add(pod.metadata.uid)
    held = []
    code = 1
    try:
        for name in sorted(claims):
            with suppress(NotFound):
                claim = await client.get(PERSISTENT_VOLUME_CLAIM, namespace, name)
                if not claim.spec.volumeName or volumes.RESTORING in claim.metadata.annotations:
                    continue
                # The restore itself holds a recreated claim, and for longer.
                if not is_recreated(
                    await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName), by_claim[name]
                ):
                    held.append(restore.claim(namespace, name))
                    await annotate(held[-1], {volumes.RESTORING: volumes.AWAITS_DATA})
        code = await run()
        return code
    finally:
        pods = (await client.list(POD, namespace)).items
        running = {each.metadata.uid for each in pods if not each.metadata.HasField("deletionTimestamp")}
        if not code or uids <= running:
            for each in held:
                with suppress(NotFound):
                    await annotate(each, {volumes.RESTORING: None})
        elif held:
            restore.reporter.warn("Pods wait until all their volumes are restored: run this again")
