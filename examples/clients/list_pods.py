"""Lists pods from Python."""

from orchestra.client import SyncClient
from orchestra.objects.kinds import POD

with SyncClient() as client:
    for pod in client.list(POD, "default"):
        print(pod.metadata.name, pod.status.phase, pod.spec.nodeName)
