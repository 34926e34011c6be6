"""Which objects of a namespace are restored, and in which order."""

from orchestra.master.backups.namespace_plan import plan_namespace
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
    planned = plan_namespace(
        [
            saved("v1", "ResourceQuota", "quota"),
            saved("apps/v1", "StatefulSet", "db"),
            saved("v1", "Pod", "db-0", ("StatefulSet", "db")),
            saved("v1", "Pod", "bare", spec={"nodeName": "n1"}),
            saved("v1", "Pod", "ended", status={"phase": "Succeeded"}),
            saved("batch/v1", "Job", "migration", status=complete),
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
        "new",
    )
    by_name = {each.obj.metadata.name: each for each in planned}
    assert list(by_name) == ["data", "of-a-node", "headless", "external", "token", "db", "bare", "quota"]
    assert {each.obj.metadata.namespace for each in planned} == {"new"}
    assert not any(each.obj.metadata.uid or each.obj.metadata.ownerReferences for each in planned)
    assert [name for name, each in by_name.items() if each.owners] == ["data"]
    assert by_name["headless"].obj.spec.clusterIP == "None"
    assert not by_name["bare"].obj.spec.nodeName
    assert not by_name["token"].obj.data
