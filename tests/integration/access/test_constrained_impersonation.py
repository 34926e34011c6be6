"""Constrained impersonation over gRPC. `tests/integration/kubernetes/test_access.py` has the REST API's."""

import json

import pytest

from orchestra.aio.rpc.contract import CallError
from orchestra.base.errors import Forbidden
from orchestra.objects.kinds import DEPLOYMENT
from orchestra.pb import insight_v1_pb2 as insight
from orchestra.pb import rbac
from tests.integration.access.test_certificates import grant
from tests.integration.features.compose.test_deployers import deployers, deployment
from tests.waiting import until, until_read


async def test_each_call_needs_its_constraint_and_a_watch_ends_with_it(master, tmp_path):
    await master.user("bob", "edit")
    as_bob = master.client((await master.user("ada"))._replace(as_user="bob"))
    with pytest.raises(Forbidden, match='cannot impersonate resource "users"'):
        await as_bob.list("configmaps", "default")
    await grant(master, "ada", "impersonate:user-info", "users", "bob")
    with pytest.raises(Forbidden, match='"ada" cannot impersonate-on:user-info:list resource "configmaps"'):
        await as_bob.list("configmaps", "default")
    verbs = ["impersonate-on:user-info:list", "impersonate-on:user-info:watch"]
    rule = rbac.PolicyRule(verbs=verbs, apiGroups=[""], resources=["configmaps"])
    await master.owner.create(rbac.ClusterRole(metadata={"name": "reads"}, rules=[rule]))
    await master.good("create clusterrolebinding reads --clusterrole reads --user ada")
    await as_bob.list("configmaps", "default")
    with pytest.raises(Forbidden, match='"bob" cannot list'):
        await as_bob.list("configmaps", "kube-system")
    # These two methods need no right before their handlers run.
    for call in (as_bob.whoami, lambda: as_bob.create_token("default", "default")):
        with pytest.raises(Forbidden, match="impersonate-on:user-info:post path"):
            await call()

    async with as_bob.watch("configmaps", "default", bookmarks=True) as watch:
        await anext(watch)
        await master.good("delete clusterrolebinding reads")
        with pytest.raises(Forbidden, match="impersonate-on:user-info:watch"):
            await until_read(watch, lambda event: False)

    def constraints():
        records = map(json.loads, (tmp_path / "m1/audit.log").read_text().splitlines())
        return [each["authenticationMetadata"] for each in records if "authenticationMetadata" in each]

    found = await until(constraints, retry_on=FileNotFoundError)
    assert found[0] == {"impersonationConstraint": "impersonate:user-info"}


async def test_an_actor_gains_nothing_through_what_acts_as_the_user_later_or_elsewhere(master):
    await master.user("bob", "edit")
    ada = await master.user("ada")
    await grant(master, "ada", "impersonate:user-info", "users", "bob")
    rules = [
        {
            "verbs": ["impersonate-on:user-info:create"],
            "apiGroups": ["apps"],
            "resources": [DEPLOYMENT.plural],
        },
        {"verbs": ["impersonate-on:user-info:post"], "nonResourceURLs": ["*"]},
    ]
    await master.owner.create(rbac.ClusterRole(metadata={"name": "deploys"}, rules=rules))
    await master.good("create clusterrolebinding deploys --clusterrole deploys --user ada")
    as_bob = ada._replace(as_user="bob")
    assert deployers(await master.client(as_bob).create(deployment())) == ["ada", "bob"]
    with pytest.raises(CallError, match="needs the verb impersonate"):
        await master.stub(insight, "Insight", as_bob).Why(insight.Ref())
