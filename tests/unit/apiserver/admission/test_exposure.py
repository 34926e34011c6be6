"""Admission records the scope of new ports and host names, and warns of those that are public."""

import json

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission.plugins.exposure_memories import NAMESPACE_MEMORIES_MAX
from orchestra.apiserver.bundled import bundled_definitions
from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import Forbidden, Invalid
from orchestra.features.backups.control.namespace_plan import Target, plan_namespace
from orchestra.objects import kinds
from orchestra.objects.exposure import policy
from orchestra.objects.exposure.memory import Memory
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION, narrower
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import kind_of
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.network.sites import SITE_LABEL, UPLINK_ANNOTATION
from orchestra.objects.own_names import RESTORER
from orchestra.objects.pods.network import POLICIES_ENFORCED
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Put, Range, Txn
from tests.unit.api.rest.asking import Rest
from tests.unit.api.rest.custom.widgets import good
from tests.unit.features.ingress.control.leader import ingress
from tests.unit.objects.exposure.places import HOME
from tests.unit.store.samples import default_cidr, node, sample, service


@pytest.fixture
async def home(store, clock):
    """A new cluster with one node at home."""
    objects = ObjectStore(store, clock=clock, bundled_definitions=bundled_definitions())
    await objects.ensure_namespaces()
    ranges = default_cidr()
    ranges.metadata.annotations.update(policy.NEW_POLICY)
    await objects.create(ranges)
    await objects.create(node("pi"))
    return objects


async def join_vm(objects):
    await objects.create(node("vm", **{SITE_LABEL: "vm", PUBLIC_ADDRESS_LABEL: "own"}))


async def written(write, obj):
    """Returns the scope that a write stores, and its warnings about exposure."""
    said = []
    stored = await write(obj, write_options=WriteOptions(warn=said.append))
    return stored.metadata.annotations.get(SCOPE_ANNOTATION), [each for each in said if "is public" in each]


def with_host_port(kind, name, owner=None):
    made = sample(kind, name)
    (template_of(made) or made).spec.containers[0].ports.add(containerPort=80, hostPort=81)
    if owner is not None:
        owner_kind = kind_of(owner)
        made.metadata.ownerReferences.add(
            apiVersion=owner_kind.api_version,
            kind=owner_kind.kind,
            name=owner.metadata.name,
            uid=owner.metadata.uid,
            controller=True,
        )
    return made


async def test_a_node_port_is_public_only_if_it_is_created_beside_a_public_node(home):
    assert await written(home.create, service("old", "NodePort")) == (None, [])
    await join_vm(home)
    assert await written(home.create, service("inner")) == (None, [])
    scope, said = await written(home.create, service("new", "NodePort"))
    assert scope == "public"
    assert said == [
        "service/new is public: anyone on the internet can reach its node port at the node vm. "
        "To prevent that, run `orchestra exposure private -n default service/new`"
    ]
    assert await written(home.update, service("old", "NodePort", team="a")) == (None, [])
    scope, said = await written(home.update, service("inner", "NodePort"))
    assert (scope, len(said)) == ("public", 1)
    assert await written(home.update, service("new")) == (None, [])


@pytest.mark.parametrize("first_type", ["ClusterIP", "LoadBalancer"])
async def test_another_type_does_not_publish_a_service_of_the_home(home, clock, first_type):
    await home.create(service("old", first_type))
    clock.advance(2)
    await join_vm(home)
    assert await written(home.update, service("old", "NodePort")) == ("sites:default", [])


@pytest.mark.parametrize(("host", "scope"), [("vault.home.arpa", "sites:default"), ("blog.org", "public")])
@pytest.mark.parametrize("first_type", ["ClusterIP", "LoadBalancer"])
async def test_a_node_port_does_not_publish_what_has_a_private_name(home, host, scope, first_type):
    await join_vm(home)
    await home.create(service("web", first_type))
    await home.create(ingress("web", f"{host}/ web"))
    await home.create(ingress("other", "other.home.arpa/ other"))
    assert (await written(home.update, service("web", "NodePort")))[0] == scope


async def test_a_client_can_neither_widen_nor_remove_a_scope(home):
    forged = service("old", "NodePort")
    forged.metadata.annotations[SCOPE_ANNOTATION] = "lone"
    assert await written(home.create, forged) == (None, [])
    await join_vm(home)
    assert await written(home.update, forged) == (None, [])
    first = await home.create(with_host_port(kinds.DEPLOYMENT, "web"))
    assert first.metadata.annotations[SCOPE_ANNOTATION] == "public"
    assert await home.update(with_host_port(kinds.DEPLOYMENT, "web")) == first


