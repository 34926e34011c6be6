"""helm, k9s, the official Python client, client-go and Prometheus, each used as its users do, on one cluster."""

import json
import re
import shutil
import sys
from pathlib import Path

import pytest
import pytest_asyncio
import yaml

from orchestra.objects.kinds import POD
from tests.conformance.place import config_map, container, message, pod, shell, workload_manifest
from tests.integration.clusters import cluster_of, until_objects
from tests.integration.installed_tools import program
from tests.integration.kubernetes.kubectl import Kubectl
from tests.needs import needs, needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), needs_pod_network, needs("busybox")]

HERE = Path(__file__).parent
# It holds a few MiB, which k9s is to show.
WEB = """cd /tmp; held=$(seq 500000); echo greetings_total 7 > metrics; echo serving
busybox httpd -f -p 8080 & wait"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(tmp_path_factory):
    """An administrator's shell. The pod `web` runs, with a Service, and has a metric."""
    async with cluster_of(1, keep=False, agent_flags=["--images=ignore"]) as (cluster, client):
        made = await Kubectl.of_new_user(client, cluster.server, tmp_path_factory.mktemp("admin"))
        made.owner = client
        ports = [{"name": "metrics", "containerPort": 8080}]
        probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": DEADLINE_SECONDS}
        web = pod("web", shell(WEB, ports=ports, readinessProbe=probe), labels={"a": "web"})
        await create(made, "default", web)
        await made.good("expose pod web --name web")
        await made.good(f"wait --for=condition=Ready pod/web --timeout={DEADLINE_SECONDS}s")
        yield made


async def create(admin, namespace: str, manifest: dict) -> None:
    manifest["metadata"]["namespace"] = namespace
    await admin.owner.create(message(manifest))


def seeing(*paths: str | Path) -> tuple[dict, dict]:
    """Returns fields of a container and of its pod that show it folders, wherever the checkout is."""
    named = {f"v{number}": str(path) for number, path in enumerate(paths)}
    mounts = [{"name": name, "mountPath": path, "readOnly": True} for name, path in named.items()]
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in named.items()]
    return {"volumeMounts": mounts}, {"volumes": volumes}


@needs("helm", "curl")
async def test_helm_takes_a_chart_with_hooks_through_its_life(admin):
    async def helm(line: str) -> str:
        return await admin.good(f"{line} -n shop", program="helm")

    async def state() -> tuple[str, str, str]:
        return (
            await admin.good("-n shop logs job/migrate"),
            await admin.good("-n shop get configmap only-with-hello --ignore-not-found -o name"),
            await admin.good("-n shop get secret greeter -o jsonpath={.data.password}"),
        )

    chart = f"greeter {HERE / 'chart'}"
    await helm(f"install {chart} --create-namespace --wait")
    first = await state()
    assert first[:2] == ("migrated to hello\n", "configmap/only-with-hello\n")
    await helm(f"upgrade {chart} --set greeting=moin --wait")
    assert await state() == ("migrated to moin\n", "", first[2])
    assert re.search(r"Phase: +Succeeded\s+POD LOGS: ask.*\nmoin", await helm("test greeter --logs"))
    failed = await admin.run(f"upgrade {chart} --set greeting=wrong -n shop", program="helm")
    assert (failed.code, "pre-upgrade hooks failed" in failed.err) == (1, True)
    await helm("rollback greeter 1 --wait")
    assert await state() == first
    history = [each["status"] for each in json.loads(await helm("history greeter -o json"))]
    assert history == ["superseded", "superseded", "failed", "deployed"]
    await helm("uninstall greeter --wait")
    assert await admin.good("-n shop get deployments,services,secrets -o name") == ""


@needs("k9s", "tmux")
async def test_k9s_shows_pods_and_logs_and_opens_a_shell(admin):
    settings = admin.folder / "k9s"
    settings.mkdir()
    (settings / "config.yaml").write_text("k9s: {skipLatestRevCheck: true}")

    async def tmux(line: str) -> str:
        variables = {"K9S_CONFIG_DIR": str(settings), "LC_ALL": "C.UTF-8"}
        return await admin.good(f"-S tmux {line}", program="tmux", **variables)

    async def press(keys: str, expected: str) -> None:
        await tmux(f"send-keys {keys}")
        await until(lambda: tmux("capture-pane -p"), lambda screen: re.search(expected, screen))

    await tmux("new-session -d -x 180 -y 40 k9s --splashless --logFile k9s.log -n default -c pods")
    try:
        await press("", r"CPU +.*MEM .*\n.* web +● +1/1 +Running +0 +\d+ +n/a +n/a +[1-9]")
        await press("l", "serving")
        await press("Escape", r"web +● +1/1")
        await press("s", r"Pod: default/web.*\s+.*[#$]")
        await press("'echo $((6 * 7)) in $(hostname)' Enter", "42 in web")
        await press("exit Enter", r"web +● +1/1")
        await press("d", r"Status: +Running")
    finally:
        await tmux("kill-server")


async def test_the_python_client_in_a_pod(admin):
    await admin.good("create namespace python")
    await admin.good(
        "create clusterrolebinding python --clusterrole cluster-admin --serviceaccount python:default"
    )
    mounts, volumes = seeing(HERE, *{sys.prefix, sys.base_prefix} - {"/usr"})
    command = sys.executable, "-I", str(HERE / "python_client.py"), str(HERE / "python_client.yaml")
    await create(
        admin, "python", pod("client", container(*command, **mounts), restartPolicy="Never", **volumes)
    )
    await until_objects(
        admin.owner, POD, "python", lambda pods: pods["python/client"].status.phase in ("Succeeded", "Failed")
    )
    said = await admin.good("-n python logs client")
    assert said == "done\n", said


