"""/healthz, /livez, /readyz and /metrics/slis."""

from orchestra.apiserver import ObjectStore
from tests.memory_store import MemoryStore
from tests.unit.api.rest.asking import Rest

HOOK = "poststarthook/crd-informer-synced"


async def lines(rest, target, status=200):
    answer = await rest.ask("GET", target)
    assert answer.status == status, answer.body
    return answer.body.decode().splitlines()


async def test_each_check_is_listed_and_can_be_asked_alone(rest):
    for probe in ("healthz", "livez", "readyz"):
        *checks, verdict = await lines(rest, f"/{probe}?verbose")
        assert verdict == f"{probe} check passed"
        assert {"[+]ping ok", "[+]log ok", "[+]etcd ok", f"[+]{HOOK} ok"} <= set(checks)
        assert ("[+]informer-sync ok" in checks) == (probe == "readyz")
        for check in checks:
            assert await lines(rest, f"/{probe}/{check[3:-3]}") == ["ok"]
    await lines(rest, "/livez/shutdown", 404)


async def test_a_master_is_not_ready_before_the_cluster_is_set_up(rest):
    objects = ObjectStore(
        MemoryStore(clock=rest.objects.clock), clock=rest.objects.clock, rng=rest.objects.rng
    )
    starting = Rest(objects)
    failed = '[-]poststarthook/bootstrap-controller failed: not finished: namespaces "default" not found'
    assert failed in await lines(starting, "/readyz", 500)
    assert await lines(starting, "/livez") == ["ok"]
    await objects.ensure_namespaces()
    assert await lines(starting, "/readyz") == ["ok"]


async def test_a_lost_majority_fails_only_the_checks_of_the_store_which_can_be_excluded(rest):
    problem = ""
    master = Rest(rest.objects, lambda: problem)
    await lines(master, "/readyz")
    problem = "no majority"
    failed = [each for each in await lines(master, "/readyz", 500) if each.startswith("[-]")]
    assert failed == ["[-]etcd failed: no majority", "[-]etcd-readiness failed: no majority"]
    assert await lines(master, "/readyz/etcd", 500) == ["internal server error: no majority"]
    assert await lines(master, f"/readyz/{HOOK}") == ["ok"]
    assert "[+]etcd excluded: ok" in await lines(master, "/livez?verbose")
    assert await lines(master, "/livez/etcd", 500) == ["internal server error: no majority"]
    said = await lines(master, "/readyz?verbose&exclude=etcd&exclude=etcd-readiness&exclude=typo")
    assert "[+]etcd excluded: ok" in said
    assert said[-2] == 'warn: some health checks cannot be excluded: no matches for "typo"'


async def test_a_master_that_stops_is_not_ready_and_the_metrics_say_so(rest):
    await lines(rest, "/readyz")
    rest.api.stop()
    assert "[-]shutdown failed: the master is stopping" in await lines(rest, "/readyz", 500)
    assert {
        'kubernetes_healthcheck{name="shutdown",type="readyz"} 0.0',
        'kubernetes_healthcheck{name="ping",type="livez"} 1.0',
        'kubernetes_healthchecks_total{name="shutdown",status="error",type="readyz"} 1.0',
        'kubernetes_healthchecks_total{name="ping",status="success",type="readyz"} 2.0',
    } <= set(await lines(rest, "/metrics/slis"))


async def test_a_malformed_timeout_is_refused_on_public_paths_too(rest):
    assert "invalid timeout specified in the request URL" in (await lines(rest, "/version?timeout=a", 400))[0]
