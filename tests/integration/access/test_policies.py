"""Flow control and admission policies in the APIs of a real master."""

import asyncio
import copy

import pytest

from orchestra.base.errors import Invalid
from orchestra.objects.codec import to_manifest
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.objects.policies.flow_defaults import DEFAULT_FLOW_SCHEMAS, DEFAULT_PRIORITY_LEVELS
from tests.integration.access.secure_master import secure_master
from tests.integration.access.test_rest import DEFAULT, Rest, administrator
from tests.unit.api.rest import test_mutating_policies as mutating
from tests.unit.apiserver.admission.test_policies import config, enforce, made, policy
from tests.waiting import until

PF = ("x-kubernetes-pf-flowschema-uid", "x-kubernetes-pf-prioritylevel-uid")
MAPS = f"{DEFAULT}/configmaps"
POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic"


async def test_a_level_names_itself_and_rejects_in_both_apis(tmp_path):
    schema, level = (
        copy.deepcopy(DEFAULT_FLOW_SCHEMAS["global-default"]),
        copy.deepcopy(DEFAULT_PRIORITY_LEVELS["catch-all"]),
    )
    for each in (schema, level):
        each.metadata.Clear()
        each.metadata.name = schema.spec.priorityLevelConfiguration.name = "jail"
    schema.spec.matchingPrecedence = 2
    level.spec.limited.nominalConcurrencyShares = 0
    async with secure_master(tmp_path / "m1") as master:
        await master.until_roles()
        uids = [(await master.owner.create(each)).metadata.uid for each in (schema, level)]
        credentials = await master.user("ann", "edit")
        rest, root = Rest(master, credentials), await administrator(master)

        async def named(caller, method, path):
            async with caller.web.request(method, path) as got:
                return [got.headers[name] for name in PF]

        async def is_jailed():
            return await named(rest, "HEAD", "/livez/ping") == uids

        await until(is_jailed)
        for path in (MAPS, f"{MAPS}/missing", f"{MAPS}?watch=1", "/api/v1/nodes"):
            assert await named(rest, "GET", path) == uids
        assert set(await named(root, "GET", MAPS)).isdisjoint(uids)

        # Each write has the only seat while it waits for the disk.
        async def create():
            async with rest.web.post(MAPS, json={"metadata": {"generateName": "a"}}) as got:
                return got.status, got.headers.get("retry-after"), got.headers[PF[0]]

        async def is_rejected():
            return (429, "1", uids[0]) in await asyncio.gather(*(create() for _ in range(8)))

        await until(is_rejected)

        async def dispatched():
            async with root.web.get("/metrics") as got:
                text = await got.text()
            return float(text.partition('dispatched_requests_total{priority_level="jail"} ')[2].split()[0])

        before = await dispatched()
        await master.client(credentials).list(CONFIG_MAP, "default")
        assert await dispatched() > before


async def test_policies_ask_the_roles(tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        await master.until_roles()
        check = "authorizer.group('').resource('nodes').check('delete').allowed()"
        await enforce(master.owner, policy(f"request.name != 'c' || {check}"))
        credentials = await master.user("ann", "edit")
        with pytest.raises(Invalid, match="with binding 'b' denied request"):
            await master.client(credentials).create(config())
        rest = Rest(master, credentials)
        assert await rest.status("POST", MAPS, to_manifest(config())) == 422
        await master.owner.create(config())

        kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings"
        await master.good(f"create clusterrole writer --verb create --resource {kinds}")
        await master.good("create clusterrolebinding writer --clusterrole writer --user ann")
        for kind, code in (("ConfigMap", 201), ("Node", 422)):
            stored = policy("true", paramKind={"apiVersion": "v1", "kind": kind})
            stored.metadata.name = name = kind.lower()
            assert await rest.status("POST", f"{POLICIES}ies", to_manifest(stored)) == 422
            await master.owner.create(stored)
            reference = {"name": "x", "namespace": "default", "parameterNotFoundAction": "Allow"}
            spec = {"policyName": name, "paramRef": reference, "validationActions": ["Warn"]}
            binding = to_manifest(made("ValidatingAdmissionPolicyBinding", name, spec=spec))
            assert await rest.status("POST", f"{POLICIES}ybindings", binding) == code

        kinds = kinds.replace("validating", "mutating")
        await master.good(f"create clusterrole mutator --verb create --resource {kinds}")
        await master.good("create clusterrolebinding mutator --clusterrole mutator --user ann")
        for kind, code in (("ConfigMap", 201), ("Node", 422)):
            # The validating policy of this name would give the other result.
            name = "node" if kind == "ConfigMap" else "configmap"
            spec = {"paramKind": {"apiVersion": "v1", "kind": kind}}
            case = {"mutations": ["Object{}"], "spec": spec, "binding": {"paramRef": reference}}
            assert await rest.status("POST", mutating.POLICIES, mutating.policy_of(case, name)) == 422
            await master.owner.create(made("MutatingAdmissionPolicy", name, **mutating.policy_of(case, name)))
            assert await rest.status("POST", mutating.BINDINGS, mutating.binding_of(case, name)) == code
