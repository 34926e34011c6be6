"""Patches, warnings, query parameters and schemas are the same in our REST API as in a real kube-apiserver.

`ORCHESTRA_TEST_SEEDS=10..60` tries other patches.
"""

import asyncio
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.objects.kinds import KINDS
from tests.integration.kubernetes.answers import generated_patches, warned_objects
from tests.integration.kubernetes.answers.servers import Answer, Request, ask_kubernetes, ask_orchestra
from tests.integration.kubernetes.recordings import Recording, installed
from tests.needs import needs
from tests.seeds import seeds

SEEDS = seeds(1, 3)

pytestmark = [needs("kubectl", "kubernetes", "etcd"), pytest.mark.timeout(120 + 10 * len(SEEDS))]

# Orchestra also warns of what its own nodes and controllers do not provide.
OWN_WARNINGS = re.compile(r"Recycle keeps the data|matches no connection")

# If a patch has one of these mistakes and a second one, kube-apiserver reports the second, with its status.
FOUND_FIRST = re.compile(r"the applied configuration is no valid|must not change apiVersion")

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
TIMEOUTS = ("invalid", "5", "3m", "0s", "0", "-1s", "%2B1.5m", ".5h", "1.s", "1h30m", "1d", "s", "")
LIST_QUERIES = """
    limit=a limit=-1 limit=1.5 limit= timeoutSeconds=a timeoutSeconds=-1 timeoutSeconds= continue=a
    resourceVersion=a resourceVersion=-1 resourceVersionMatch=Exact resourceVersionMatch=a&resourceVersion=1
    resourceVersionMatch=Exact&resourceVersion=0 sendInitialEvents=true allowWatchBookmarks=a pretty=a
    labelSelector=a%3D%3D%3D labelSelector=a+in+(b fieldSelector=a fieldSelector=a%3Db unknown=1
    watch=1&timeoutSeconds=a watch=1&timeoutSeconds=1&limit=a
    watch=1&timeoutSeconds=1&resourceVersionMatch=Exact&resourceVersion=1
""".split()  # noqa: SIM905
DELETE_QUERIES = (
    "gracePeriodSeconds=a",
    "gracePeriodSeconds=-1",
    "propagationPolicy=a",
    "orphanDependents=a",
)
PATCH_QUERIES = ("dryRun=a", "dryRun=", "fieldValidation=a", "force=false", "force=a", "fieldManager=%01")

# A request, the answer of kube-apiserver, and ours.
Compared = tuple[Request, Answer, Answer]


def query_requests() -> Iterator[Request]:
    for path in ("/version", "/healthz", "/apis", "/missing", f"{CONFIG_MAPS}/settings"):
        for timeout in TIMEOUTS:
            yield Request("GET", f"{path}?timeout={timeout}")
    for query in LIST_QUERIES:
        yield Request("GET", f"{CONFIG_MAPS}?{query}")
        if "watch" not in query:
            yield Request("DELETE", f"{CONFIG_MAPS}?dryRun=All&{query}")
    for query in ("resourceVersion=a", "resourceVersion=0", "limit=a"):
        yield Request("GET", f"{CONFIG_MAPS}/settings?{query}")
    for query in DELETE_QUERIES:
        yield Request("DELETE", f"{CONFIG_MAPS}/settings?dryRun=All&{query}")
    for query in PATCH_QUERIES:
        yield Request("PATCH", f"{CONFIG_MAPS}/settings?{query}", "{}", generated_patches.MERGE)


@pytest.fixture(scope="module")
def compared(tmp_path_factory, pytestconfig) -> dict[str, list[Compared]]:
    """The requests of each test with both answers. Those of kube-apiserver may come from a recording."""
    account = Request(
        "POST", "/api/v1/namespaces/default/serviceaccounts", '{"metadata": {"name": "default"}}'
    )
    groups = {
        "creations": [account, *generated_patches.creations()],
        "patches": [request for seed in SEEDS for request in generated_patches.patches(seed)],
        "queries": list(query_requests()),
        "schemas": [
            Request("GET", f"/openapi/v3/{'apis' if '/' in version else 'api'}/{version}")
            for version in sorted({kind.api_version for kind in KINDS})
        ],
        "formerly valid": list(warned_objects.formerly_valid()),
        "warnings": list(warned_objects.requests()),
    }
    requests = [request for group in groups.values() for request in group]
    harness = Path(__file__).with_name("servers.py")
    recording = Recording(pytestconfig, "same-answers", repr(requests), harness, *installed("kube-apiserver"))
    real = recording.answers
    if real is None:
        real = asyncio.run(ask_kubernetes(tmp_path_factory.mktemp("real"), requests))
        recording.save(real)
    rows = zip(requests, map(Answer._make, real), asyncio.run(ask_orchestra(requests)), strict=True)
    return {name: [next(rows) for _ in group] for name, group in groups.items()}


