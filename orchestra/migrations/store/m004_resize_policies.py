"""Up to 0.4.0, a pod's resizePolicy got the default entry NotRequired for each resource that had none.

The list is immutable, so a manifest that states a part of it could not be applied again.
"""

from orchestra.migrations.store.last_applied import applied_container, applied_manifest
from orchestra.migrations.store.migration import Migration
from orchestra.objects.kinds import POD
from orchestra.pb import core


def drop_added_policies(pod: core.Pod) -> None:
    manifest = applied_manifest(pod)
    if manifest is None:
        return
    for field in ("containers", "initContainers"):
        for container in getattr(pod.spec, field):
            match applied_container(manifest, "spec", field, container.name):
                case {"resizePolicy": list(stated)}:
                    if all(
                        each.restartPolicy == "NotRequired" for each in container.resizePolicy[len(stated) :]
                    ):
                        del container.resizePolicy[len(stated) :]


MIGRATION = Migration(converters={POD: drop_added_policies})
