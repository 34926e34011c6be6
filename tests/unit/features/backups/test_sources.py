"""Which data backups include, and where a folder is restored."""

from collections import defaultdict

import pytest

from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.control.controllers.storage.plans.data_placement import NodeData
from orchestra.features.backups.control.folder_plan import (
    move,
    other_paths,
    plan_folder,
    plan_move,
    pod_of,
    relocate,
)
from orchestra.features.backups.model.dumps import command_of, dumping_pods
from orchestra.features.backups.model.inventory import data_sources
from orchestra.objects import volumes
from orchestra.objects.kinds import kind_of
from orchestra.objects.volumes import backups
from orchestra.objects.volumes.folder_records import RECORDS, FolderRecord
from orchestra.pb import apps, batch, core, storage
from orchestra.pb.copies_v1_pb2 import HostFolder
from tests.unit.features.compose.conversion.converting import NODES, node, run, service


def sources_of(objects):
    by_kind = defaultdict(list)
    for each in objects:
        by_kind[kind_of(each).resource].append(each)
    return data_sources(by_kind)


def project(text, **options):
    return run(text, local_nodes=["n1"], **options).stored


def folders(objects):
    return {each.folder.title: each for each in sources_of(objects)}


def test_all_writable_mounts_are_saved_and_the_systems_are_not_listed():
    mounts = "./data:/d, ./conf:/c:ro, ../up:/u, /ro:/r:ro, /mnt/a:/a, /var/cache/b:/b, /etc/localtime:/t"
    system = "/run/x:/x, /var/log:/l, /var/lib/orchestra:/o"
    found = folders(project(service(f"volumes: [{mounts}, {system}], labels: {{{backups.PATHS}: /b}}")))
    assert {title: (each.left_out, each.is_default) for title, each in found.items()} == {
        "./data": ("", False),
        "./conf": ("", False),
        "../up": ("", True),
        "/mnt/a": ("", True),
        "/var/cache/b": ("", False),
    }


def test_a_whole_home_neither_swallows_a_projects_folder_nor_overrules_its_labels():
    text = f"""
        services:
          a: {{image: a, volumes: [/srv:/srv, /srv/more:/more]}}
          b: {{image: a, volumes: [./data:/d]}}
          c: {{image: a, volumes: [./off:/d], labels: {{{backups.BACKUP}: "false"}}}}
        """
    found = folders(project(text, directory="/srv/shop"))
    assert [title for title, each in found.items() if not each.left_out] == ["/srv", "./data"]
    assert (found["/srv"].folder.excludes, found["/srv"].folder.nested) == (["/shop/off"], ["/srv/more"])


def test_a_reader_does_not_overrule_a_writers_choice():
    objects = project(f"""
        services:
          a: {{image: a, volumes: [./off:/o, ./site/tmp:/t], labels: {{{backups.BACKUP}: "false"}}}}
          b:
            image: a
            volumes: [./off:/o:ro, ./site:/s:ro, ./big:/b:ro, ./data:/d]
            labels: {{{backups.SKIP_PATHS}: /b}}
        """)
    found = folders(objects)
    assert [title for title, each in found.items() if not each.left_out] == ["./data", "./site"]
    assert (found["./site"].folder.is_read_only, found["./site"].folder.excludes) == (True, ["/tmp"])


def test_shared_and_nested_mounts_are_saved_once_with_their_exclusions():
    found = folders(
        project(f"""
        services:
          a: {{image: a, volumes: [./data:/d, ./data/tmp:/t], labels: {{{backups.SKIP_PATHS}: ./data/tmp}}}}
          b: {{image: a, volumes: [./data/db:/d], labels: {{{backups.EXCLUDE}: "*.log, ./wal"}}}}
          c: {{image: a, volumes: [./data:/d, ./data2:/e], labels: {{{backups.BACKUP}: "false"}}}}
        """)
    )
    assert [title for title, each in found.items() if not each.left_out] == ["./data"]
    assert found.keys() == {"./data", "./data/tmp", "./data2"}
    assert found["./data"].folder.excludes == ["/db/**/*.log", "/db/wal", "/tmp"]


def test_a_mount_inside_a_skipped_one_is_listed_as_left_out():
    mounts = "./data:/d, ./data/tmp:/t, ./data/tmp/db:/b"
    found = folders(project(service(f"volumes: [{mounts}], labels: {{{backups.SKIP_PATHS}: /t}}")))
    assert found["./data/tmp/db"].left_out == f"{backups.SKIP_PATHS} names ./data/tmp"


def test_a_services_exclusions_reach_the_volumes_that_it_writes_to():
    objects = project(f"""
        services:
          a:
            image: a
            volumes:
              - whole:/w
              - read:/r:ro
              - {{type: volume, source: part, target: /p, volume: {{subpath: a}}}}
            labels: {{{backups.EXCLUDE}: "*.log, /wal"}}
        volumes: {{whole: {{labels: {{{backups.EXCLUDE}: own}}}}, read: {{}}, part: {{}}}}
        """)
    claims = [each.metadata for each in objects if isinstance(each, storage.PersistentVolumeClaim)]
    assert {each.name: backups.settings_of(each).get(backups.EXCLUDE) for each in claims} == {
        "whole": "*.log, /wal, own",
        "read": None,
        "part": "/a/**/*.log, /a/wal",
    }


