"""Admission webhooks in the chain: what they see, what they may do, and what their failures cost."""

import asyncio
import json
import random
from contextlib import nullcontext
from dataclasses import replace

import pytest

from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.server import GrpcApi
from orchestra.api.grpc.streams import StreamsService
from orchestra.apiserver import ObjectStore, WriteOptions, authors
from orchestra.base.errors import Forbidden, InternalError, Invalid, TooManyRequests
from orchestra.objects.codec import served_json
from orchestra.objects.kinds import CONFIG_MAP, DEPLOYMENT, NAMESPACE, POD, VALIDATING_WEBHOOK_CONFIGURATION
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.pb import core, meta
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.security.access.filters.web_context import WebContext
from tests.unit.api.rest.asking import Exchange
from tests.unit.apiserver.admission.test_mutating_policies import mutate
from tests.unit.apiserver.admission.webhooks.helpers import USER, config_map, install
from tests.unit.objects.custom import samples as custom
from tests.unit.store import samples
from tests.webhook_servers import add, configuration, dead, deny, hang, hook, patch, rule

MAPS = "/api/v1/namespaces/default/configmaps"
PODS = "/api/v1/namespaces/default/pods"
MERGE = {"content_type": "application/merge-patch+json"}


def now():
    return asyncio.get_running_loop().time()


async def test_a_review_has_kubernetes_fields(objects, servers, rest):
    await objects.create(configuration("Mutating", hook("m")))
    await objects.create(configuration("Validating", hook("v")))
    await rest.ask("POST", f"{MAPS}?fieldManager=me&dryRun=All", {"metadata": {"generateName": "a-"}})
    (before,), (after,) = servers.seen("m"), servers.seen("v")
    kind = {"group": "", "version": "v1", "kind": "ConfigMap"}
    resource = {"group": "", "version": "v1", "resource": "configmaps"}
    assert before | {"uid": "", "object": None} == {
        "uid": "",
        "kind": kind,
        "resource": resource,
        "requestKind": kind,
        "requestResource": resource,
        "namespace": "default",
        "operation": "CREATE",
        "object": None,
        "oldObject": None,
        "dryRun": True,
        "userInfo": {"username": "system:apiserver", "groups": ["system:authenticated", "system:masters"]},
        "options": {
            "kind": "CreateOptions",
            "apiVersion": "meta.k8s.io/v1",
            "dryRun": ["All"],
            "fieldManager": "me",
        },
    }
    assert before["object"]["metadata"].keys() == {"generateName", "namespace", "managedFields"}
    assert after["name"] == after["object"]["metadata"]["name"]
    assert after["object"]["metadata"]["uid"]


async def test_updates_and_deletes_have_the_old_object(objects, servers, rest):
    await objects.create(config_map())
    await install(objects, servers, "Validating", lambda request: {})
    for value in ("w", "w"):
        await rest.ask("PATCH", f"{MAPS}/a", {"data": {"k": value}}, **MERGE)
    await rest.ask("DELETE", f"{MAPS}?propagationPolicy=Background")
    changed, same, deleted = servers.seen("h")
    assert (changed["oldObject"]["data"], changed["object"]["data"]) == ({"k": "v"}, {"k": "w"})
    assert same["object"] == same["oldObject"]
    assert (deleted["operation"], deleted["object"], deleted["oldObject"]["data"]) == (
        "DELETE",
        None,
        {"k": "w"},
    )
    assert deleted["options"]["propagationPolicy"] == "Background"


@pytest.mark.parametrize(
    ("more", "called"),
    [
        ({"rules": [rule("*")]}, {"a", "b", "other"}),
        ({"rules": [rule("*", scope="Cluster")]}, {"other"}),
        ({"rules": [rule("*", scope="Namespaced")]}, {"a", "b"}),
        ({"rules": [rule("configmaps/*")]}, {"a", "b"}),
        ({"rules": [rule("*/status"), rule("*", "UPDATE"), rule("*", apiGroups=["apps"])]}, set()),
        ({"rules": [rule("*")], "namespaceSelector": {"matchLabels": {"team": "x"}}}, {"b", "other"}),
        ({"rules": [rule("*")], "objectSelector": {"matchLabels": {"app": "a"}}}, {"a"}),
    ],
)
async def test_rules_and_selectors_choose_the_writes(objects, servers, more, called):
    await install(objects, servers, "Validating", lambda request: {}, **more)
    await objects.create(core.Namespace(metadata=meta.ObjectMeta(name="other", labels={"team": "x"})))
    await objects.create(config_map("a", app="a"))
    await objects.create(config_map("b", "other"))
    assert {each["name"] for each in servers.seen("h")} == called


