"""Verb × kind × caller on the API's port and on etcd's, and what roles and limits refuse."""

import asyncio
import contextlib
import json

import pytest

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    Conflict,
    Forbidden,
    Invalid,
    NotFound,
    TooManyRequests,
)
from orchestra.client import Credentials
from orchestra.objects.kinds import KINDS, POD
from orchestra.objects.pods.isolation import CONFINED
from orchestra.pb import access_v1_pb2 as access
from orchestra.pb import discovery, rbac
from orchestra.pb import etcd_rpc_pb2 as etcd
from orchestra.store.mvcc.keyindex import prefix_end
from tests.integration.access.secure_master import secure_master
from tests.unit.control.scheduling.devices.making import claim
from tests.unit.store import samples
from tests.variants import exhaustive_except
from tests.waiting import until

READ = {"get", "list", "watch"}
ALL = READ | {"create", "update", "patch", "delete", "deletecollection"}
WORKLOADS = [
    "jobs", "cronjobs",
    "poddisruptionbudgets",
    "horizontalpodautoscalers", "ingresses", "networkpolicies",
    "daemonsets",
    "statefulsets",
    "pods", "replicationcontrollers", "services", "events", "replicasets", "deployments", "configmaps",
    "persistentvolumeclaims", "resourceclaims", "resourceclaimtemplates", "serviceaccounts",
]  # fmt: skip
VIEW = dict.fromkeys(
    (*WORKLOADS, "limitranges", "resourcequotas", "endpoints", "endpointslices", "controllerrevisions"), READ
)
EDIT = VIEW | dict.fromkeys((*WORKLOADS, "secrets", "leases"), ALL)
ANY_NODE = {"services": READ, "endpoints": {"get"}, "events": {"create", "update", "patch"}}
EVERY_NODE = ANY_NODE | {
    "certificatesigningrequests": READ | {"create"},
    "clustertrustbundles": READ,
    "csidrivers": READ,
    "runtimeclasses": READ,
}
# Where there is no pod "it", its deletion gets NotFound.
NODE_ELSEWHERE = ANY_NODE | {"pods": {"delete"}}
# What each caller may do with the object "it" of each kind. The pod runs on the node "it".
TABLE = {
    "cluster-admin": {kind.plural: ALL for kind in KINDS},
    "admin": EDIT | {"roles": ALL, "rolebindings": ALL},
    "edit": EDIT,
    "view": VIEW,
    "node": EVERY_NODE
    | {plural: {"get"} for plural in ("secrets", "configmaps")}
    | {
        # The update would remove the node's taints.
        "nodes": {"get", "create", "patch"},
        "pods": {"get", "delete"},
        "csinodes": {"get", "create", "update", "patch", "delete"},
    },
    "another node": EVERY_NODE,
    "service account": {"configmaps": {"get", "list"}, "clustertrustbundles": READ},
    "nobody": {},
}


async def caller_of(master, who):
    for node in ("it", "other"):
        await master.owner.create(samples.node(node))
    pod = samples.pod("it")
    pod.spec.nodeName = "it"
    pod.spec.tolerations.add(operator="Exists")
    pod.spec.volumes.add(name="s").volumeSource.secret.secretName = "it"
    pod.spec.containers[0].envFrom.add().configMapRef.localObjectReference.name = "it"
    await master.owner.create(pod)
    if who.endswith("node"):
        return await master.node("it" if who == "node" else "other")
    if who == "service account":
        await master.good("create role reader --verb get,list --resource cm")
        await master.good("create rolebinding reader --role reader --serviceaccount default:default")
        return await master.bearer((await master.good("create token default")).strip())
    if who == "cluster-admin":
        await master.good("create clusterrolebinding boss --clusterrole cluster-admin --group bosses")
        return await master.user("boss", groups=["bosses"])
    return await master.user(who, "" if who == "nobody" else who)


async def first_event(client, kind, namespace):
    async with client.watch(kind, namespace, bookmarks=True) as watch:
        await anext(watch)