async def test_a_host_name_that_is_added_later_does_not_open_the_others(home):
    await home.create(ingress("web", "a.org/ web"))
    await join_vm(home)
    scope, [said] = await written(home.update, ingress("web", "a.org/ web", "b.org/ web", "c.lan/ web"))
    assert scope == "- b.org=public c.lan=public"
    assert "can reach b.org at the node vm." in said
    scope, [said] = await written(home.update, ingress("web", "a.org/ web", default="web"))
    assert scope == "- *=public"
    assert "can reach its rules without a host name" in said


async def test_a_route_has_a_scope_and_a_malformed_one_is_only_invalid(home):
    await join_vm(home)
    rest, path = Rest(home), f"/apis/{GROUP}/v1/namespaces/default/httproutes"
    route = {"apiVersion": f"{GROUP}/v1", "kind": "HTTPRoute", "metadata": {"name": "web"}}
    for spec in ([], {"hostnames": "a.org"}, {"hostnames": [{}]}):
        assert (await rest.ask("POST", path, route | {"spec": spec})).json["reason"] == "Invalid"
    stored = await good(rest, "POST", path, route | {"spec": {"hostnames": ["a.org"]}})
    assert stored["metadata"]["annotations"] == {SCOPE_ANNOTATION: "public"}


@pytest.mark.parametrize(
    "chain",
    [(kinds.DAEMON_SET,), (kinds.DEPLOYMENT, kinds.REPLICA_SET), (kinds.CRON_JOB, kinds.JOB)],
    ids=lambda chain: chain[0].kind,
)
async def test_a_pod_has_the_scope_and_the_choice_of_its_workload(home, chain):
    async def pod_of(owner):
        for kind in (*chain[1:], kinds.POD):
            made = with_host_port(kind, owner.metadata.name, owner)
            assert (await written(home.create, made))[1] == []
            owner = await home.get(kind, "default", made.metadata.name)
        return {key: owner.metadata.annotations.get(key) for key in (SCOPE_ANNOTATION, EXPOSURE)}

    old = await home.create(with_host_port(chain[0], "old"))
    await join_vm(home)
    assert await pod_of(old) == {SCOPE_ANNOTATION: None, EXPOSURE: None}
    new = with_host_port(chain[0], "new")
    new.metadata.annotations[EXPOSURE] = "private"
    assert await pod_of(await home.create(new)) == {SCOPE_ANNOTATION: "public", EXPOSURE: "private"}


async def test_a_choice_is_checked_and_needs_no_warning(home):
    await join_vm(home)
    _, [said] = await written(home.create, with_host_port(kinds.POD, "bare"))
    assert "if you choose to run its pod on the node vm: the internet then reaches the port 81" in said
    chosen = service("web", "NodePort")
    chosen.metadata.annotations[EXPOSURE] = "Private"
    with pytest.raises(Forbidden, match='must be "public" or "private"'):
        await home.create(chosen)
    chosen.metadata.annotations[EXPOSURE] = "public"
    assert await written(home.create, chosen) == ("public", [])


async def test_nothing_is_recorded_before_the_cluster_has_a_policy(objects):
    await objects.create(default_cidr())
    await join_vm(objects)
    assert await written(objects.create, service("web", "NodePort")) == (None, [])


async def test_the_policy_is_checked_and_keeps_its_default_scope(home):
    assert policy.policy_of((await home.update(default_cidr())).metadata.annotations) is not None
    mistaken = default_cidr()
    mistaken.metadata.annotations[policy.ROUTED_NETWORKS] = "lan"
    with pytest.raises(Invalid, match='"lan" is not an IP address or a network'):
        await home.update(mistaken)


async def test_private_is_refused_where_it_closes_nothing(home):
    def made(name):
        obj = sample(kinds.DAEMON_SET, name)
        obj.spec.template.spec.hostNetwork = True
        return annotated(obj, {EXPOSURE: "private"})

    by_user = WriteOptions("kubectl")
    with pytest.raises(Forbidden, match="closes only the declared ports"):
        await home.create(made("bare"), write_options=by_user)
    declared = made("declared")
    declared.spec.template.spec.containers[0].ports.add(containerPort=80)
    await home.create(declared, write_options=by_user)
    await home.create(made("old"), write_options=WriteOptions(RESTORER))
    await home.update(annotated(made("old"), {"a": "b"}), write_options=by_user)


