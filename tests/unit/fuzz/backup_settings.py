"""The fuzz target for the texts with which tenants choose what is backed up."""

from contextlib import suppress

from orchestra.base.errors import BadRequest
from orchestra.features.backups.control.restic.layout import volume_repository
from orchestra.features.backups.model.dumps import command_of
from orchestra.features.backups.model.inventory import data_sources
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.volumes import backups
from orchestra.objects.volumes.project_paths import LOCATIONS_KEY
from orchestra.pb import core

SEEDS = [
    b'[{"source": "./data", "path": "/srv/data", "nodes": ["n1"]}]',
    b'["dump", "-a"]',
    b"/srv/data, *.tmp",
    b"30m",
]


def backup_settings(data):
    text = data.decode(errors="replace")
    metadata = {"namespace": "shop", "labels": {PROJECT_LABEL: "shop"}}
    locations = core.ConfigMap(metadata=metadata, data={LOCATIONS_KEY: text})
    for key in (backups.COMMAND, backups.TIMEOUT, backups.PATHS, "k8up.io/backupcommand"):
        pod = core.Pod(metadata=metadata | {"annotations": {key: text}})
        pod.metadata.ownerReferences.add(kind=text, name=text, controller=True)
        pod.spec.containers.add().volumeMounts.add(name="data")
        for path in ("/srv/data", text):
            pod.spec.volumes.add(name="data").volumeSource.hostPath.path = path
        for source in data_sources({"pods": [pod], "configmaps": [locations]}):
            assert volume_repository("a", source.saved).split("/")[2:] == ["shop", source.saved.claim]
        with suppress(BadRequest):
            command_of(pod)