async def allowed_by_api(client, kind, namespace):
    obj = samples.sample(kind, "it")
    if kind.namespaced:
        obj.metadata.namespace = namespace
    verbs = {
        "get": lambda: client.get(kind, namespace, "it"),
        "list": lambda: client.list(kind, namespace),
        "watch": lambda: first_event(client, kind, namespace),
        "create": lambda: client.create(obj, dry_run=True),
        "update": lambda: client.update(obj, dry_run=True),
        "patch": lambda: client.patch(kind, namespace, "it", {}, dry_run=True),
        "delete": lambda: client.delete(kind, namespace, "it", dry_run=True),
        "deletecollection": lambda: client.delete_collection(kind, namespace, labels="no=such"),
    }
    found = set()
    for verb, call in verbs.items():
        with contextlib.suppress(Forbidden):
            with contextlib.suppress(NotFound, AlreadyExists, Invalid, Conflict):
                await call()
            found.add(verb)
    return found


@pytest.mark.parametrize("who", TABLE)
async def test_the_table_holds_on_the_api(tmp_path, who):
    async with secure_master(tmp_path, "--caller-requests=0") as master:
        client = master.client(await caller_of(master, who))
        found = {
            kind.plural: verbs for kind in KINDS if (verbs := await allowed_by_api(client, kind, "default"))
        }
        assert found == TABLE[who]
        elsewhere = {
            kind.plural: verbs
            for kind in KINDS
            if kind.namespaced and (verbs := await allowed_by_api(client, kind, "kube-system"))
        }
        everywhere = {kind.plural: ALL for kind in KINDS if kind.namespaced}
        wanted = {"cluster-admin": everywhere, "node": NODE_ELSEWHERE, "another node": NODE_ELSEWHERE}
        assert elsewhere == wanted.get(who, {})


# The test above checks every row with the same authorizer. CI has one row for each sort of caller here.
@pytest.mark.parametrize("who", exhaustive_except(["edit", "node", "service account", "nobody"], TABLE))
async def test_the_table_holds_on_etcds_port(master, who):
    credentials = await caller_of(master, who)
    kv, watch = (
        master.stub(etcd, "KV", credentials, master.etcd),
        master.stub(etcd, "Watch", credentials, master.etcd),
    )
    for kind in KINDS:
        key, prefix = kind.key("default", "it").encode(), kind.key("default", "").encode()
        value = samples.sample(kind, "it").SerializeToString()
        stream = watch.Watch(
            [
                etcd.WatchRequest(
                    create_request=etcd.WatchCreateRequest(key=prefix, range_end=prefix_end(prefix))
                )
            ]
        )
        found = set() if (await stream.read()).canceled else {"watch"}
        stream.cancel()
        for verb, method, request in (
            ("get", kv.Range, etcd.RangeRequest(key=key)),
            ("list", kv.Range, etcd.RangeRequest(key=prefix, range_end=prefix_end(prefix))),
            ("update", kv.Put, etcd.PutRequest(key=key, value=value)),
            ("delete", kv.DeleteRange, etcd.DeleteRangeRequest(key=key)),
        ):
            code = await method(request).code()
            assert code in (Code.OK, Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED)
            found |= set() if code is Code.PERMISSION_DENIED else {verb}
        assert found == TABLE[who].get(kind.plural, set()) & {*READ, "update", "delete"}, kind


async def test_etcds_port_is_no_way_around_admission(master):
    await master.good("label ns default pod-security.kubernetes.io/enforce=baseline")
    kv = master.stub(etcd, "KV", await master.user("ada", "admin"), master.etcd)
    pod, key = samples.pod("p"), POD.key("default", "p").encode()
    await kv.Put(etcd.PutRequest(key=key, value=pod.SerializeToString()))
    assert (await master.owner.get(POD, "default", "p")).metadata.uid
    assert (await kv.DeleteRange(etcd.DeleteRangeRequest(key=key))).deleted == 1
    pod.spec.hostPID = True
    put = etcd.PutRequest(key=key, value=pod.SerializeToString())
    with pytest.raises(CallError, match="hostPID=true"):
        await kv.Put(put)
    with pytest.raises(CallError, match="permission denied"):
        await kv.Txn(etcd.TxnRequest(failure=[{"request_txn": {"success": [{"request_put": put}]}}]))
    with pytest.raises(CallError, match="another namespace or name"):
        await kv.Put(etcd.PutRequest(key=key, value=samples.pod("p", "kube-system").SerializeToString()))
    with pytest.raises(CallError, match="not a Pod in protobuf"):
        await kv.Put(etcd.PutRequest(key=key, value=b"\xff"))