def differences(real: Answer, ours: Answer, *, in_object: bool) -> Iterator[str]:
    if real.status != ours.status:
        # kube-apiserver answers many malformed patches with 500, or panics. To us they are the client's fault.
        is_blamed_on_client = real.status == 500 and ours.status in (400, 422)
        has_another_mistake = not real.is_success and FOUND_FIRST.search(ours.message)
        if not (is_blamed_on_client or has_another_mistake):
            yield f"Kubernetes: {real.status} {real.message[-300:]}\n  ours: {ours.status} {ours.message}"
        return
    if not real.is_success:
        return
    expected = set(real.warnings)
    given = {text for text in ours.warnings if not OWN_WARNINGS.search(text)}
    yield from (f"missing warning: {text}" for text in sorted(expected - given))
    yield from (f"surplus warning: {text}" for text in sorted(given - expected))
    if in_object:
        wanted, found = real.stable_fields(), ours.stable_fields()
        for path in sorted(wanted.keys() | found.keys()):
            if wanted.get(path, "nothing") != found.get(path, "nothing"):
                yield f"{path}: Kubernetes has {wanted.get(path, 'nothing')!r}, ours {found.get(path, 'nothing')!r}"


def is_defect_of_kubernetes(request: Request, real: Answer, ours: Answer) -> bool:
    """Whether the answer shows one of three defects that Orchestra does not copy."""
    if "/networkpolicies/" in request.target and "[]" in request.body and real.is_success:
        # It raises the generation of this kind when an empty list takes the place of none.
        return True
    fails_to_scale_a_custom_object = "to an invalid group/version: autoscaling/v1" in real.message
    # It does not update the field managers when a patch leaves a list item without its key.
    has_item_without_key = real.is_success and ours.is_success and '"k:{}"' in ours.body
    return fails_to_scale_a_custom_object or has_item_without_key


def assert_same(rows: list[Compared], *, in_object: bool) -> None:
    reports = []
    for request, real, ours in rows:
        if is_defect_of_kubernetes(request, real, ours):
            continue
        if found := list(differences(real, ours, in_object=in_object)):
            reports.append("\n  ".join([str(request), *found[:8]]))
    assert not reports, "\n".join([f"{len(reports)} of {len(rows)} answers differ:", *reports[:300]])


def test_new_objects_get_the_same_defaults_and_nothing_else(compared):
    assert all(real.is_success for _, real, _ in compared["creations"])
    assert_same(compared["creations"], in_object=True)


def test_generated_patches_give_the_same_objects_and_field_managers(compared):
    rows = compared["patches"]
    for media in {request.media for request, _, _ in rows}:
        verdicts = [real.is_success for request, real, _ in rows if request.media == media]
        assert 0.2 < sum(verdicts) / len(verdicts) < 0.95, f"too few patches of {media} pass, or too few fail"
    assert_same(rows, in_object=True)


def test_the_same_query_parameters_are_refused(compared):
    assert_same(compared["queries"], in_object=False)


def test_writes_get_the_same_warnings(compared):
    rows = compared["warnings"]
    assert [
        real.message for request, real, _ in rows if request.method == "POST" and not real.is_success
    ] == []
    assert_same(rows, in_object=False)


def test_what_kubernetes_has_begun_to_refuse_is_refused(compared):
    for request, real, ours in compared["formerly valid"]:
        assert (real.status, ours.status) == (422, 422), f"{request}: {real.message} {ours.message}"
        expected, refused = (
            {cause["field"] for cause in json.loads(each.body)["details"]["causes"]} for each in (real, ours)
        )
        assert refused == expected


def fields_of(answer: Answer) -> dict[str, dict[str, bool]]:
    """Returns, for each definition of an OpenAPI document, whether each of its fields is required."""
    return {
        name: {field: field in schema.get("required", ()) for field in schema.get("properties", ())}
        for name, schema in json.loads(answer.body)["components"]["schemas"].items()
    }


def test_types_have_all_fields_of_kubernetes_and_require_the_same(compared):
    different = set()
    for _, real, ours in compared["schemas"]:
        expected, found = fields_of(real), fields_of(ours)
        assert expected.keys() & found.keys()
        for name in expected.keys() & found.keys():
            different |= {(name, *field) for field in expected[name].items() - found[name].items()}
    assert not different
