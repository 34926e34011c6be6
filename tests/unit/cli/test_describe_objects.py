"""Descriptions and tables of configuration, storage and device kinds."""

from typing import Any

import pytest

from orchestra.cli.printing.descriptions import describe
from orchestra.cli.printing.tables import TableOptions, TablePrinter
from orchestra.cli.verbs.diff import comparable_yaml, file_name
from orchestra.objects.kinds import kind_of
from orchestra.objects.printers.fields import field_title
from tests.unit.cli.written import NOW_NS, ago, golden, obj

SECRET = obj("""
    apiVersion: v1
    kind: Secret
    metadata:
      name: db
      namespace: default
      annotations: {kubectl.kubernetes.io/last-applied-configuration: hunter2}
    type: Opaque
    data: {password: aHVudGVyMg==, user: YWRtaW4=}
""")
VOLUME = obj(f"""
    apiVersion: v1
    kind: PersistentVolume
    metadata: {{name: disk, finalizers: [a/b], creationTimestamp: {ago(90)}}}
    spec:
      capacity: {{storage: 10Gi}}
      accessModes: [ReadOnlyMany, ReadWriteOnce]
      storageClassName: slow
      volumeMode: Filesystem
      persistentVolumeReclaimPolicy: Retain
      claimRef: {{namespace: default, name: data}}
      local: {{path: /mnt/disk}}
      nodeAffinity:
        required:
          nodeSelectorTerms:
          - matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [n1, n2]}}]
    status: {{phase: Bound}}
""")
CLAIM = obj(f"""
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {{name: data, namespace: default, creationTimestamp: {ago(90)}}}
    spec: {{accessModes: [ReadWriteOnce], storageClassName: slow, volumeName: disk, volumeMode: Filesystem}}
    status: {{phase: Bound, accessModes: [ReadWriteOnce], capacity: {{storage: 10Gi}}}}
""")


def table(*objects: Any, **options: Any) -> str:
    return TablePrinter(kind_of(objects[0]), TableOptions(**options)).text(objects, NOW_NS)


def test_config_map_shows_its_data() -> None:
    made = obj("""
        apiVersion: v1
        kind: ConfigMap
        metadata: {name: web, namespace: default}
        data: {web.conf: "server {\\n\\tlisten 80;\\n}", mode: fast}
        binaryData: {logo: /wABAg==}
    """)
    assert describe(made, [], [], NOW_NS) == golden("""
        Name:         web
        Namespace:    default
        Labels:       <none>
        Annotations:  <none>

        Data
        ====
        mode:
        ----
        fast

        web.conf:
        ----
        server {
                listen 80;
        }


        BinaryData
        ====
        logo: 4 bytes

        Events:  <none>
    """)


def test_secret_shows_sizes_only() -> None:
    assert describe(SECRET, (), [], NOW_NS) == golden("""
        Name:         db
        Namespace:    default
        Labels:       <none>
        Annotations:  <none>

        Type:  Opaque

        Data
        ====
        password:  7 bytes
        user:      5 bytes
    """)
    assert "hunter2" not in table(SECRET, wide=True, show_labels=True)


def test_diff_of_secret_shows_no_value() -> None:
    changed = obj("""
        apiVersion: v1
        kind: Secret
        metadata: {name: db, namespace: default}
        type: Opaque
        data: {password: bmV3, user: YWRtaW4=, more: bmV3}
    """)
    before, after = comparable_yaml(SECRET, changed)
    assert "  password: '*** (before)'\n  user: '***'\n" in before
    assert "  more: '***'\n  password: '*** (after)'\n  user: '***'\n" in after
    assert "hunter2" not in before
    assert comparable_yaml(None, changed)[0] == ""
    assert comparable_yaml(SECRET, SECRET)[0] == comparable_yaml(SECRET, SECRET)[1]
    assert file_name(changed) == "v1.Secret.default.db"


