"""A StatefulSet whose only pod has the short lease and writes heartbeats, so that a second one would show."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from orchestra.objects.kinds import STATEFUL_SET
from orchestra.objects.manifests import load_documents
from orchestra.pb import apps
from scripts.chaos_scenarios.heartbeats import Beat
from scripts.chaos_scenarios.trial import Trial
from scripts.chaos_scenarios.waiting import retry

WRITER: Final = "writer-0"
# The masters' flag for a lease that a scenario can outlast, and that a busy machine still renews in time.
SHORT_LEASE: Final = "--node-lease=12s"
_MANIFEST: Final = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: writer, namespace: default}
spec:
  serviceName: writer
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}, annotations: {orchestra.dev/at-most-one: "true"}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: writer, command: [sh]}]
"""


@asynccontextmanager
async def running_writer(trial: Trial, storage_class: str = "") -> AsyncIterator[Beat]:
    """Runs the pod WRITER during the block. Yields its first heartbeat. Raises: ApiError, TimeoutError.

    With a StorageClass, it has the claim `data`, and writes its run's id to the file `runs` before each beat.
    """
    (document,) = load_documents(_MANIFEST.encode(), "chaos").objects
    writer = document.obj
    assert isinstance(writer, apps.StatefulSet)
    work = "true"
    if storage_class:
        claim = writer.spec.volumeClaimTemplates.add()
        claim.metadata.name = "data"
        claim.spec.storageClassName = storage_class
        claim.spec.accessModes.append("ReadWriteOnce")
        claim.spec.resources.requests["storage"].string = "10Mi"
        writer.spec.template.spec.containers[0].volumeMounts.add(name="data", mountPath="/data")
        work = 'echo "$run" >>"$VOLUME_DATA/runs"'
    trial.heartbeats.add_to(writer.spec.template, work)
    async with trial.client() as client:
        await retry(lambda: client.apply(writer))
        yield await trial.heartbeats.next_beat(WRITER)
        await retry(lambda: client.delete(STATEFUL_SET, "default", "writer"))
