"""`orchestra snapshot restore-namespace`, into the same cluster and into another."""

from orchestra.objects.kinds import POD
from orchestra.objects.volumes import RESTORING
from tests.integration.access.secure_master import secure_master
from tests.integration.clusters import until_objects
from tests.integration.features.backups.restic_clusters import DAYS, Backups, site_of
from tests.needs import needs
from tests.waiting import until

OBJECTS = """
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {team: a}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: stores.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Store, plural: stores}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: example.com/v1
kind: Store
metadata: {name: main, namespace: shop}
spec: {size: 3}
---
apiVersion: v1
kind: Secret
metadata: {name: login, namespace: shop}
stringData: {password: swordfish}
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec: {type: NodePort, selector: {app: db}, ports: [{port: 80, nodePort: 30123}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: default, namespace: shop}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: later, namespace: shop}
spec:
  suspend: true
  template: {spec: {restartPolicy: Never, containers: [{name: a, command: ["true"]}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: db
        command: [sh, -c, "cat /data/rows >>/data/seen || echo nothing >>/data/seen; exec sleep 1000"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""


async def test_objects_get_new_owners_addresses_and_namespaces(tmp_path):
    (tmp_path / "shop.yaml").write_text(OBJECTS)
    async with secure_master(tmp_path / "m1") as master:
        client = master.owner
        await master.good(f"apply -f {tmp_path}/shop.yaml")
        uid = (await client.get("stores.example.com", "shop", "main"))["metadata"]["uid"]
        owner = {"apiVersion": "example.com/v1", "kind": "Store", "name": "main", "uid": uid}
        await client.patch("secret", "shop", "login", {"metadata": {"ownerReferences": [owner]}})
        await master.good(f"snapshot save {tmp_path}/backup")
        restore = f"snapshot restore-namespace {tmp_path}/backup"
        assert 'no namespace "shops", but' in (await master.run(f"{restore} shops"))[2]

        code, _, err = await master.run(f"{restore} shop --to-namespace copy")
        assert (code, "service/db gets other node ports" in err) == (0, True), err
        assert (await client.get("namespace", "", "copy")).metadata.labels["team"] == "a"
        store = await client.get("stores.example.com", "copy", "main")
        secret = await client.get("secret", "copy", "login")
        assert (store["spec"], secret.data["password"]) == ({"size": 3}, b"swordfish")
        assert [each.uid for each in secret.metadata.ownerReferences] == [store["metadata"]["uid"]]
        assert RESTORING not in secret.metadata.annotations
        assert (await client.get("rolebinding", "copy", "reader")).subjects[0].namespace == "copy"
        await client.get("job", "copy", "later")
        address = (await client.get("service", "shop", "db")).spec.clusterIP
        assert (await client.get("service", "copy", "db")).spec.clusterIP != address

        await client.patch("secret", "shop", "login", {"stringData": {"password": "newer"}})
        assert "secret/login exists, and is kept" in await master.good(f"{restore} shop")
        assert (await client.get("secret", "shop", "login")).data["password"] == b"newer"
        assert "secret/login replaced" in await master.good(f"{restore} shop --overwrite")
        secret = await client.get("secret", "shop", "login")
        assert (secret.data["password"], secret.metadata.ownerReferences[0].uid) == (b"swordfish", uid)
        assert (await client.get("service", "shop", "db")).spec.clusterIP == address


async def runs(site, namespace):
    def is_running(pods):
        return any(pod.status.phase == "Running" for pod in pods.values())

    await until_objects(site.client, POD, namespace, is_running)
    return await site.data(namespace, "data-db-0")


@needs("restic")
async def test_a_namespace_returns_with_its_data_in_another_cluster(bucket, tmp_path):
    backups = Backups(bucket, tmp_path)
    (tmp_path / "shop.yaml").write_text(OBJECTS)
    async with site_of() as site:
        await site.type(f"apply -f {tmp_path}/shop.yaml")
        data = await runs(site, "shop")
        await until((data / "seen").read_text, retry_on=FileNotFoundError)
        for day, rows in zip(DAYS, ("first\n", "second\n"), strict=False):
            (data / "rows").write_text(rows)
            (data / "seen").write_text("")
            await backups.take(site, day)
        await site.type(f"snapshot save {tmp_path}/bare")
    # The commands go through a master that does not lead.
    async with site_of(masters=2) as site:
        leader = await site.cluster.leader()
        (site.server,) = (address for name, address in site.cluster.servers.items() if name != leader.name)
        said = await site.type(f"snapshot restore-namespace {tmp_path}/bare shop", 1)
        assert 'lacks the data of claim "data-db-0"' in said
        restore = f"snapshot restore-namespace {backups.words} shop"
        said = await site.type(f"{restore} --storage-class gone", 1)
        assert 'no storageclass "gone"' in said
        assert not (await site.client.list("statefulsets", "shop")).items

        print(await site.type(f"{restore} --at 2026-03-01T12:00Z"))
        data = await runs(site, "shop")
        # The pod has never run without its data.
        assert await until((data / "seen").read_text) == "first\n"
        assert (await site.client.get("secret", "shop", "login")).data["password"] == b"swordfish"
        assert (await site.client.get("service", "shop", "db")).spec.ports[0].nodePort == 30123
        assert (await site.client.get("stores.example.com", "shop", "main"))["spec"] == {"size": 3}
        assert "before-restore" not in await site.type("volume ls data-db-0 -n shop")

        assert "persistentvolumeclaim/data-db-0 exists, and is kept" in await site.type(restore)
        assert (data / "rows").read_text() == "first\n"
        print(await site.type(f"{restore} --overwrite"))
        assert (data / "rows").read_text() == "second\n"
        assert [path.read_text() for path in data.parent.glob("snapshots/before-*/rows")] == ["first\n"]
