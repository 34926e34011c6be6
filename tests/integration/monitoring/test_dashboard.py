"""The dashboard and the alert rules find their series when a Prometheus scrapes a cluster as the manual says."""

import itertools
import re
import shutil
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio
import yaml

from orchestra.client import Client
from tests.conformance.place import container, message, pod, shell, workload_manifest
from tests.integration.clusters import PATIENT, cluster_of
from tests.integration.examples import EXAMPLES
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.monitoring.shipped import DASHBOARD, HEALTHY, RULES, RULES_FILE, labels_of
from tests.mirrored_volumes import mirrored_volume
from tests.needs import needs, needs_pod_network
from tests.waiting import until

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    needs_pod_network,
    needs("prometheus", "kubectl"),
]

QUERIES = [
    (panel["title"], target["expr"]) for panel in DASHBOARD["panels"] for target in panel.get("targets", ())
]
# The pod `failing` ends when it finds this file.
MARK = "/tmp/fail"
# Its Service does not exist, so that each call fails before it opens a connection.
WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: checks}
webhooks:
- name: check.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Ignore
  clientConfig: {service: {namespace: default, name: missing}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
"""


class Scraped:
    """A cluster, and the Prometheus in its pod."""

    def __init__(self, admin: Kubectl, client: Client, session: aiohttp.ClientSession) -> None:
        self._admin, self._client, self._session = admin, client, session
        self._numbers = itertools.count()

    async def ask(self, path: str, **words: str):
        """Returns the data of an answer of Prometheus' API, which must be a good one."""
        url = f"{self._admin.url}/api/v1/namespaces/monitoring/pods/prometheus:9090/proxy/api/v1/{path}"
        headers = {"Authorization": f"Bearer {self._admin.token}"}
        async with self._session.get(url, params=words, headers=headers, ssl=self._admin.tls) as response:
            assert response.status == 200, (words, await response.text())
            return (await response.json())["data"]

    async def query(self, text: str) -> list[dict]:
        return (await self.ask("query", query=text))["result"]

    async def work(self) -> None:
        """Moves the counters of REST, of gRPC, of the webhook and of the store."""
        await self._admin.good(f"create configmap c{next(self._numbers)}")
        await self._client.list("configmaps", "default")


def prometheus_pod(jobs: str) -> dict:
    """Returns a pod whose Prometheus has these jobs and the alert rules."""
    often = {"scrape_interval": "2s", "evaluation_interval": "2s"}
    settings = yaml.safe_load(jobs) | {"global": often, "rule_files": ["rules.yml"]}
    files = {"SETTINGS": yaml.safe_dump(settings), "RULES": RULES_FILE.read_text()}
    program = Path(shutil.which("prometheus"))
    server = shell(
        f"cd /tmp; printenv SETTINGS > prometheus.yml; printenv RULES > rules.yml; exec {program}",
        env=[{"name": name, "value": text} for name, text in files.items()],
        volumeMounts=[{"name": "program", "mountPath": str(program.parent), "readOnly": True}],
    )
    volumes = [{"name": "program", "hostPath": {"path": str(program.parent)}}]
    return pod("prometheus", server, serviceAccountName="prometheus", volumes=volumes)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def scraped(tmp_path_factory):
    """The cluster takes backups, and has a crashing pod, an unschedulable one, a dead webhook and a mirrored volume."""
    folder = tmp_path_factory.mktemp("scraped")
    flags = [PATIENT, f"--backup-to={folder / 'backups'}"]
    manual = (EXAMPLES.parent / "docs/how-to/monitoring.md").read_text()
    rights, jobs = re.findall(r"```yaml\n(.*?)```", manual, re.DOTALL)
    async with (
        cluster_of(1, keep=False, master_flags=flags, agent_flags=["--images=ignore"]) as (cluster, client),
        aiohttp.ClientSession() as session,
    ):
        admin = await Kubectl.of_new_user(client, cluster.server, folder / "admin")
        await admin.good("create namespace monitoring")
        await admin.good("apply -f -", f"{rights}---{WEBHOOK}")
        too_large = container("true", resources={"requests": {"cpu": "10000"}})
        # The container fails when the test says so, which is after Prometheus has seen it run.
        failing = shell(f"until rm {MARK} 2>/dev/null; do sleep 0.2; done; exit 1")
        for manifest in (
            prometheus_pod(jobs),
            workload_manifest("Deployment", "large", 1, too_large),
            pod("failing", failing),
        ):
            manifest["metadata"]["namespace"] = "monitoring"
            await client.create(message(manifest))
        await client.create(mirrored_volume())
        # The log says why, if Prometheus refuses the rules.
        await until(
            lambda: admin.run("-n monitoring logs prometheus"), lambda said: "Server is ready" in said.out
        )
        made = Scraped(admin, client, session)
        restarts = 'kube_pod_container_status_restarts_total{pod="failing"}'
        await until(lambda: made.query(restarts), retry_on=(AssertionError,))
        await until(
            lambda: admin.run(f"-n monitoring exec failing -- touch {MARK}"), lambda said: not said.code
        )
        await made.work()
        yield made


def filled(query: str, namespace: str, node: str) -> str:
    """Puts values in the place of the variables, as Grafana does."""
    return query.replace("$__rate_interval", "5m").replace("$namespace", namespace).replace("$node", node)


@pytest.mark.parametrize("chosen", [(".+", ".+"), ("(default|monitoring)", "n1")], ids=["all", "some"])
async def test_each_query_of_the_dashboard_has_data(scraped, chosen):
    async def without_data() -> list[str]:
        await scraped.work()
        empty = []
        for title, query in QUERIES:
            values = [each["value"][1] for each in await scraped.query(filled(query, *chosen))]
            if not values or {"NaN", "+Inf", "-Inf"} & set(values):
                empty.append(title)
        return empty

    await until(without_data, lambda titles: not titles)


async def test_the_variables_offer_namespaces_and_nodes_and_choose_among_them(scraped):
    variables = {each["name"]: each for each in DASHBOARD["templating"]["list"]}
    for name, expected in (("namespace", "monitoring"), ("node", "n1")):
        selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variables[name]["query"]).groups()
        assert expected in await scraped.ask(f"label/{label}/values", **{"match[]": selector})
    for title, query in QUERIES:
        if "$namespace" in query or "$node" in query:
            assert await scraped.query(filled(query, "none", "none")) == [], title