async def test_a_lease_is_no_way_to_another_programs_keys(master):
    await master.good("create clusterrole leases --verb * --resource leases.orchestra.dev")
    await master.good("create clusterrolebinding leases --clusterrole leases --user app")
    leases = master.stub(etcd, "Lease", await master.user("app"), master.etcd)
    lease = (await leases.LeaseGrant(etcd.LeaseGrantRequest(TTL=600))).ID
    await master.stub(etcd, "KV", Credentials(), master.etcd).Put(
        etcd.PutRequest(key=b"other/x", lease=lease)
    )
    assert await leases.LeaseRevoke(etcd.LeaseRevokeRequest(ID=lease)).code() is Code.PERMISSION_DENIED
    assert (
        await leases.LeaseTimeToLive(etcd.LeaseTimeToLiveRequest(ID=lease, keys=True)).code()
        is Code.PERMISSION_DENIED
    )


async def test_nobody_grants_more_than_it_holds(master):
    await master.user("ada", "admin")
    await master.good("create role few --verb get --resource pods --as ada")
    await master.good("create rolebinding bob --clusterrole admin --user bob --as ada")
    wider = json.dumps({"rules": [{"verbs": ["*"], "apiGroups": [""], "resources": ["pods"]}]})
    for line, missing in (
        ("create role more --verb get --resource nodes", "get nodes"),
        ("create rolebinding all --clusterrole cluster-admin --user ada", "* *.*"),
        (f"patch role few --type merge -p '{wider}'", "* pods"),
    ):
        assert f"permissions not currently held: {missing}" in (await master.run(f"{line} --as ada"))[2]
    assert "not found" in (await master.run("create rolebinding later --role later --user ada --as ada"))[2]
    await master.good("create role binder --verb bind --resource clusterroles --resource-name cluster-admin")
    await master.good("create rolebinding binder --role binder --user ada")
    await master.good("create rolebinding all --clusterrole cluster-admin --user ada --as ada")
    # Within one namespace that is far from the whole cluster.
    assert "Forbidden" in (await master.run("token create --as ada"))[2]


async def test_only_a_cluster_admin_writes_a_slice_in_the_name_of_another_namespace(master):
    ada = master.client(await master.user("ada", "view"))
    await master.good("create role slices --verb create --resource endpointslices")
    await master.good("create rolebinding slices --role slices --user ada")
    labels = {"endpointslice.kubernetes.io/managed-by": "orchestra-edge"}
    metadata = {"namespace": "default", "generateName": "s-", "labels": labels}
    await ada.create(discovery.EndpointSlice(metadata=metadata, addressType="IPv4"))
    metadata["annotations"] = {"orchestra.dev/backend-namespace": "bank"}
    with pytest.raises(Forbidden, match="only the Gateway controller"):
        await ada.create(discovery.EndpointSlice(metadata=metadata, addressType="IPv4"))
    await master.owner.create(discovery.EndpointSlice(metadata=metadata, addressType="IPv4"))


async def test_each_part_of_a_claims_status_needs_its_own_right(master):
    async def refusal(status):
        patch = json.dumps({"status": status})
        code, _, err = await master.run(
            f"patch resourceclaim c --subresource status --type merge -p '{patch}' --as ada"
        )
        assert bool(code) == bool(err), err
        return err

    async def grant(name, verb, resource, *names):
        rule = rbac.PolicyRule(
            verbs=[verb], apiGroups=["resource.k8s.io"], resources=[resource], resourceNames=names
        )
        await master.owner.create(rbac.ClusterRole(metadata={"name": name}, rules=[rule]))
        await master.good(f"create clusterrolebinding {name} --clusterrole {name} --user ada")

    await master.owner.create(claim("c"))
    await grant("read", "get", "resourceclaims")
    await grant("status", "patch", "resourceclaims/status")
    device = {"driver": "a.example.com", "pool": "p", "device": "d"}
    allocation = {"devices": {"results": [{"request": "r0", **device}]}}
    assert 'requires resource="resourceclaims/binding"' in await refusal({"allocation": allocation})
    await grant("binding", "patch", "resourceclaims/binding")
    assert await refusal({"allocation": allocation}) == ""
    await grant("other", "arbitrary-node:patch", "resourceclaims/driver", "b.example.com")
    await grant("local", "associated-node:patch", "resourceclaims/driver")
    denied = 'cannot arbitrary-node:patch resource "resourceclaims/driver"'
    assert denied in await refusal({"devices": [device]})
    await grant("own", "arbitrary-node:patch", "resourceclaims/driver", "a.example.com")
    assert await refusal({"devices": [device]}) == ""
    await master.good("delete clusterrolebinding own")
    assert denied in await refusal({"devices": []})
    assert await refusal({"allocation": None, "devices": []}) == ""