async def test_a_vm_behind_nat_gets_a_warning_and_opens_nothing_on_later_nodes(home):
    edge = node("edge", **{SITE_LABEL: "edge", PUBLIC_ADDRESS_LABEL: "none"})
    await home.create(annotated(edge, {UPLINK_ANNOTATION: "site=edge nat=open"}))
    scope, [said] = await written(home.create, service("web", "NodePort"))
    assert scope == "sites:default,edge"
    assert "can reach its node port at the node edge" in said


@pytest.mark.parametrize(
    ("patch_type", "patch", "expected"),
    [
        ("merge", {"metadata": {"annotations": None}}, "private"),
        ("strategic", {"metadata": {"annotations": {"$patch": "replace", "a": "b"}}}, "private"),
        # As `rollout undo` does with the annotations of an old revision.
        ("json", [{"op": "add", "path": "/metadata/annotations", "value": {"a": "b"}}], "private"),
        ("json", [{"op": "add", "path": "/metadata/annotations", "value": {EXPOSURE: "public"}}], "private"),
        ("merge", {"metadata": {"annotations": {EXPOSURE: None}}}, None),
        ("merge", {"metadata": {"annotations": {EXPOSURE: "public"}}}, "public"),
        ("json", [{"op": "remove", "path": "/metadata/annotations/orchestra.dev~1exposure"}], None),
    ],
)
async def test_only_a_patch_that_names_the_choice_changes_private(home, patch_type, patch, expected):
    await home.create(annotated(service("web", "NodePort"), {EXPOSURE: "private"}))
    text, by_user = json.dumps(patch).encode(), WriteOptions("kubectl")
    patched = await home.patch(kinds.SERVICE, "default", "web", patch_type, text, write_options=by_user)
    assert exposure(patched) == (expected, None)


async def test_a_replacement_without_a_choice_stays_private(home):
    await home.create(annotated(ingress("web", "a.org/ web"), {EXPOSURE: "private"}))
    said = []
    by_user = WriteOptions("kubectl", warn=said.append)
    assert exposure(await home.update(ingress("web", "b.org/ web"), write_options=by_user))[0] == "private"
    assert "stays private. To undo that, run `orchestra exposure default -n default ingress/web`" in said[0]
    opened = annotated(ingress("web", "b.org/ web"), {EXPOSURE: "public"})
    assert exposure(await home.update(opened, write_options=by_user))[0] == "public"


async def test_a_replaced_route_stays_private(home):
    rest, path = Rest(home), f"/apis/{GROUP}/v1/namespaces/default/httproutes"
    route = {"apiVersion": f"{GROUP}/v1", "kind": "HTTPRoute", "spec": {"hostnames": ["a.org"]}}
    private = {"name": "web", "annotations": {EXPOSURE: "private"}}
    stored = await good(rest, "POST", path, route | {"metadata": private})
    bare = {"name": "web", "resourceVersion": stored["metadata"]["resourceVersion"]}
    replaced = await good(rest, "PUT", f"{path}/web", route | {"metadata": bare})
    assert replaced["metadata"]["annotations"] == {EXPOSURE: "private"}


# -- a half-upgraded cluster -----------------------------------------------------------------------


def without_selector(made):
    made.spec.selector.clear()
    return made


async def report_agent(objects, name, version, policies_enforced):
    def change(live):
        live.status.nodeInfo.kubeletVersion = f"v1.37.2+orchestra.{version}"
        del live.status.conditions[:]
        live.status.conditions.add(type=POLICIES_ENFORCED, status=policies_enforced)

    await objects.mutate(kinds.NODE, "", name, change, subresource="status")


def with_handler(handler):
    made = sample(kinds.RUNTIME_CLASS, "web")
    made.handler = handler
    return made


@pytest.mark.parametrize(
    ("make", "refused_for", "accepted_for"),
    [
        (lambda: ingress("web", "wiki.home.arpa/ web"), "0.7.0", "0.8.0.dev0"),
        (lambda: without_selector(service("web", "NodePort")), "0.7.0", "0.10.0"),
        (lambda: with_handler("edera"), "0.7.0", "0.8.0"),
        (lambda: sample(kinds.NETWORK_POLICY, "web"), "0.7.0", "0.8.0"),
    ],
)
async def test_a_protection_waits_for_the_nodes_that_would_ignore_it(home, make, refused_for, accepted_for):
    async def run(version):
        await report_agent(home, "vm", version, policies_enforced="False")

    by_user = WriteOptions("kubectl")
    await home.delete(kinds.NODE, "", "pi")
    await join_vm(home)
    await run(refused_for)
    with pytest.raises(Forbidden, match=r"is not enforced on vm, .* run `orchestra fleet upgrade`"):
        await home.create(make(), write_options=by_user)
    await home.create(ingress("plain", "plain.org/ web"), write_options=by_user)
    await run(accepted_for)
    made = await home.create(make(), write_options=by_user)
    # What has the protection already can still be edited.
    await run(refused_for)
    edited = annotated(make(), {"a": "b"})
    edited.metadata.resourceVersion = made.metadata.resourceVersion
    await home.update(edited, write_options=by_user)


