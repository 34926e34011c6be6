"""The REST API counts and times requests with kube-apiserver's labels."""

import asyncio

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.api.rest.health import adapt_to_kubernetes
from orchestra.api.rest.request_info import parse_target
from orchestra.api.rest.request_metrics import RequestMetrics
from orchestra.base.excused_waits import EXCUSED_SECONDS, excused_wait
from tests.scrapes import Scrape
from tests.unit.api.rest.asking import Rest

MAPS = "/api/v1/namespaces/default/configmaps"
MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}


async def test_verbs_and_scopes_are_those_of_kubernetes(rest: Rest) -> None:
    await rest.ask("POST", f"{MAPS}?dryRun=All", MAP)
    await rest.ask("POST", MAPS, MAP)
    await rest.ask("PUT", f"{MAPS}/a", MAP)
    await rest.ask("PATCH", f"{MAPS}/a", {}, content_type="application/merge-patch+json")
    await rest.ask("PATCH", f"{MAPS}/a?fieldManager=me", MAP, content_type="application/apply-patch+yaml")
    for path in (f"{MAPS}/a", f"{MAPS}/b", MAPS, "/api/v1/configmaps", "/api/v1/made-up"):
        await rest.ask("GET", path)
    for method in ("GET", "POST"):
        await rest.ask(method, "/api/v1/namespaces/default/services/gone/proxy/")
    await rest.ask("DELETE", MAPS)
    found = Scrape((await rest.ask("GET", "/metrics")).body.decode())
    counted = {
        (labels["verb"], labels["resource"], labels["scope"], labels["code"], labels["dry_run"]): value
        for name, labels, value in found.samples
        if name == "apiserver_request_total"
    }
    assert counted == {
        ("POST", "configmaps", "resource", "201", "All"): 1,
        ("POST", "configmaps", "resource", "201", ""): 1,
        ("PUT", "configmaps", "resource", "200", ""): 1,
        ("PATCH", "configmaps", "resource", "200", ""): 1,
        ("APPLY", "configmaps", "resource", "200", ""): 1,
        ("GET", "configmaps", "resource", "200", ""): 1,
        ("GET", "configmaps", "resource", "404", ""): 1,
        ("LIST", "configmaps", "namespace", "200", ""): 1,
        ("LIST", "configmaps", "cluster", "200", ""): 1,
        ("DELETE", "configmaps", "namespace", "200", ""): 1,
        ("CONNECT", "services", "resource", "404", ""): 2,
        ("OTHER", "", "", "404", ""): 1,
    }
    assert found.total("apiserver_request_duration_seconds_count", verb="GET") == 2
    assert found.total("apiserver_request_sli_duration_seconds_bucket", verb="POST", le="1") == 2
    assert "CONNECT" not in found.values_of("apiserver_request_duration_seconds_count", "verb")


async def test_excused_waits_count_only_in_the_whole_duration() -> None:
    with excused_wait():
        await asyncio.sleep(3)
    requests = RequestMetrics()
    requests.record("create", parse_target("POST", MAPS), 201, 3.5, EXCUSED_SECONDS.get())
    metrics = Metrics()
    requests.add_to(metrics)
    found = Scrape(metrics.text())
    assert found.total("apiserver_request_duration_seconds_bucket", le="1") == 0
    assert found.total("apiserver_request_sli_duration_seconds_bucket", le="1") == 1


def test_a_refused_eviction_is_no_termination() -> None:
    requests = RequestMetrics()
    requests.record("create", parse_target("POST", "/api/v1/namespaces/default/pods/p/eviction"), 429, 0, 0)
    requests.record("list", parse_target("GET", MAPS), 429, 0, 0)
    metrics = Metrics()
    requests.add_to(metrics)
    assert Scrape(metrics.text()).values_of("apiserver_request_terminations_total", "verb") == {"LIST"}


def test_a_refused_request_is_counted_but_has_no_histograms() -> None:
    requests = RequestMetrics()
    for code in (401, 403):
        requests.record("list", parse_target("GET", MAPS), code, 0, 0)
    metrics = Metrics()
    requests.add_to(metrics)
    assert Scrape(metrics.text()).names == {"apiserver_request_total"}


def test_each_form_counts_a_request_once_with_its_own_verbs() -> None:
    requests = RequestMetrics()
    for verb in ("create", "update", "patch", "apply", "deletecollection"):
        requests.record(verb, parse_target("GET", MAPS), 200, 0, 0)
    metrics = Metrics()
    requests.add_to(metrics)
    own = Scrape(metrics.text())
    adapt_to_kubernetes(metrics, "admin")
    standard = Scrape(metrics.text())
    name = "apiserver_request_total"
    assert own.values_of(name, "verb") == {"CREATE", "UPDATE", "PATCH", "DELETECOLLECTION"}
    assert standard.values_of(name, "verb") == {"POST", "PUT", "PATCH", "APPLY", "DELETE"}
    assert own.total(name) == standard.total(name) == 5


@pytest.mark.parametrize(
    ("user", "namespace", "has_states"),
    [
        ("system:serviceaccount:monitoring:prometheus", "monitoring", False),
        ("system:serviceaccount:monitoring:prometheus", "kube-system", False),
        ("system:serviceaccount:monitoring:prometheus", "tenant", True),
        ("admin", "kube-system", True),
    ],
)
def test_which_kube_state_metrics_replaces_the_states(user: str, namespace: str, has_states: bool) -> None:
    metrics = Metrics()
    metrics.gauge("kube_pod_info", "A pod.", 1)
    metrics.gauge("orchestra_kube_state_metrics_found", "Found.", 1, namespace=namespace)
    adapt_to_kubernetes(metrics, user)
    assert ("kube_pod_info" in metrics.families) == has_states