async def test_a_dry_run_counts_on_a_planned_role_and_gives_no_rights(master, tmp_path):
    ada = master.client(await master.user("ada", "admin"))
    role = {"metadata": {"name": "few", "namespace": "default"}}
    role["rules"] = [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]
    binding = {"metadata": role["metadata"], "subjects": [{"kind": "User", "name": "bob"}]}
    binding["roleRef"] = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "few"}
    version = {"apiVersion": "rbac.authorization.k8s.io/v1"}
    documents = ({**version, "kind": "Role", **role}, {**version, "kind": "RoleBinding", **binding})
    (tmp_path / "all.yaml").write_text("\n---\n".join(map(json.dumps, documents)))
    await master.good(f"apply -f {tmp_path}/all.yaml --dry-run=server --as ada")

    role["rules"][0]["resources"] = ["nodes"]
    with pytest.raises(Forbidden, match="not currently held: get nodes"):
        await ada.create(rbac.RoleBinding(**binding), dry_run=True, planned=[rbac.Role(**role)])
    # The namespace of a cluster-scoped object is dropped, so rights in that namespace do not count.
    await master.good("create rolebinding all --clusterrole cluster-admin --user ada")
    with pytest.raises(Forbidden, match="cluster scope"):
        await ada.create(rbac.ClusterRole(metadata=role["metadata"]))


async def test_deleting_a_secret_does_not_show_it(master):
    await master.good("create clusterrole sweeper --verb delete --resource secrets")
    await master.good("create secret generic s --from-literal=k=hidden")
    ada = master.client(await master.user("ada", "sweeper"))
    assert [
        "hidden" in repr(await each.delete("secret", "default", "s", dry_run=True))
        for each in (ada, master.owner)
    ] == [False, True]


async def test_roles_beyond_the_bound_get_a_clear_refusal(master):
    rules = [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}] * 2000
    await master.owner.create(rbac.ClusterRole(metadata={"name": "huge"}, rules=rules))
    with pytest.raises(Forbidden, match="more than 2000 rules"):
        await master.client(await master.user("ada", "huge")).list("pods", "default")


async def test_apply_needs_the_right_to_create(master):
    await master.good("create clusterrole patcher --verb patch --resource pods")
    client = master.client(await master.user("ada", "patcher"))
    for apply in (client.apply, client.server_apply):
        with pytest.raises(Forbidden, match='cannot create resource "pods"'):
            await apply(samples.pod("p"))


async def test_roles_aggregate_and_default_roles_come_back(master):
    client = master.client(await master.user("ada", "admin"))
    part = rbac.ClusterRole(
        metadata=samples.metadata("part", {"rbac.authorization.k8s.io/aggregate-to-view": "true"}, "")
    )
    part.rules.add(verbs=["get"], apiGroups=[""], resources=["podtemplates"])
    assert not await client.can_i("get", "podtemplates", "default")
    await master.owner.create(part)
    await master.good("delete clusterrole admin --wait=false")
    await until(lambda: client.can_i("get", "podtemplates", "default"))


async def test_acting_as_another_takes_the_right_to(master):
    ada = await master.user("ada", "edit")
    account = "system:serviceaccount:default:default"
    assert (await master.client(ada._replace(as_user=account)).whoami()).name == account
    for user, groups in (
        ("bob", ()),
        ("system:serviceaccount:kube-system:default", ()),
        (account, ("system:masters",)),
    ):
        with pytest.raises(Forbidden, match='User "ada" cannot impersonate'):
            await master.client(ada._replace(as_user=user, as_groups=groups)).whoami()
    assert await master.run("auth can-i create deploy --as ada") == (0, "yes\n", "")
    assert await master.run("auth can-i create deploy --as ada -A") == (1, "no\n", "")
    assert "secrets " in await master.good("auth can-i --list --as ada")
    assert "Zoë 100%" in await master.good("auth whoami --as 'Zoë 100%'")


@pytest.mark.parametrize(
    ("line", "why"), [("delete rolebinding ada", "cannot watch"), ("user revoke ada", "was revoked")]
)
async def test_a_watch_ends_with_its_right(master, line, why):
    async with master.client(await master.user("ada", "view")).watch(POD, "default", bookmarks=True) as watch:
        await anext(watch)
        await master.good(line)
        with pytest.raises(Forbidden, match=why):
            _ = [event async for event in watch]