@pytest.mark.parametrize("policy", ["Equivalent", "Exact"])
async def test_a_rule_for_another_version_gets_and_patches_that_version(objects, servers, policy):
    definition = custom.definition(custom.version("v1"), custom.version("v2"))
    objects.kinds.add(definition)
    for_v2 = rule("widgets", apiVersions=["v2"])
    await install(objects, servers, "Mutating", lambda _: patch(add("/more", 1)), for_v2, matchPolicy=policy)
    made = await objects.create(custom.custom(definition.storage, "w", size=1))
    assert (made.apiVersion, "more" in served_json(made)) == ("example.com/v1", policy == "Equivalent")
    for request in servers.seen("h"):
        assert (request["object"]["apiVersion"], request["requestKind"]["version"]) == (
            "example.com/v2",
            "v1",
        )


async def test_a_sidecar_gets_defaults_and_a_token_and_no_manager(objects, servers):
    sidecar = add("/spec/containers/-", {"name": "side", "command": ["x"]})
    await install(objects, servers, "Mutating", lambda _: patch(sidecar), rule("pods", "CREATE"))
    made = await objects.create(samples.pod("p"), write_options=USER)
    first, side = made.spec.containers
    assert (side.terminationMessagePath, side.volumeMounts) == (
        first.terminationMessagePath,
        first.volumeMounts,
    )
    assert len(made.spec.volumes) == 1
    assert not made.metadata.annotations
    (entry,) = with_expanded_fields(made).metadata.managedFields
    assert (entry.manager, b"side" in entry.fieldsV1.Raw) == ("me", False)


async def test_a_webhook_is_called_again_only_if_it_asks_and_a_later_one_changes_the_object(objects, servers):
    again = {"reinvocationPolicy": "IfNeeded"}
    await objects.create(configuration("Mutating", hook("last", **again), name="z"))
    await objects.create(
        configuration("Mutating", hook("twice", **again), hook("once"), hook("sets"), name="a")
    )
    servers.handlers["sets"] = lambda _: patch({"op": "replace", "path": "/data/new", "value": "1"})
    assert (await objects.create(config_map())).data == {"k": "v", "new": "1"}
    assert [name for name, _ in servers.calls] == ["twice", "once", "sets", "last", "twice"]


async def test_policies_run_before_webhooks_in_both_rounds(objects, servers):
    await mutate(objects, "Object{data: {'k': object.data.k + 'p'}}", reinvocationPolicy="IfNeeded")

    def appending(_):
        return patch(add("/data/k", servers.seen("h")[-1]["object"]["data"]["k"] + "w"))

    await install(objects, servers, "Mutating", appending, reinvocationPolicy="IfNeeded")
    assert (await objects.create(config_map())).data["k"] == "vpwpw"


@pytest.mark.parametrize(
    ("status", "code", "ending"),
    [
        ({}, 400, " without explanation"),
        ({"reason": "Odd", "code": 200}, 400, ": Odd"),
        (
            {"message": "no", "reason": "Invalid", "code": 422, "details": {"causes": [{"field": "f"}]}},
            422,
            ": no",
        ),
    ],
)
async def test_a_denial_keeps_its_status_and_its_warnings(objects, servers, rest, status, code, ending):
    response = {"allowed": False, "status": status, "warnings": ["mind", "a\nb"]}
    await install(objects, servers, "Validating", lambda _: response, failurePolicy="Ignore")
    answer = await rest.ask("POST", MAPS, {"metadata": {"name": "a"}})
    assert (answer.status, answer.json["message"]) == (
        code,
        f'admission webhook "h.example.com" denied the request{ending}',
    )
    assert [answer.json.get(each) for each in ("reason", "details")] == [
        status.get("reason"),
        status.get("details"),
    ]
    warnings = []
    with pytest.raises(Forbidden):
        await objects.create(config_map(), write_options=WriteOptions("me", warn=warnings.append))
    assert warnings == ["mind"]


async def test_a_dead_webhook_is_named_with_a_command_that_helps(objects, servers):
    await install(objects, servers, "Validating", dead, rule("*/*"))
    with pytest.raises(InternalError) as raised:
        await objects.create(config_map())
    message = raised.value.message
    assert message.startswith(
        'Internal error occurred: failed calling webhook "h.example.com": failed to call'
    )
    assert (
        'ValidatingWebhookConfiguration "checks", and its Service default/hooks has no ready pod' in message
    )
    command = message.partition("`orchestra patch validatingwebhookconfiguration checks -p '")[2]
    await objects.patch(
        VALIDATING_WEBHOOK_CONFIGURATION, "", "checks", "strategic", command.split("'")[0].encode()
    )
    await objects.create(config_map())


