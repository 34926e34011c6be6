"""What the cost fuzzer has found. The tests count the calls that a request makes on the event loop."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import yaml

from orchestra.api.rest import formats
from orchestra.api.rest.rendering import LARGE_OBJECT_BYTES
from orchestra.apiserver import WriteOptions
from orchestra.apiserver.encoding import encode_for_storage
from orchestra.base.errors import Forbidden, TooLarge
from orchestra.base.offloading import YIELD_HOOK
from orchestra.control.controllers.auth.plans import roles
from orchestra.control.controllers.network.plans import endpoint_slices
from orchestra.control.scheduling.model.placement_rules import rules_of, tags_of
from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.control.scheduling.plugins.ports import conflicts
from orchestra.objects import kinds
from orchestra.objects.codec import to_manifest
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.selectors import parse_label_selector
from orchestra.objects.traffic.other_controllers import admitted_class
from orchestra.objects.trimmed_objects import outline_of, without_large_crd_schemas
from orchestra.pb import core, networking, rbac
from orchestra.store.mvcc.model import Put, Txn
from scripts.cost_fuzzer.extensions import EXTENSIONS
from scripts.cost_fuzzer.growing import base_object, grow, growth_points
from scripts.cost_fuzzer.sending import Sent
from tests.unit.store.samples import metadata, pod

PODS = "/api/v1/namespaces/default/pods"
# The options of a write over gRPC.
GRPC = WriteOptions("user")
# A call takes a microsecond or two. Each container of `large_pod` takes hundreds of them in all.
CALLS_MAX = 8000
CONTAINERS = 400


@contextmanager
def few_calls_on_the_loop() -> Iterator[None]:
    """Fails if the block makes more than CALLS_MAX calls that a master would not make in a thread."""
    calls = 0

    def count(frame, event, argument) -> None:
        nonlocal calls
        if event in ("call", "c_call") and YIELD_HOOK.get() is None:
            calls += 1

    sys.setprofile(count)
    try:
        yield
    finally:
        sys.setprofile(None)
    assert calls < CALLS_MAX


def grown(point: str, count: int, *, is_empty: bool = False):
    obj = base_object(kinds.BY_NAME[point.partition(":")[0]], "p")
    grow(obj, point, count, is_empty=is_empty)
    return obj


def large_pod() -> core.Pod:
    """It is a few kilobytes, and so short that only its number of values shows its cost."""
    return grown("Pod:spec.containers", CONTAINERS)


def sender(rest, form: str, obj: core.Pod):
    """Returns a function that sends the dry run of a create."""
    query, manifest = "?dryRun=All&fieldManager=a", to_manifest(obj)
    if form == formats.PROTOBUF:
        body = formats.encode_object(
            formats.ResponseFormat(form), formats.BodyType("v1", "Pod", core.Pod), obj.SerializeToString()
        )
    else:
        body = (
            yaml.dump(manifest, Dumper=yaml.CSafeDumper) if "yaml" in form else json.dumps(manifest)
        ).encode()
    method, path = ("PATCH", f"{PODS}/p") if "apply" in form else ("POST", PODS)
    return lambda: rest.ask(method, path + query, body, content_type=form)


@pytest.mark.parametrize(
    "form", [formats.JSON, formats.YAML, formats.PROTOBUF, "application/apply-patch+yaml"]
)
async def test_a_large_object_is_written_beside_the_loop(rest, form):
    await sender(rest, form, pod("p"))()
    request = sender(rest, form, large_pod())
    with few_calls_on_the_loop():
        answer = await request()
    assert len(answer.json["spec"]["containers"]) == CONTAINERS


async def test_so_is_one_of_grpc_and_of_a_controller(rest):
    await rest.objects.create(pod("small"), write_options=GRPC)
    obj = large_pod()
    with few_calls_on_the_loop():
        await rest.objects.create(obj, dry_run=True)
        await rest.objects.apply(obj, write_options=GRPC)


@pytest.mark.parametrize(
    ("method", "path", "body", "headers"),
    [
        ("GET", "/p", b"", {}),
        ("GET", "", b"", {}),
        ("GET", "", b"", {"accept": formats.YAML}),
        ("GET", "", b"", {"accept": "application/json;as=Table;g=meta.k8s.io;v=v1"}),
        ("PATCH", "/p", {"spec": {"tolerations": []}}, {"content_type": "application/merge-patch+json"}),
        ("PATCH", "/p", [], {"content_type": "application/json-patch+json"}),
        ("DELETE", "/p", b"", {}),
    ],
)
async def test_a_large_object_is_read_and_changed_beside_the_loop(rest, method, path, body, headers):
    await rest.objects.create(pod("p"))
    await rest.ask(method, PODS + path, body, **headers)
    await rest.objects.delete_collection(kinds.POD)
    await rest.objects.create(large_pod())
    with few_calls_on_the_loop():
        answer = await rest.ask(method, PODS + path, body, **headers)
    assert answer.status == 200


async def test_a_watch_encodes_a_large_object_beside_the_loop(rest):
    await rest.objects.create(large_pod())
    async with rest.watching(f"{PODS}?watch=1&labelSelector=a"):
        pass
    with few_calls_on_the_loop():
        async with rest.watching(f"{PODS}?watch=1") as watch:
            pass
    assert len(watch.events[0]["object"]["spec"]["containers"]) == CONTAINERS


async def test_a_watch_encodes_a_short_object_with_many_values_in_a_thread(rest):
    stored = encode_for_storage(grown("Pod:status.conditions", 4000, is_empty=True))
    assert len(stored) < LARGE_OBJECT_BYTES
    await rest.objects.store.txn(Txn(success=[Put(kinds.POD.key("default", "p").encode(), stored)]))
    async with rest.watching(f"{PODS}?watch=1&labelSelector=a"):
        pass
    with few_calls_on_the_loop():
        async with rest.watching(f"{PODS}?watch=1") as watch:
            pass
    assert len(watch.events[0]["object"]["status"]["conditions"]) == 4000


@pytest.mark.parametrize(
    ("point", "count", "said"),
    [
        ("Pod:spec.containers.ports", 7000, "more than 25000 values"),
        ("Pod:metadata.labels", 2001, "more than 2000 labels"),
        ("Deployment:spec.template.metadata.labels", 2001, "more than 2000 labels"),
        ("Pod:spec.nodeSelector", 2001, "more than 2000 requirements in its selectors"),
        ("Service:spec.selector", 2001, "more than 2000 requirements in its selectors"),
        ("NetworkPolicy:spec.podSelector.matchExpressions", 2001, "more than 2000 requirements"),
        ("Pod:spec.topologySpreadConstraints", 501, "more than 200 terms"),
        ("Pod:spec.topologySpreadConstraints.matchLabelKeys", 2001, "more than 2000 requirements"),
        ("Pod:spec.imagePullSecrets", 4001, "more than 4000 volumes"),
        ("Pod:spec.tolerations", 501, "more than 500 tolerations"),
        ("Pod:spec.containers.resources.limits", 1001, "more than 2000 amounts"),
        ("StatefulSet:spec.template.spec.containers", 1001, "more than 1000 containers"),
        ("ResourceQuota:spec.hard", 2001, "more than 2000 amounts"),
        ("ClusterRole:aggregationRule.clusterRoleSelectors", 501, "more than 500 selectors"),
        ("Node:spec.taints", 301, "more than 300 taints"),
        ("Service:spec.externalIPs", 2001, "more than 2000 external addresses"),
        ("CustomResourceDefinition:spec.names.shortNames", 2001, "more than 2000 short names"),
    ],
)
async def test_what_would_pause_the_controllers_is_refused(rest, point, count, said):
    with pytest.raises(TooLarge, match=said):
        await rest.objects.create(grown(point, count), write_options=GRPC)


@pytest.mark.parametrize(
    ("point", "count"), [("ConfigMap:data", 26_000), ("ConfigMap:metadata.labels", 2100)]
)
async def test_what_is_stored_beyond_a_limit_can_change_but_not_grow(rest, point, count):
    key = kinds.CONFIG_MAP.key("default", "p").encode()
    await rest.objects.store.txn(Txn(success=[Put(key, encode_for_storage(grown(point, count)))]))
    changed = grown(point, count)
    changed.metadata.annotations["a"] = "b"
    await rest.objects.update(changed, write_options=GRPC)
    with pytest.raises(TooLarge):
        await rest.objects.update(grown(point, count + 200), write_options=GRPC)
    assert (await rest.objects.delete(kinds.CONFIG_MAP, "default", "p", write_options=GRPC))[1]


async def test_large_real_objects_are_accepted(rest):
    slice_ = base_object(kinds.ENDPOINT_SLICE, "p")
    for number in range(1000):
        endpoint = slice_.endpoints.add(addresses=[f"10.1.{number // 250}.{number % 250 + 1}"])
        endpoint.nodeName, endpoint.zone = "n1", "a"
        endpoint.conditions.ready = endpoint.conditions.serving = endpoint.conditions.terminating = True
        endpoint.targetRef.CopyFrom(core.ObjectReference(kind="Pod", namespace="a", name="b", uid="c"))
        endpoint.hints.forZones.add(name="a")
    text = core.ConfigMap(metadata=metadata("p"), data={"a": '{"a":[1,2]},' * 85_000})
    for obj in (
        slice_,
        text,
        grown("Endpoints:subsets.addresses", 1000),
        grown("ClusterRole:rules", 2000),
    ):
        await rest.objects.create(obj, write_options=GRPC)


async def test_limit_ranges_cannot_multiply_a_pod(rest):
    ranges = core.LimitRange(metadata=metadata("r"))
    amounts = ranges.spec.limits.add(type="Container").default
    for number in range(30):
        amounts[f"example.com/r{number}"].string = "1"
    await rest.objects.create(ranges)
    with pytest.raises(Forbidden, match="at most 20000 are allowed"):
        await rest.objects.create(large_pod(), write_options=GRPC)
    await rest.objects.create(pod("small"), write_options=GRPC)
    obj = grown("Pod:spec.containers", 20)
    with few_calls_on_the_loop():
        created = await rest.objects.create(obj, write_options=GRPC)
    assert len(created.spec.containers[19].resources.limits) == 30


async def test_a_selector_decodes_only_the_metadata_of_a_large_object(rest):
    for name in ("a", "b"):
        await rest.objects.create(
            core.ConfigMap(metadata=metadata(name, {name: ""}), data={"a": "x" * 1_040_000})
        )
    await rest.objects.create(
        core.Secret(metadata=metadata("evicts-the-cache"), data={"a": bytes(1_040_000)})
    )
    decoded = rest.objects.decoder.decode_count
    answer = await rest.ask("GET", "/api/v1/configmaps?labelSelector=!b&fieldSelector=metadata.name!=c")
    assert [each["metadata"]["name"] for each in answer.json["items"]] == ["a"]
    assert rest.objects.decoder.decode_count == decoded


def test_host_ports_and_the_ports_of_services_cost_their_sum_and_not_their_product():
    large, service = grown("Pod:spec.containers.ports", 200), grown("Service:spec.ports", 200)
    large.status.podIP = "10.0.0.1"
    wanted = shape_of(large).host_ports
    taken = [("UDP", address, port) for _, address, port in wanted]
    with few_calls_on_the_loop():
        assert list(conflicts(wanted, [*taken, wanted[7]])) == [wanted[7]]
        assert len(endpoint_slices._ports(service, large)) == 200


def test_the_rules_of_a_network_policy_are_not_compared_in_pairs():
    proxy = {"namespaceSelector": {}}
    rules = [{"from": [proxy], "ports": [{"port": {"intVal": port}}]} for port in range(1, 151)]
    policy = networking.NetworkPolicy(spec={"ingress": rules})
    with few_calls_on_the_loop():
        assert admitted_class(policy) == ""


def test_aggregation_tests_roles_with_equal_labels_once():
    rule = rbac.PolicyRule(verbs=["get"], nonResourceURLs=["/a"])
    sources = [
        rbac.ClusterRole(metadata={"name": f"r{number}", "labels": {"team": "19"}}, rules=[rule])
        for number in range(100)
    ]
    selectors = [{"matchLabels": {"team": str(number)}} for number in range(20)]
    total = rbac.ClusterRole(metadata={"name": "total"}, aggregationRule={"clusterRoleSelectors": selectors})
    defaults = [obj for obj in roles.plan([], []) if isinstance(obj, rbac.ClusterRole)]
    with few_calls_on_the_loop():
        planned = next(roles.plan([total, *sources, *defaults], []))
    assert planned.metadata.name == "total"
    assert list(planned.rules) == [rule]


def test_a_long_selector_costs_each_object_as_much_as_a_short_one():
    labels = parse_label_selector(",".join(f"!k{number},name!=p{number}" for number in range(1, 1000)))
    fields = parse_field_selector(",".join(f"metadata.name!=p{number}" for number in range(1, 1000)))
    pods = [core.Pod(metadata=metadata(f"p{number}", {"name": f"p{number}"})) for number in range(100)]
    with few_calls_on_the_loop():
        assert [each for each in pods if labels.matches(each.metadata.labels)] == pods[:1]
        assert [each for each in pods if fields.matches(each)] == pods[:1]


def test_the_scheduler_does_not_index_each_pair_of_a_namespace_and_a_label_value():
    large, names = pod("p"), [f"n{number}" for number in range(100)]
    term = large.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.add()
    term.namespaces.extend(names)
    term.labelSelector.matchExpressions.add(key="a", operator="In", values=names)
    tags = rules_of(large).terms[0].scope.tags()
    assert len(tags) == len(names)
    assert set(tags) & set(tags_of("n7", (("a", "n8"),)))


def test_the_outline_of_a_large_definition_needs_no_schema_decoded():
    kind = kinds.CUSTOM_RESOURCE_DEFINITION
    definition = Sent(EXTENSIONS["schema:properties"]("a", 1500)[0]).message
    definition.spec.versions.add(name="v2", served=False).subresources.status.SetInParent()
    definition.status.storedVersions.append("v1")
    cut = without_large_crd_schemas(kind, encode_for_storage(definition))
    assert len(cut) < 200
    assert kind.message.FromString(cut) == outline_of(kind)(definition)
    assert without_large_crd_schemas(kind, b"\xff" * 100_000) == b"\xff" * 100_000


def test_the_fuzzer_can_grow_every_field_of_every_kind():
    for kind in kinds.KINDS:
        for point in growth_points(kind):
            obj = base_object(kind, "p")
            before = obj.SerializeToString()
            grow(obj, point, 8, is_empty=False)
            assert obj.SerializeToString() != before, point