async def test_one_callers_limits_leave_the_others_alone(tmp_path):
    async with secure_master(
        tmp_path, "--caller-requests=5", "--caller-streams=1", "--caller-objects=2"
    ) as master:
        credentials = await master.user("ada", "edit")
        ada, bob = master.client(credentials), master.client(await master.user("bob", "edit"))
        async with ada.watch(POD, "default", bookmarks=True) as watch:
            await anext(watch)
            with pytest.raises(TooManyRequests, match="--caller-streams"):
                await first_event(ada, POD, "default")
            await first_event(bob, POD, "default")
        for name in "ab":
            await ada.create(samples.pod(name))
        for obj in (samples.pod("c"), samples.deployment("many", 3)):
            with pytest.raises(Forbidden, match="exceeded quota"):
                await ada.create(obj)
        await master.owner.create(samples.pod("c"))
        reviews = master.stub(access, "Reviews", credentials)
        codes = await asyncio.gather(*(reviews.WhoAmI(access.WhoAmIRequest()).code() for _ in range(200)))
        assert Code.RESOURCE_EXHAUSTED in codes
        # The client waits as long as it is told to.
        assert [(await each.whoami()).name for each in (bob, ada)] == ["bob", "ada"]


async def test_pod_security_refuses_warns_and_audits(tmp_path):
    async with secure_master(tmp_path) as master:
        label = "label --overwrite ns default pod-security.kubernetes.io/"
        assert "Unsupported value" in (await master.run(f"{label}enforce=strict"))[2]
        await master.good("run before --command -- true")
        for level in ("enforce=baseline", "warn=restricted", "audit=restricted"):
            await master.good(label + level)
        pod = samples.pod("p")
        pod.spec.hostPID = pod.spec.containers[0].securityContext.privileged = True
        for dry_run in (True, False):
            with pytest.raises(
                Forbidden, match=r'"baseline:latest": host namespaces \(hostPID=true\), privileged'
            ):
                await master.owner.create(pod, dry_run=dry_run)
        code, _, err = await master.run("run plain --command -- true")
        assert (code, err.partition(": allow")[0]) == (
            0,
            'Warning: would violate PodSecurity "restricted:latest"',
        )
        assert "host devices" in (await master.run("annotate pod plain orchestra.dev/devices=/dev/sda"))[2]
        await master.good(f"annotate pod plain {CONFINED}-")
        await master.good(f"annotate --overwrite pod plain {CONFINED}=privileged")
        assert (await master.owner.get(POD, "default", "plain")).metadata.annotations[CONFINED] == "baseline"
        assert CONFINED not in (await master.owner.get(POD, "default", "before")).metadata.annotations
        await master.run("set image pod/before before=other")
        assert CONFINED in (await master.owner.get(POD, "default", "before")).metadata.annotations
        deployment = samples.deployment("d")
        deployment.spec.template.spec.hostPID = True
        await master.owner.create(deployment)

        await until(lambda: master.run("get events"), lambda ended: "violates PodSecurity" in ended[1])
        await master.good(f"{label}enforce=privileged")
        await master.owner.create(pod)
    assert "audit-violations" in (tmp_path / "audit.log").read_text()


async def test_the_audit_log_says_who_did_what_and_shows_no_secret(tmp_path):
    async with secure_master(tmp_path, "--audit-level=request") as master:
        ada = await master.user("ada", "view")
        await master.good("create secret generic s --from-literal=k=hidden")
        await master.good("create configmap c --from-literal=k=shown")
        await master.run("get pods --as ada")
        for credentials in (ada, ada._replace(token="wrong")):
            with pytest.raises(ApiError):
                await master.client(credentials).get("secret", "default", "s")
    text = (tmp_path / "audit.log").read_text()
    assert [word in text for word in ("shown", "hidden", "aGlkZGVu", ada.token)] == [
        True,
        False,
        False,
        False,
    ]
    acted, denied, unknown = map(json.loads, text.splitlines()[-3:])
    assert (acted["verb"], acted["impersonatedUser"]["username"]) == ("list", "ada")
    assert (denied["user"]["username"], denied["responseStatus"]["reason"]) == ("ada", "PERMISSION_DENIED")
    assert denied["objectRef"] == {"resource": "secrets", "namespace": "default", "name": "s"}
    assert (unknown["sourceIPs"], unknown["responseStatus"]["reason"]) == (["127.0.0.1"], "UNAUTHENTICATED")