async def test_validating_webhooks_wait_together_and_others_writes_do_not(objects, servers):
    slow = {"failurePolicy": "Ignore", "timeoutSeconds": 3}
    servers.handlers |= {"a": hang, "b": hang}
    await objects.create(configuration("Validating", hook("a", **slow), hook("b", **slow)))
    began, waiting = now(), asyncio.create_task(objects.create(config_map()))
    await asyncio.sleep(1)
    await objects.create(samples.pod("p"))
    assert now() - began == pytest.approx(1)
    await waiting
    assert now() - began == pytest.approx(3)


async def test_a_short_deadline_names_the_webhook_and_does_not_get_past_it(objects, servers):
    await install(objects, servers, "Validating", hang, failurePolicy="Ignore")
    began = now()
    hurried = replace(authors.API_SERVER, seconds_left=lambda: 2)
    with authors.writing_as(hurried), pytest.raises(InternalError, match="does not answer in time"):
        await objects.create(config_map())
    assert now() - began < 2


async def test_a_configuration_holds_at_once_at_every_master(objects, servers, store, clock):
    def master():
        return ObjectStore(store, clock=clock, rng=random.Random(1), remote=objects.remote)

    masters = [master() for _ in range(4)]
    for index, each in enumerate(masters):
        await each.create(config_map(f"m{index}"))
    await install(objects, servers, "Validating", deny, rule("configmaps pods/eviction"))
    for write in (
        masters[0].create(config_map()),
        masters[1].create(config_map(), dry_run=True),
        masters[2].patch(CONFIG_MAP, "default", "m2", "merge", b"{}", write_options=USER),
        masters[3].evict("default", "p"),
        master().delete(CONFIG_MAP, "default", "m0"),
    ):
        with pytest.raises(Forbidden, match="denied the request"):
            await write
    servers.calls.clear()
    await objects.delete(VALIDATING_WEBHOOK_CONFIGURATION, "", "checks")
    await masters[0].create(config_map())
    assert not servers.calls


async def test_a_changed_namespace_costs_no_second_call(objects, servers):
    await install(objects, servers, "Mutating", lambda _: {})
    await objects.create(config_map("a"))
    await objects.patch(NAMESPACE, "", "default", "merge", b'{"metadata": {"labels": {"a": "b"}}}')
    await objects.create(config_map("b"))
    assert [each["name"] for each in servers.seen("h")] == ["a", "b"]


async def test_concurrent_patches_show_only_stored_objects(objects, servers):
    await objects.create(config_map())
    await install(objects, servers, "Validating", lambda _: asyncio.sleep(0.01, {}))
    patches = (json.dumps({"data": {key: "1"}}).encode() for key in "abcd")
    await asyncio.gather(*(objects.patch(CONFIG_MAP, "default", "a", "merge", each) for each in patches))
    assert len((await objects.get(CONFIG_MAP, "default", "a")).data) == 5
    assert all(int(each["oldObject"]["metadata"]["resourceVersion"]) > 0 for each in servers.seen("h"))


async def test_subresources_send_their_own_objects(objects, servers, rest):
    await objects.create(samples.deployment("d"))
    await objects.create(samples.pod("p"))
    changes = {"Scale": patch(add("/spec/replicas", 7)), "Binding": patch(add("/target/name", "n2"))}
    await install(objects, servers, "Mutating", lambda it: changes.get(it["kind"]["kind"], {}), rule("*/*"))
    scale = "/apis/apps/v1/namespaces/default/deployments/d/scale"
    await rest.ask("PATCH", scale, {"spec": {"replicas": 2}}, **MERGE)
    await rest.ask("POST", f"{PODS}/p/binding", {"metadata": {"name": "p"}, "target": {"name": "n1"}})
    assert (await objects.get(DEPLOYMENT, "default", "d")).spec.replicas == 7
    assert (await objects.get(POD, "default", "p")).spec.nodeName == "n2"
    await rest.ask("PATCH", f"{PODS}/p/status", {"status": {"message": "m"}}, **MERGE)
    await rest.ask("POST", f"{PODS}/p/eviction", {"metadata": {"name": "p"}})
    await rest.ask("POST", f"{PODS}/p/exec?command=ls&stdout=true")
    await rest.ask("GET", "/api/v1/namespaces/default/services/s:80/proxy/a")
    assert [(it["operation"], it["subResource"], it["object"]["kind"]) for it in servers.seen("h")] == [
        ("UPDATE", "scale", "Scale"),
        ("CREATE", "binding", "Binding"),
        ("UPDATE", "status", "Pod"),
        ("CREATE", "eviction", "Eviction"),
        ("CONNECT", "exec", "PodExecOptions"),
        ("CONNECT", "proxy", "ServiceProxyOptions"),
    ]
    assert servers.seen("h")[4]["object"]["command"] == ["ls"]


async def test_a_webhook_can_put_off_an_eviction(objects, servers):
    await objects.create(samples.pod("p"))
    later = {"allowed": False, "status": {"code": 429}}
    await install(objects, servers, "Validating", lambda _: later, rule("pods/eviction"))
    with pytest.raises(TooManyRequests):
        await objects.evict("default", "p")


