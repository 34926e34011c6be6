"""Which objects of a namespace are restored, and in which order."""

from orchestra.features.backups.control.namespace_plan import Target, plan_namespace
from orchestra.objects.kinds import BY_NAME
from tests.conformance.place import message


def saved(api_version, kind, name, owner=None, **fields):
    """An object whose uid is its name. `owner` is the kind and the name of its controller."""
    obj = message({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields})
    obj.metadata.namespace = "old"
    obj.metadata.uid = name
    if owner:
        obj.metadata.ownerReferences.add(kind=owner[0], name=owner[1], uid=owner[1], controller=True)
    return BY_NAME[kind], obj


def test_controllers_get_to_create_their_own_objects_and_workloads_come_last():
    complete = {"conditions": [{"type": "Complete", "status": "True"}]}
    planned, _ = plan_namespace(
        [
            saved("v1", "ResourceQuota", "quota"),
            saved("apps/v1", "StatefulSet", "db"),
            saved("v1", "Pod", "db-0", ("StatefulSet", "db")),
            saved("v1", "Pod", "bare", spec={"nodeName": "n1"}),
            saved("v1", "Pod", "ended", status={"phase": "Succeeded"}),
            saved("batch/v1", "Job", "migration", status=complete),
            saved("batch/v1", "Job", "nightly-1", ("CronJob", "nightly"), status=complete),
            saved("apps/v1", "ReplicaSet", "web-1", ("Deployment", "deleted")),
            saved("v1", "PersistentVolumeClaim", "data", ("StatefulSet", "db")),
            saved("v1", "PersistentVolumeClaim", "ephemeral", ("Pod", "bare")),
            saved("v1", "ConfigMap", "kube-root-ca.crt"),
            saved("v1", "ConfigMap", "of-a-node", ("Node", "n1")),
            saved("v1", "Service", "headless", spec={"clusterIP": "None", "selector": {"a": "b"}}),
            saved("v1", "Endpoints", "headless"),
            saved("v1", "Endpoints", "external"),
            saved(
                "v1", "Secret", "token", type="kubernetes.io/service-account-token", data={"token": "eA=="}
            ),
        ],
        Target("new"),
    )
    by_name = {each.obj.metadata.name: each for each in planned}
    assert list(by_name) == [
        "data",
        "of-a-node",
        "headless",
        "external",
        "token",
        "db",
        "bare",
        "migration",
        "quota",
    ]
    assert {each.obj.metadata.namespace for each in planned} == {"new"}
    assert not any(each.obj.metadata.uid or each.obj.metadata.ownerReferences for each in planned)
    assert [name for name, each in by_name.items() if each.owners] == ["data"]
    assert by_name["headless"].obj.spec.clusterIP == "None"
    assert not by_name["bare"].obj.spec.nodeName
    # Nobody would issue a foreign token again.
    assert by_name["token"].obj.data == {"token": b"x"}


def test_a_copy_does_not_write_where_its_original_does():
    def pod(read_only):
        mount = {"name": "v", "mountPath": "/v", "readOnly": read_only}
        volume = {"name": "v", "hostPath": {"path": "/srv/db"}}
        return {"containers": [{"name": "a", "volumeMounts": [mount]}], "volumes": [volume]}

    writing = {"template": {"spec": pod(read_only=False)}}
    objects = [
        saved("apps/v1", "Deployment", "db", spec={"replicas": 1, **writing}),
        saved("apps/v1", "ReplicaSet", "db-1", ("Deployment", "db"), spec={"replicas": 1, **writing}),
        saved("batch/v1", "CronJob", "clean", spec={"jobTemplate": {"spec": writing}}),
        saved("apps/v1", "DaemonSet", "everywhere", spec=writing),
        saved("apps/v1", "ControllerRevision", "everywhere-1", ("DaemonSet", "everywhere")),
        saved("apps/v1", "StatefulSet", "moved"),
        saved("apps/v1", "ControllerRevision", "moved-1", ("StatefulSet", "moved"), data={"spec": writing}),
        saved("v1", "Pod", "reader", spec=pod(read_only=True)),
    ]
    assert plan_namespace(objects, Target("new")).warnings == []
    planned, warnings = plan_namespace(objects, Target("new", is_beside_original=True))
    specs = {each.old_uid: each.obj.spec for each in planned}
    assert list(specs) == ["db-1", "db", "clean", "moved", "reader"]
    assert (specs["db"].replicas, specs["db-1"].replicas, specs["clean"].suspend) == (0, 0, True)
    assert [each.partition(", because it would write to /srv/db")[0] for each in warnings] == [
        "deployment.apps/db is scaled to zero",
        "cronjob.batch/clean is suspended",
        "daemonset.apps/everywhere is left out",
    ]