@pytest.mark.parametrize(
    ("build", "watch_list"),
    [
        ("elector", "false"),
        pytest.param("elector", "true", marks=pytest.mark.exhaustive),
        ("current-elector", "true"),
    ],
)
async def test_client_go_elects_a_leader_whose_informer_sees_each_change(admin, build, watch_list):
    space, elector = f"{build}-{watch_list}", program(build)

    async def kubectl(line: str) -> str:
        return await admin.good(f"-n {space} {line}")

    async def logs_until(name: str, text: str) -> str:
        said = await until(lambda: admin.run(f"-n {space} logs {name}"), lambda said: text in said.out)
        # client-go logs what has gone wrong, and tries again.
        assert not re.search(r"^[EW]\d{4} (?!.*(already exists|has been modified))", said.out, re.MULTILINE)
        return said.out

    await kubectl(f"create namespace {space}")
    await kubectl("create role elector --verb get,list,watch,create,update --resource leases,configmaps")
    await kubectl(f"create rolebinding elector --role elector --serviceaccount {space}:default")
    await create(admin, space, config_map("before", "0"))
    mounts, volumes = seeing(Path(elector).parent)
    variables = [{"name": "KUBE_FEATURE_WatchListClient", "value": watch_list}]
    deployment = workload_manifest("Deployment", "elector", 2, container(elector, env=variables, **mounts))
    deployment["spec"]["template"]["spec"] |= volumes | {"terminationGracePeriodSeconds": DEADLINE_SECONDS}
    await create(admin, space, deployment)
    await kubectl("rollout status deployment/elector")

    async def holder() -> str:
        return await kubectl("get lease elector --ignore-not-found -o jsonpath={.spec.holderIdentity}")

    first = await until(holder)
    (second,) = set((await kubectl("get pods -o jsonpath={.items[*].metadata.name}")).split()) - {first}
    await logs_until(first, "synced")
    await create(admin, space, config_map("note", "1"))
    await kubectl("""patch configmap note -p '{"data": {"value": "2"}}'""")
    await kubectl("delete configmap note")
    said = await logs_until(first, "deleted")
    assert re.findall(r"\w+ (?:before|note)=\d", said) == [
        "added before=0",
        "added note=1",
        "updated note=2",
        "deleted note=2",
    ]
    asked = ["sendInitialEvents=true" in query for query in re.findall("asks (.*)", said)]
    assert asked == ([True] if watch_list == "true" else [False, False])
    assert "asks" not in await logs_until(second, f"leader {first}")

    # The pod that replaces the leader may win too.
    await kubectl(f"delete pod {first}")
    await logs_until(await until(holder, lambda name: name not in ("", first)), "added before=0")
    await kubectl("delete deployment elector")


@needs("prometheus")
async def test_prometheus_discovers_and_scrapes_as_the_manual_says(admin):
    manual = (HERE.parents[2] / "docs/how-to/monitoring.md").read_text()
    rights, jobs = re.findall(r"```yaml\n(.*?)```", manual, re.DOTALL)
    settings = yaml.safe_load(jobs) | {"global": {"scrape_interval": "2s"}}
    for role in ("endpoints", "service"):
        keep = {"source_labels": ["__meta_kubernetes_service_name"], "regex": "web", "action": "keep"}
        job = {"job_name": role, "kubernetes_sd_configs": [{"role": role}], "relabel_configs": [keep]}
        settings["scrape_configs"].append(job)
    await admin.good("create namespace monitoring")
    await admin.good("apply -f -", rights)
    prometheus = Path(shutil.which("prometheus"))
    mounts, volumes = seeing(prometheus.parent)
    script = (
        f"cd /tmp; printenv SETTINGS > p.yml; exec {prometheus} --config.file p.yml --storage.tsdb.path data"
    )
    server = shell(script, env=[{"name": "SETTINGS", "value": yaml.safe_dump(settings)}], **mounts)
    await create(admin, "monitoring", pod("prometheus", server, serviceAccountName="prometheus", **volumes))
    await until(
        lambda: admin.run("-n monitoring logs prometheus"), lambda said: "Server is ready" in said.out
    )

    async def ask(path: str) -> dict:
        proxy = "/api/v1/namespaces/monitoring/pods/prometheus:9090/proxy"
        return json.loads(await admin.good(f"get --raw {proxy}/api/v1/{path}"))["data"]

    async def jobs_with(query: str) -> set[str]:
        return {each["metric"]["job"] for each in (await ask(f"query?query={query}"))["result"]}

    async def targets() -> dict[str, str]:
        found = (await ask("targets?state=active"))["activeTargets"]
        return {each["scrapePool"]: each["lastError"] or each["health"] for each in found}

    all_up = {job["job_name"]: "up" for job in settings["scrape_configs"]}
    await until(targets, all_up.__eq__)
    for query, expected in (
        ("greetings_total==7", {"pods", "endpoints", "service"}),
        ("container_memory_working_set_bytes{pod=%22web%22,container=%22c%22}>0", {"cadvisor", "resource"}),
        ("process_cpu_seconds_total{job=%22masters%22}", {"masters"}),
    ):
        await until(lambda query=query: jobs_with(query), expected.__eq__)
    assert "level=error" not in await admin.good("-n monitoring logs prometheus")
    await admin.good("-n monitoring delete pod prometheus --wait=false")