def test_a_cron_jobs_folder_is_saved_between_its_runs():
    cron_job = batch.CronJob()
    template = cron_job.spec.jobTemplate.spec.template
    template.metadata.annotations[backups.PATHS] = "/srv/reports"
    template.spec.nodeName = "n1"
    template.spec.volumes.add(name="data").volumeSource.hostPath.path = "/srv/reports"
    template.spec.containers.add().volumeMounts.add(name="data", mountPath="/data")
    assert not folders([cron_job])["/srv/reports"].left_out


def test_a_stopped_workloads_folder_is_saved_where_its_pod_has_had_it():
    deployment = apps.Deployment(metadata={"namespace": "shop", "name": "db"})
    spec = deployment.spec.template.spec
    spec.volumes.add(name="data").volumeSource.hostPath.path = "/srv/db"
    spec.containers.add().volumeMounts.add(name="data", mountPath="/data")
    assert "node is unknown" in folders([deployment, *NODES])["/srv/db"].left_out
    record = FolderRecord("n2", "/srv/db", uses=("db",))
    records = core.ConfigMap(
        metadata={"namespace": "shop", "name": RECORDS}, data={record.key: record.encode()}
    )
    (found,) = sources_of([deployment, records, *NODES])
    assert (found.left_out, found.node, found.folder.is_optional) == ("", "n2", True)


@pytest.mark.parametrize(
    ("kind", "nodes", "is_per_node"),
    [
        ("DaemonSet", "ab", True),
        ("ReplicaSet", "ab", True),
        ("DaemonSet", "a", False),
        ("StatefulSet", "ab", False),
    ],
)
def test_only_interchangeable_pods_on_several_nodes_have_a_folder_per_node(kind, nodes, is_per_node):
    pods = [core.Pod(metadata={"name": f"web-{each}"}, spec={"nodeName": each}) for each in nodes]
    for pod in pods:
        pod.metadata.ownerReferences.add(kind=kind, name="web", controller=True)
        pod.spec.volumes.add(name="data").volumeSource.hostPath.path = "/srv/web"
        pod.spec.containers.add().volumeMounts.add(name="data", mountPath="/data")
    assert [each.folder.is_per_node for each in sources_of(pods)] == [is_per_node] * len(nodes)


def test_both_folders_of_a_partly_moved_project_are_saved():
    text = service("volumes: [./data:/d]")
    found = sources_of([*project(text, directory="/srv/old"), *project(text, directory="/srv/new")])
    assert {each.folder.path for each in found if not each.left_out} == {"/srv/old/data", "/srv/new/data"}


def test_a_folder_keeps_its_name_when_its_project_moves_or_is_down():
    text = service("volumes: [./data:/d]")
    (first,) = sources_of(project(text))
    (moved,) = sources_of(project(text, directory="/srv/shop"))
    (down,) = sources_of(each for each in project(text) if isinstance(each, core.ConfigMap))
    assert first.saved == moved.saved == down.saved
    assert (down.left_out, down.folder.is_optional, first.folder.is_optional) == ("", True, False)


def test_a_project_that_is_down_keeps_its_labels_and_forgets_former_mounts():
    labels = f"labels: {{{backups.SKIP_PATHS}: /t, {backups.EXCLUDE}: '*.tmp'}}"
    before = project(service("volumes: [./old:/o]"))
    mounts = "./data:/d, ./thumbnails:/t, /mnt/a:/a, /mnt/films:/f:ro"
    objects = project(service(f"volumes: [{mounts}], {labels}"), after=before)
    found = folders(each for each in objects if isinstance(each, core.ConfigMap))
    assert {title: not each.left_out for title, each in found.items()} == {
        "./data": True,
        "./thumbnails": False,
        "/mnt/a": True,
    }
    assert found["./data"].folder.excludes == ["*.tmp"]