async def test_each_metric_is_exported_by_the_job_that_is_asked_for_it(scraped):
    queries = [query for _, query in QUERIES] + [rule["expr"] for rule in RULES.values()]
    selectors = [found for query in queries for found in re.findall(r"(\w+){(.*?)}", query)]
    # A cluster without server errors has no series with their codes.
    wanted = {
        filled(f"{name}{{{re.sub(r', (grpc_)?code=~.*', '', matchers)}}}", ".+", ".+")
        for name, matchers in selectors
    }
    assert {"process_max_fds", "machine_cpu_cores"} <= {name for name, _ in selectors}
    assert all(matchers.startswith("job=") for _, matchers in selectors)

    async def missing() -> list[str]:
        return [selector for selector in wanted if not await scraped.query(selector)]

    await until(missing, lambda selectors: not selectors)


async def test_the_series_that_the_alerts_are_tried_on_have_the_labels_of_real_ones(scraped):
    async def unreal() -> list[str]:
        found = []
        for series in HEALTHY:
            labels = labels_of(series)
            real = await scraped.query(f'{labels["__name__"]}{{job="{labels["job"]}"}}')
            names = {name for name, value in labels.items() if value}
            if not any(names <= set(each["metric"]) for each in real):
                found.append(series)
        return found

    await until(unreal, lambda series: not series)


async def test_prometheus_loads_the_rules_and_they_notice_real_faults(scraped):
    async def rules() -> dict[str, dict]:
        await scraped.work()
        groups = (await scraped.ask("rules"))["groups"]
        return {rule["name"]: rule for group in groups for rule in group["rules"]}

    def have_noticed(found: dict[str, dict]) -> bool:
        faults = ("DeploymentLacksReplicas", "PodPending", "WebhookFailing")
        sound = ("NoLeader", "MasterDown", "BackupsOff", "BackupOld", "BackupFailing", "NodeNotReady")
        return (
            all(rule["health"] == "ok" for rule in found.values())
            and all(found[f"Orchestra{name}"]["alerts"] for name in faults)
            and not any(found[f"Orchestra{name}"]["alerts"] for name in sound)
        )

    found = await until(rules, have_noticed)
    assert set(found) == set(RULES)
    summaries = [alert["annotations"]["summary"] for rule in found.values() for alert in rule["alerts"]]
    assert "The Deployment monitoring/large lacks 1 of its replicas." in summaries
