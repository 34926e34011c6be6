"""Three masters and their nodes over decades: clocks that jump, and a cluster that was switched off."""

import base64
import json
import re
import subprocess
from datetime import datetime

import pytest

from orchestra.features.backups.control.plan import backups_among
from tests.integration.access.fake_clock import FakeClock
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import NetnsCluster, until
from tests.needs import needs_pod_network, require

pytestmark = [needs_pod_network]

DAY = 86400
YEAR = 365 * DAY
MASTERS = ("m1", "m2", "m3")
NODES = ("n1", "n2")
BACKUPS_KEPT = 3
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
MANIFESTS = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token}}]}}]
      containers: [{name: c, command: [sleep, 1d], volumeMounts: [{name: v, mountPath: /projected}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, annotations: {orchestra.dev/certificate: auto}}
spec:
  tls: [{hosts: [web.home.arpa], secretName: web-tls}]
  rules:
  - host: web.home.arpa
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: robot}
---
apiVersion: v1
kind: Secret
metadata: {name: robot, annotations: {kubernetes.io/service-account.name: robot}}
type: kubernetes.io/service-account-token
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: daily}
spec:
  schedule: "@daily"
  successfulJobsHistoryLimit: 100
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, command: ["true"]}]}}}}
"""


class Cluster:
    """All machines share `clock`, except n2, whose clock is never set. The node `stolen` is revoked."""

    def __init__(self, hosts):
        self.hosts = hosts
        self.folder = hosts.directory
        self.clock = FakeClock(self.folder / "clock")
        # At noon, no daily schedule becomes due by itself during the test.
        self.clock.advance(DAY // 2 - self.clock.now() % DAY)
        # How many the schedules should have made so far.
        self.jobs_made = 0
        self.backups_made = 1

    def ask(self, line):
        return self.hosts.orchestra("m1", *line.split())

    def start(self, name, *flags):
        words = ["agent", "--stop-pods"]
        if name in MASTERS:
            words = [
                "master", PATIENT, "--listen=0.0.0.0:7070", "--peer-listen=0.0.0.0:7071",
                f"--advertise={self.hosts.network.address(name)}:7070",
                f"--backup-to={self.folder}/backups", f"--backup-keep={BACKUPS_KEPT}",
            ]  # fmt: skip
        through = () if name == "n2" else self.clock.prefix
        self.hosts.start(name, *words, f"--name={name}", f"--data-dir={name}", *flags, through=through)

    def logged(self, name, text):
        until(lambda: self.hosts.log_of(name), lambda log: text in log)

    def secret(self, name, key):
        return base64.b64decode(until(lambda: self.hosts.get("m1", "secret", name)["data"][key])).decode()

    def create(self):
        (self.folder / "backups").mkdir()
        self.start("m1")
        self.logged("m1", "serving")
        for name in MASTERS[1:]:
            self.start(name, "--join", self.ask("token create --role=master").strip())
            self.logged(name, "promoted")
        self.join_strings = {name: self.ask("token create").strip() for name in (*NODES, "stolen")}
        for name, join in self.join_strings.items():
            self.start(name, "--join", join)
            self.logged(name, "registered")
        self.hosts.stop("stolen")
        self.ask("revoke node/stolen")
        self.ask("delete node stolen --ignore-not-found")
        (self.folder / "all.yaml").write_text(MANIFESTS)
        self.ask(f"apply -f {self.folder}/all.yaml")
        # Clients keep these from the first day on.
        (self.folder / "ca.crt").write_bytes((self.folder / "n1/identity/ca.crt").read_bytes())
        (self.folder / "home.crt").write_text(self.secret("web-tls", "ca.crt"))
        self.lasting = [*self.user("ada"), bearer(self.secret("robot", "token"))]
        self.expiring = [*self.user("guest", "--ttl=720h"), bearer(self.ask("create token robot"))]
        for credential in self.expiring:
            assert self.statuses(credential) == {"200"}
        self.check_renewals()
        until(self.backups)

    def user(self, name, flags=""):
        """Creates a user, and returns curl's flags for the token and for the certificate."""
        folder = self.folder / name
        context = self.ask(f"user create {name} --certificate-dir={folder} {flags}")
        (token,) = re.findall(r'token"?: "?([^"\s]+)', context)
        return bearer(token), ("--cert", f"{folder}/client.crt", "--key", f"{folder}/client.key")

    def statuses(self, credential):
        """The masters' HTTP statuses for a request with this credential."""
        return {
            self.hosts.run(
                "n1", "curl", "-s", "--noproxy", "*", "-o/dev/null", "-w%{http_code}", *credential,
                "--cacert", f"{self.folder}/ca.crt", f"https://{self.hosts.network.address(name)}:7070/api",
            )
            for name in MASTERS
        }  # fmt: skip

    def tls_problem(self, machine, port, host, authority):
        """Why OpenSSL rejects a server's certificate at the cluster's time, or ""."""
        words = self.hosts.within(
            "m1", "openssl", "s_client", f"-connect={self.hosts.network.address(machine)}:{port}",
            f"-servername={host}", f"-verify_hostname={host}", f"-CAfile={self.folder / authority}",
            f"-attime={self.clock.now()}", "-verify_return_error",
        )  # fmt: skip
        done = subprocess.run(words, input="", capture_output=True, text=True, check=False, timeout=120)
        return f"{machine}:{port}: {done.stderr}" if done.returncode else ""

    def pods(self):
        return self.hosts.get("m1", "pods", "-lapp=web")["items"]

    def problems(self):
        """Yields what a client would reject now."""
        pods = self.pods()
        if len(pods) != len(NODES):
            yield f"there are {len(pods)} pods"
        for pod in pods:
            for folder in (ACCOUNT, "/projected"):
                token = self.ask(f"exec {pod['metadata']['name']} -- cat {folder}/token")
                claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
                is_current = claims["nbf"] <= self.clock.now() < claims["exp"]
                if not is_current or self.statuses(bearer(token)) != {"200"}:
                    yield f"{folder}/token on {pod['spec']['nodeName']} is not valid"
        for name in NODES:
            yield self.tls_problem(name, 10250, name, "ca.crt")
            yield self.tls_problem(name, 443, "web.home.arpa", "home.crt")
        for name in MASTERS:
            yield self.tls_problem(name, 7070, "orchestra.cluster", "ca.crt")

    def check_renewals(self):
        until(lambda: next(filter(None, self.problems()), ""), lambda problem: not problem)
        for credential in self.lasting:
            assert self.statuses(credential) == {"200"}

    def backups(self):
        return backups_among({path.name: 0 for path in (self.folder / "backups").iterdir()})

    def check(self):
        """Checks everything, after the clock has moved forward by more than a month."""
        self.jobs_made += 1
        self.backups_made += 1
        self.check_renewals()
        for credential in self.expiring:
            assert self.statuses(credential) == {"401"}
        # All the missed days cause one Job and one backup, and no backup is deleted for its age.
        yesterday = self.clock.now() - DAY
        until(
            lambda: self.hosts.get("m1", "cronjob", "daily")["status"]["lastSuccessfulTime"],
            lambda text: datetime.fromisoformat(text).timestamp() > yesterday,
        )
        assert len(self.hosts.get("m1", "jobs")["items"]) == self.jobs_made
        count = min(self.backups_made, BACKUPS_KEPT)
        until(self.backups, lambda found: found[-1].taken > yesterday and len(found) == count)
        for name in (*MASTERS, *NODES):
            assert "Traceback" not in self.hosts.log_of(name)

    def check_that_the_revoked_node_stays_out(self):
        self.start("stolen", "--join", self.join_strings["n1"])
        self.logged("stolen", 'the certificate of node "stolen" was revoked')
        self.logged("stolen", "UTC: get a new join string with `orchestra token create`")
        assert self.ask("get nodes -oname").split() == [f"node/{name}" for name in NODES]

    def switch_off_for(self, seconds):
        for name in (*MASTERS, *NODES):
            self.hosts.cut_power(name)
        self.clock.advance(seconds)
        # A node's service keeps the join string of its first start, which has long expired.
        for name in NODES:
            self.start(name, "--join", self.join_strings[name])
        for name in MASTERS:
            self.start(name)