async def test_a_network_policy_does_not_wait_for_an_older_node_that_filters(home):
    await report_agent(home, "pi", "0.7.0", policies_enforced="True")
    await home.create(sample(kinds.NETWORK_POLICY, "web"), write_options=WriteOptions("kubectl"))


# -- what is deleted and comes back ----------------------------------------------------------------

SUBJECTS = {
    "node port": lambda: service("web", "NodePort"),
    "load balancer": lambda: service("web", "LoadBalancer"),
    "ingress": lambda: ingress("web", "a.org/ web"),
    "daemon set": lambda: with_host_port(kinds.DAEMON_SET, "web"),
    "pod": lambda: with_host_port(kinds.POD, "web"),
}
each_subject = pytest.mark.parametrize("make", SUBJECTS.values(), ids=list(SUBJECTS))


def annotated(obj, annotations):
    obj.metadata.annotations.update(annotations)
    return obj


def exposure(obj):
    return obj.metadata.annotations.get(EXPOSURE), obj.metadata.annotations.get(SCOPE_ANNOTATION)


async def create_and_delete(objects, obj):
    await objects.create(obj)
    await objects.delete(kind_of(obj), obj.metadata.namespace or "default", obj.metadata.name)


async def memories(store):
    prefix = b"/orchestra/exposure/"
    return [kv.key.removeprefix(prefix) for kv in (await store.range(Range(prefix, prefix_end(prefix)))).kvs]


@each_subject
async def test_what_was_at_home_stays_there(home, store, make):
    await create_and_delete(home, make())
    await join_vm(home)
    said = []
    assert exposure(await home.create(make(), write_options=WriteOptions(warn=said.append))) == (None, HOME)
    assert not any("is public" in each for each in said)
    assert await memories(store) == []


@each_subject
async def test_private_is_remembered_until_the_owner_undoes_it(home, make):
    await join_vm(home)
    await create_and_delete(home, annotated(make(), {EXPOSURE: "private"}))
    again = await home.create(make())
    assert exposure(again) == ("private", "public")
    await home.mutate(kind_of(again), "default", "web", lambda live: live.metadata.annotations.pop(EXPOSURE))
    await home.delete(kind_of(again), "default", "web")
    assert exposure(await home.create(make())) == (None, "public")


async def test_a_memory_opens_nothing_and_yields_to_a_choice(home):
    await create_and_delete(home, annotated(ingress("opened", "a.lan/ web"), {EXPOSURE: "public"}))
    await create_and_delete(home, annotated(ingress("closed", "b.org/ web"), {EXPOSURE: "private"}))
    await join_vm(home)
    await create_and_delete(home, ingress("late", "c.org/ web"))
    await home.delete(kinds.NODE, "", "vm")
    assert exposure(await home.create(ingress("opened", "a.lan/ web"))) == (None, None)
    assert exposure(await home.create(ingress("late", "c.org/ web"))) == (None, None)
    chosen = annotated(ingress("closed", "b.org/ web"), {EXPOSURE: "public"})
    assert exposure(await home.create(chosen)) == ("public", None)


async def test_the_author_is_told(home):
    await create_and_delete(home, ingress("web", "a.org/ web"))
    await create_and_delete(home, annotated(service("db"), {EXPOSURE: "private"}))
    await join_vm(home)
    said = []
    for each in (ingress("web", "a.org/ web"), service("db")):
        await home.create(each, write_options=WriteOptions(warn=said.append))
    assert [each.partition("`")[2] for each in said if "exposure" in each] == [
        "orchestra exposure public -n default ingress/web`",
        "orchestra exposure default -n default service/db`",
    ]


