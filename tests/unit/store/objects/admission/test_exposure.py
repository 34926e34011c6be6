"""Admission records the scope of new ports and host names, and warns of those that are public."""

import pytest

from orchestra.base.errors import Forbidden, Invalid
from orchestra.objects import kinds
from orchestra.objects.exposure import policy
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import kind_of
from orchestra.objects.network.gateways import GROUP
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.bundled import bundled_definitions
from orchestra.store.objects.options import WriteOptions
from tests.unit.api.rest.asking import Rest
from tests.unit.api.rest.custom.widgets import good
from tests.unit.control.edge.leader import ingress
from tests.unit.store.samples import default_cidr, node, sample, service


@pytest.fixture
async def home(store, clock):
    """A new cluster with one node at home."""
    objects = ObjectStore(store, clock=clock, bundled_definitions=bundled_definitions())
    await objects.ensure_namespaces()
    ranges = default_cidr()
    ranges.metadata.annotations.update(policy.first_policy(()))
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


async def test_a_client_can_neither_set_nor_remove_a_scope(home):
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
    assert "whenever its pod runs on the node vm: the internet then reaches the port 81" in said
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