async def test_a_denied_write_uses_no_quota(objects, servers):
    quota = core.ResourceQuota(metadata=samples.metadata("q"))
    quota.spec.hard["configmaps"].string = "1"
    await objects.create(quota)
    await install(objects, servers, "Validating", lambda it: deny(it) if it["name"] == "a" else {})
    with pytest.raises(Forbidden, match="denied"):
        await objects.create(config_map("a"))
    await objects.create(config_map("b"))


@pytest.mark.parametrize("policy", ["Fail", "Ignore"])
async def test_match_conditions_choose_the_writes_and_their_errors_follow_the_policy(
    objects, servers, policy
):
    conditions = [
        {"name": "c", "expression": "request.name != 'broken' ? request.name == 'a' : object.no == 1"}
    ]
    await install(
        objects, servers, "Validating", lambda _: {}, matchConditions=conditions, failurePolicy=policy
    )
    await objects.create(config_map("a"))
    await objects.create(config_map("b"))
    with pytest.raises(Forbidden, match="no such key") if policy == "Fail" else nullcontext():
        await objects.create(config_map("broken"))
    assert [each["name"] for each in servers.seen("h")] == ["a"]


async def test_the_audit_log_hears_of_mutations_and_ignored_failures(objects, servers):
    servers.handlers |= {
        "m": lambda _: patch(add("/data/k", "w")) | {"auditAnnotations": {"why": "so"}},
        "v": dead,
    }
    await objects.create(configuration("Mutating", hook("m")))
    await objects.create(configuration("Validating", hook("v", failurePolicy="Ignore")))
    heard = []
    with authors.writing_as(replace(authors.API_SERVER, annotate=lambda *said: heard.append(said))):
        await objects.create(config_map())
    call, noted = ".webhook.admission.k8s.io/round_0_index_0", {key: value for key, value, _ in heard}
    # The log leaves out what quotes an encrypted kind.
    assert [(key, quoted.plural) for key, _, quoted in heard if quoted] == [(f"patch{call}", "configmaps")]
    assert json.loads(noted.pop(f"mutation{call}"))["mutated"] is True
    assert json.loads(noted.pop(f"patch{call}"))["patch"] == [add("/data/k", "w")]
    assert noted == {"m.example.com/why": "so", f"failed-open.validating{call}": "v.example.com"}


async def test_a_new_namespace_is_shown_as_active(objects, servers):
    await install(objects, servers, "Mutating", lambda _: {}, rule("namespaces"))
    await objects.create(core.Namespace(metadata={"name": "new"}))
    assert servers.seen("h")[0]["object"]["status"] == {"phase": "Active"}


async def test_a_pod_gets_the_default_tolerations_again_after_a_patch(objects, servers):
    await install(objects, servers, "Mutating", lambda _: patch(add("/spec/tolerations", [])), rule("pods"))
    pod = samples.pod("p")
    pod.spec.automountServiceAccountToken = False
    made = await objects.create(pod)
    assert (len(made.spec.tolerations), made.metadata.annotations) == (2, {})


async def test_a_stream_of_the_grpc_api_is_a_connect(objects, servers):
    await install(objects, servers, "Validating", deny, rule("pods/exec", "CONNECT"))
    asked = streams.StreamRequest(namespace="default", pod="p", exec={"command": ["ls"], "tty": True})

    async def inputs():
        yield streams.StreamInput(open=asked).SerializeToString()

    service = StreamsService(objects, GrpcApi(objects, MasterInfo("m1")).pod_streams)
    objects.remote.transport = servers
    with pytest.raises(Forbidden, match="denied the request"):
        await anext(service.Open(inputs(), WebContext(Exchange("POST", "/", b"", {}))))
    (request,) = servers.seen("h")
    options = {"kind": "PodExecOptions", "apiVersion": "v1", "stdout": True, "tty": True, "command": ["ls"]}
    assert (request["object"], request["options"]) == (options, None)


async def test_a_rule_for_reviews_gets_a_warning_and_a_reserved_name_is_refused(objects):
    reviews = rule("tokenreviews") | {"apiGroups": ["authentication.k8s.io"]}
    warnings = []
    await objects.create(
        configuration("Validating", hook("h", rule("pods"), reviews)),
        write_options=WriteOptions(
            "me", kubernetes_wording=True, subresource_writes_metadata=True, warn=warnings.append
        ),
    )
    with pytest.raises(Invalid, match=r'names ending with ".static.k8s.io" are reserved'):
        await objects.create(configuration("Validating", hook("h", rule("pods")), name="a.static.k8s.io"))
    assert warnings == [
        "webhooks[0].rules[1]: tokenreviews.authentication.k8s.io is excluded from admission webhooks; "
        "this rule will have no effect"
    ]