def bearer(token):
    return "--oauth2-bearer", token.strip()


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    require("curl", "openssl", "haproxy")
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    with NetnsCluster(tmp_path, (*MASTERS, *NODES, "stolen")) as hosts:
        cluster = Cluster(hosts)
        cluster.create()
        yield cluster


def check_renewals_while_running(cluster, *jumps):
    def containers():
        return [pod["status"]["containerStatuses"][0]["containerID"] for pod in cluster.pods()]

    before = until(containers)
    for seconds in jumps:
        cluster.clock.advance(seconds)
        cluster.check()
    assert containers() == before


def check_returns_after_years_without_power(cluster):
    # The Ingress's certificate is due from its 55th day on.
    cluster.clock.advance(54 * DAY)
    cluster.check()
    for seconds in (400 * DAY, 12 * YEAR):
        cluster.switch_off_for(seconds)
        cluster.check()


def test_everything_renews_over_decades_with_and_without_power(cluster):
    """The two scenarios share a cluster, which is costly to create."""
    # This passes 2038, and 2050, where X.509 changes its format of dates.
    check_renewals_while_running(cluster, 30 * YEAR)
    check_returns_after_years_without_power(cluster)
    cluster.check_that_the_revoked_node_stays_out()


@pytest.mark.exhaustive
def test_everything_renews_in_a_running_cluster_whose_clock_moves_by_decades(cluster):
    check_renewals_while_running(cluster, 400 * DAY, 10 * YEAR, 30 * YEAR)
    cluster.check_that_the_revoked_node_stays_out()


@pytest.mark.exhaustive
def test_a_cluster_comes_back_by_itself_after_years_without_power(cluster):
    check_returns_after_years_without_power(cluster)
    cluster.check_that_the_revoked_node_stays_out()


@pytest.mark.exhaustive
@pytest.mark.parametrize("boots_in_1970", [False, True])
def test_machines_without_a_real_time_clock_boot_with_an_old_date_and_jump_later(cluster, boots_in_1970):
    behind = cluster.clock.now() // DAY * DAY if boots_in_1970 else 0
    cluster.switch_off_for(-behind)
    cluster.check_renewals()
    if boots_in_1970:
        # A master backs up at once if its last backup is in the future.
        until(cluster.backups, lambda found: len(found) == 2)
        cluster.backups_made += 1
    cluster.clock.advance(behind + 400 * DAY)
    cluster.check()