def test_persistent_volume() -> None:
    assert describe(VOLUME, (), None, NOW_NS) == golden("""
        Name:            disk
        Labels:          <none>
        Annotations:     <none>
        Finalizers:      [a/b]
        StorageClass:    slow
        Status:          Bound
        Claim:           default/data
        Reclaim Policy:  Retain
        Access Modes:    RWO,ROX
        VolumeMode:      Filesystem
        Capacity:        10Gi
        Node Affinity:
          Required Terms:
            Term 0:  kubernetes.io/hostname in [n1, n2]
        Message:     |
        Source:
          Type:  Local
          Path:  /mnt/disk
    """)
    assert table(VOLUME, wide=True) == golden("""
        NAME   CAPACITY   ACCESS MODES   RECLAIM POLICY   STATUS   CLAIM          STORAGECLASS   VOLUMEATTRIBUTESCLASS   REASON   AGE   VOLUMEMODE
        disk   10Gi       RWO,ROX        Retain           Bound    default/data   slow           <unset>                          90s   Filesystem
    """)


def test_claim_lists_the_pods_that_use_it() -> None:
    pod, other = (
        obj(f"""
            apiVersion: v1
            kind: Pod
            metadata: {{name: {name}}}
            spec:
              containers: [{{name: a}}]
              volumes: [{{name: v, persistentVolumeClaim: {{claimName: {claim}}}}}]
        """)
        for name, claim in (("web-1", "data"), ("web-2", "other"))
    )
    said = describe(CLAIM, [pod, other], None, NOW_NS)
    assert "Capacity:      10Gi\nAccess Modes:  RWO\n" in said
    assert "Used By:       web-1\n" in said
    assert table(CLAIM) == golden("""
        NAME   STATUS   VOLUME   CAPACITY   ACCESS MODES   STORAGECLASS   VOLUMEATTRIBUTESCLASS   AGE
        data   Bound    disk     10Gi       RWO            slow           <unset>                 90s
    """)


def test_default_storage_class_is_marked() -> None:
    made = obj("""
        apiVersion: storage.k8s.io/v1
        kind: StorageClass
        metadata: {name: slow, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
        provisioner: example.com/disk
        reclaimPolicy: Delete
        volumeBindingMode: Immediate
    """)
    assert "IsDefaultClass:        Yes\n" in describe(made, (), None, NOW_NS)
    assert "slow (default)   example.com/disk   Delete          Immediate           false" in table(made)


@pytest.mark.parametrize(
    ("status", "said"),
    [
        ("{}", "pending"),
        ("{allocation: {devices: {results: []}}}", "allocated"),
        ("{allocation: {}, reservedFor: [{resource: pods, name: a, uid: u}]}", "allocated,reserved"),
    ],
)
def test_state_of_resource_claim(status: str, said: str) -> None:
    made = obj(
        f"apiVersion: resource.k8s.io/v1\nkind: ResourceClaim\nmetadata: {{name: c}}\nstatus: {status}\n"
    )
    assert table(made).split()[-2] == said


def test_kind_without_own_description_shows_all_fields() -> None:
    made = obj("""
        apiVersion: resource.k8s.io/v1
        kind: ResourceSlice
        metadata: {name: cam, generation: 1, annotations: {a: b}}
        spec:
          driver: d
          pool: {name: n1, generation: 1, resourceSliceCount: 1}
          devices:
          - name: video0
            attributes: {modelName: {string: x}}
            consumesCounters: [{counterSet: c, counters: {a: {value: "1"}}}]
            allowMultipleAllocations: true
    """)
    assert describe(made, (), [], NOW_NS) == golden("""
        Name:         cam
        Labels:       <none>
        Annotations:  a: b
        API Version:  resource.k8s.io/v1
        Kind:         ResourceSlice
        Metadata:
          Generation:  1
        Spec:
          Devices:
            Allow Multiple Allocations:  true
            Attributes:
              modelName:
                String:  x
            Consumes Counters:
              Counter Set:  c
              Counters:
                a:
                  Value:  1
            Name:         video0
          Driver:         d
          Pool:
            Generation:            1
            Name:                  n1
            Resource Slice Count:  1
        Events:                    <none>
    """)


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("apiVersion", "API Version"),
        ("holderIdentity", "Holder Identity"),
        ("uid", "UID"),
        ("hostIPs", "Host IPs"),
        ("cel", "CEL"),
    ],
)
def test_field_names_are_split_into_words(name: str, said: str) -> None:
    assert field_title(name) == said
