"""How a stopped Compose service is marked, and the patch that starts it again.

`orchestra compose stop` keeps a service's workload, but without pods: a Deployment or a StatefulSet has zero
replicas, a Job is suspended, and a DaemonSet selects no node. Applying the project's objects again does not
undo all of that, so the caller also sends `resume_patch`.
"""

from typing import Final

from orchestra.objects.kinds import ApiObject
from orchestra.pb import apps, batch

# An annotation of a stopped workload, with its number of replicas before. Also the label that a stopped
# DaemonSet asks of a node.
STOPPED: Final = "orchestra.dev/compose-stopped"


def resume_patch(workload: ApiObject, *, keeps_replicas: bool) -> dict[str, object]:
    """Returns the merge patch that undoes `compose stop`.

    keeps_replicas: the caller sets the number of replicas itself, by applying the project's objects.
    """
    spec: dict[str, object] = {}
    if isinstance(workload, batch.Job):
        spec = {"suspend": False}
    elif isinstance(workload, apps.DaemonSet):
        spec = {"template": {"spec": {"nodeSelector": {STOPPED: None}}}}
    elif isinstance(workload, apps.Deployment | apps.StatefulSet) and not keeps_replicas:
        count = workload.metadata.annotations.get(STOPPED, "")
        if not workload.spec.replicas and count.isdecimal():
            spec = {"replicas": int(count)}
    return {"metadata": {"annotations": {STOPPED: None}}, "spec": spec}