@pytest.mark.parametrize(
    ("source", "choice", "why"),
    [
        (None, "", ""),
        (None, "false", '"false"'),
        ({"csi": {"driver": "disks"}}, "", ""),
        ({"csi": {"driver": "disks"}}, "false", '"false"'),
        ({"nfs": {"server": "nas"}}, "", ""),
        ({"local": {"path": "/dev/sdb"}}, "", ""),
        ({"local": {"path": "/dev/sdb"}}, "Block", "block device"),
        ({"iscsi": {"iqn": "a"}}, "true", "cannot mount"),
        ({"hostPath": {"path": "/srv"}}, "", ""),
        ({"hostPath": {"path": "/var/log"}}, "", "system"),
        ({"hostPath": {"path": "/var/lib/docker/volumes"}}, "", "system"),
        ({"hostPath": {"path": "/var/lib/docker/volumes/db/_data"}}, "", ""),
        ({"local": {"path": "/srv"}}, "true", ""),
    ],
)
def test_each_volume_is_saved_or_says_why_not(source, choice, why):
    reference = {"namespace": "shop", "name": "data", "uid": "1"}
    volume = storage.PersistentVolume(
        metadata={"name": "pv"}, spec={"claimRef": reference, "persistentVolumeSource": source}
    )
    volumes.set_node(volume, "n1")
    volume.spec.volumeMode = "Block" if choice == "Block" else "Filesystem"
    if source is None:
        volumes.set_home(volume, "volumes")
        volume.metadata.annotations.update(
            {volumes.PROVISIONED_BY: volumes.PROVISIONER, volumes.PROVIDED: "1Gi"}
        )
    claim = storage.PersistentVolumeClaim(metadata=reference, spec={"volumeName": "pv"})
    claim.metadata.annotations[backups.BACKUP] = choice
    (found,) = sources_of([volume, claim])
    assert (found.description, found.node) == ("the volume of claim shop/data", "n1")
    assert (bool(found.left_out), why in found.left_out) == (bool(why), True)


def dumping(name, kind="StatefulSet", owner="db", phase="Running", annotations=None):
    pod = core.Pod(
        metadata={"name": name, "annotations": annotations or {backups.COMMAND: "dump"}},
        status={"phase": phase},
    )
    pod.metadata.labels["pod-template-hash"] = owner[-1]
    pod.metadata.ownerReferences.add(kind=kind, name=owner, controller=True)
    pod.spec.containers.add(name="main")
    return pod


def test_a_deployment_has_one_dump_across_rollouts_and_a_stateful_set_one_for_each_pod():
    pods = [
        dumping("a", "ReplicaSet", "web-1", "Pending"),
        dumping("b", "ReplicaSet", "web-2"),
        dumping("db-0"),
        dumping("db-1"),
    ]
    found = {saved.workload: pod.metadata.name for saved, pod in dumping_pods(pods).items()}
    assert found == {"deployment/web": "b", "pod/db-0": "db-0", "pod/db-1": "db-1"}


def test_the_forms_of_a_dump_command():
    for annotations in ({"k8up.io/backupcommand": 'dump "a b"'}, {backups.COMMAND: '["dump", "a b"]'}):
        assert command_of(dumping("a", annotations=annotations)) == ("main", ["dump", "a b"], 3600)
    for annotations in ({backups.COMMAND: "[1]"}, {backups.COMMAND: "dump", backups.TIMEOUT: "soon"}):
        with pytest.raises(BadRequest):
            command_of(dumping("a", annotations=annotations))


def test_a_place_that_only_a_tenants_objects_name_is_not_approved():
    saved = HostFolder(namespace="shop", path="/srv/data", nodes=["n1"])
    assert plan_folder(saved, None, "shop", NODES, "").target.is_approved
    for live in (HostFolder(path="/srv/other", nodes=["n1"]), HostFolder(path="/srv/data", nodes=["n2"])):
        assert not plan_folder(saved, live, "shop", NODES, "").target.is_approved


def test_a_project_follows_its_folder_to_a_new_node():
    text = service("volumes: [./data:/d]")
    objects = project(text)
    saved = folders(objects)["./data"].folder
    others = [node("n2"), node("n3")]
    with pytest.raises(OrchestraError, match="set --to"):
        plan_folder(saved, saved, "shop", others, "")
    for each in objects:
        move(each, "n3", {"n2", "n3"})
        relocate(each, plan_folder(saved, saved, "shop", others, "n3"))
    assert run(text, after=objects, nodes=others).nodes("app") == ["n3"]
    # This key names the machine from which the project was deployed, and not the place of any data.
    (locations,) = (each for each in objects if each.metadata.name == "shop-data-locations")
    del locations.data["origins.json"]
    assert b"n1" not in b"".join(each.SerializeToString() for each in objects)


@pytest.mark.parametrize(
    ("skipped", "is_saved", "allows_empty", "is_possible"),
    [
        ("/none", False, False, False),
        ("/none", False, True, True),
        ("./more", False, False, True),
        ("/none", True, True, False),
    ],
)
def test_a_workload_leaves_its_lost_node_only_with_all_its_data(skipped, is_saved, allows_empty, is_possible):
    text = service(
        f"restart: always, volumes: [./data:/d, ./more:/m, /etc/localtime:/t], labels: {{{backups.SKIP_PATHS}: {skipped}}}"
    )
    objects = project(text)
    (pod,) = (pod_of(each) for each in objects if isinstance(each, apps.StatefulSet))
    data = NodeData("shop", "n1", path=folders(objects)["./data"].folder.path)
    (more,) = other_paths([pod], [data], {"n2"})
    in_backup = {data, more} if is_saved else {data}
    places = {data: "n2", more: "n2"}
    found = plan_move(pod, places, {"n2"}, restored={data}, in_backup=in_backup, allows_empty=allows_empty)
    assert (found.node, found.is_possible) == ("n2", is_possible)
    assert (found.awaited if is_saved else found.unsaved) == [more.path]