async def test_a_host_name_is_remembered_in_another_object_and_after_an_edit(home):
    await create_and_delete(home, ingress("first", "a.org/ web"))
    await create_and_delete(home, annotated(ingress("second", "b.org/ web"), {EXPOSURE: "private"}))
    await home.create(ingress("edited", "c.org/ web", "d.org/ web"))
    await home.update(ingress("edited", "d.org/ web"))
    await join_vm(home)
    renamed = await home.create(ingress("renamed", "a.org/ web", "b.org/ web", "new.org/ web"))
    assert exposure(renamed) == (None, f"public a.org={HOME} b.org=sites:")
    edited = await home.update(ingress("edited", "c.org/ web", "d.org/ web"))
    assert exposure(edited) == (None, f"- c.org={HOME}")


async def test_a_finalizer_and_another_type_change_nothing(home):
    held = annotated(service("web", "NodePort"), {EXPOSURE: "private"})
    held.metadata.finalizers.append("example.org/hold")
    await create_and_delete(home, held)
    await home.mutate(kinds.SERVICE, "default", "web", lambda live: live.metadata.ClearField("finalizers"))
    await join_vm(home)
    assert exposure(await home.create(service("web"))) == ("private", None)
    assert exposure(await home.update(service("web", "LoadBalancer")))[1] == HOME


@pytest.mark.parametrize(
    ("kind", "spec", "scope"),
    [
        ("HTTPRoute", {"hostnames": ["a.org"]}, {SCOPE_ANNOTATION: HOME}),
        (
            "Gateway",
            {"gatewayClassName": "a", "listeners": [{"name": "a", "port": 1, "protocol": "TCP"}]},
            {},
        ),
    ],
)
async def test_the_gateway_api_is_remembered(home, kind, spec, scope):
    rest, path = Rest(home), f"/apis/{GROUP}/v1/namespaces/default/{kind.lower()}s"
    made = {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": {"name": "web"}, "spec": spec}
    await good(rest, "POST", path, made | {"metadata": {"name": "web", "annotations": {EXPOSURE: "private"}}})
    await good(rest, "DELETE", f"{path}/web")
    await join_vm(home)
    assert (await good(rest, "POST", path, made))["metadata"]["annotations"] == {EXPOSURE: "private", **scope}


@each_subject
async def test_a_restore_under_another_name_stays_at_home(home, make):
    saved = await home.create(make())
    await join_vm(home)
    await home.create(sample(kinds.NAMESPACE, "copy"))
    [planned] = plan_namespace([(kind_of(saved), saved)], Target("copy", True, default_scope=HOME)).objects
    if kind_of(saved) is kinds.SERVICE:
        planned.obj.spec.ports[0].ClearField("nodePort")
    assert exposure(await home.create(planned.obj)) == (None, HOME)


@pytest.mark.parametrize("choice", [{}, {EXPOSURE: "private"}])
async def test_a_namespace_with_too_many_memories_stays_closed(home, store, choice):
    value = Memory(is_private=True).encode()
    for number in range(NAMESPACE_MEMORIES_MAX):
        await store.txn(Txn((), (Put(b"/orchestra/exposure/default/Pod/%d" % number, value),)))
    await create_and_delete(home, annotated(service("web", "NodePort"), choice))
    await create_and_delete(home, ingress("web", "a.org/ web"))
    assert len(await memories(store)) == NAMESPACE_MEMORIES_MAX + 1
    await join_vm(home)
    for each in (service("web", "NodePort"), ingress("renamed", "a.org/ web")):
        assert exposure(await home.create(each)) == (choice.get(EXPOSURE), HOME)
    await home.create(sample(kinds.NAMESPACE, "other"))
    other = service("web", "NodePort")
    other.metadata.namespace = "other"
    assert exposure(await home.create(other)) == (None, "public")


async def test_the_memory_of_many_host_names_is_small_and_no_wider(home, store):
    await create_and_delete(home, ingress("web", *(f"{number}.org/ web" for number in range(999))))
    assert await memories(store) == [b"default"]
    await join_vm(home)
    assert exposure(await home.create(ingress("renamed", "998.org/ web"))) == (None, HOME)


async def test_what_was_public_leaves_no_memory(home, store):
    await join_vm(home)
    await create_and_delete(home, ingress("web", "a.org/ web"))
    assert await memories(store) == []


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("lone", "public", "public"),
        ("public", "sites:a", "sites:a"),
        ("sites:a,b", "sites:b,c", "sites:b"),
        ("lone", "nonsense", "sites:"),
    ],
)
def test_narrower(first, second, expected):
    assert narrower(first, second) == narrower(second, first) == expected
