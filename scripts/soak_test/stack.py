"""Installs the stack of `./scripts/soak`, and checks that each of its parts really works.

Only Flux and Argo CD are applied with kubectl. They install everything else from the Git repository.
"""

import base64
import contextlib
import http.client
import socket
import ssl
from collections.abc import Callable
from functools import partial
from pathlib import Path
from urllib.parse import quote

from scripts.soak_test import images
from scripts.soak_test.api import Api, require_condition
from scripts.soak_test.git_server import Repository
from scripts.soak_test.journal import Journal, command, eventually, require
from scripts.soak_test.machines import MASTERS, NODES, STEADY_NODE, Machine

SHOP = "shop.example.org"
NOTES = "notes.example.org"
_REDIS_PORT = 30_079
_PROMETHEUS = "/api/v1/namespaces/monitoring/services/prometheus-operated:web/proxy"
# How many targets each of Prometheus' jobs has.
_TARGETS = {"kubernetes": len(MASTERS), "kubelet": len(NODES), "monitoring/database": 3}


def page(host: str, node: str = STEADY_NODE, tls: ssl.SSLContext | None = None) -> str:
    """Returns a host's front page through a node's proxy. Raises: Failed, OSError, HTTPException."""
    with contextlib.closing(http.client.HTTPConnection(host)) as link:
        link.sock = socket.create_connection((NODES[node], 443 if tls else 80), timeout=10)
        if tls:
            link.sock = tls.wrap_socket(link.sock, server_hostname=host)
        link.request("GET", "/")
        response = link.getresponse()
        require(response.status == 200, f"{host} answers {response.status} on {node}")
        return response.read().decode().strip()


class Stack:
    """A running cluster and its Git repository. A `check_` method looks once, and raises what is wrong."""

    def __init__(self, output: Path, journal: Journal) -> None:
        self.output = output
        self.work = output / "work"
        self.journal = journal
        self.api = Api(self.work / "admin")
        self.repository = Repository(self.work)
        self.machines = {name: Machine(self.work, name) for name in (*MASTERS, *NODES)}
        # What earlier checks have seen, and must not be lost: the page on the CSI volume, and the number of
        # rows in the database up to a time.
        self._notes_page = ""
        self._rows = 0
        self._rows_until = "-infinity"

    def install(self, supplied: Path) -> None:
        """Fills the Git repository and the registry, and installs both GitOps tools. See `manifests.py`."""
        git = self.repository.folder
        self.journal.step("fill the Git repository", partial(self.repository.fill, supplied))
        manifests = "\n".join(path.read_text() for path in git.rglob("*.yaml"))
        for image in images.catalog():
            self.journal.step(
                f"push {image.repository}", partial(images.push, image, manifests), only_failure=True
            )
        self.journal.step("install Flux", partial(_bootstrap, f"--filename={git}/flux-system", git / "flux"))
        self.journal.step("install Argo CD", partial(_bootstrap, f"--kustomize={git}/argo-cd", git / "argo"))

    def checks(self) -> dict[str, Callable[[], object]]:
        """Returns the checks that change nothing, by what they show."""
        return {
            "all machines run": self.check_machines,
            "the shop has cert-manager's certificate on every node": self.check_shop,
            "the notes keep their CSI volume": self.check_notes,
            "PostgreSQL replicates, and keeps its rows": self.check_database,
            "Prometheus scrapes masters, nodes and PostgreSQL": self.check_prometheus,
        }

    def check_machines(self) -> None:
        """No master or agent has exited, and all nodes are ready."""
        for name, machine in self.machines.items():
            require(machine.pid(), f"{name} has exited")
        for name in NODES:
            require_condition(self.api.get(f"/api/v1/nodes/{name}"))

    def shop_tls(self) -> ssl.SSLContext:
        """Returns a context that trusts only cert-manager's authority."""
        secret = self.api.get("/api/v1/namespaces/cert-manager/secrets/authority")
        return ssl.create_default_context(cadata=base64.b64decode(secret["data"]["tls.crt"]).decode())

    def check_shop(self, version: str = "") -> None:
        """Every node serves the shop over HTTPS, in this version of its chart if one is given."""
        tls = self.shop_tls()
        pages = {page(SHOP, node, tls) for node in NODES}
        require(not version or pages == {version}, f"the shop shows {pages}, not {version}")

    def check_notes(self) -> None:
        """Every node serves the page that the first pod has written into the driver's storage."""
        claim = self.api.get("/api/v1/namespaces/notes/persistentvolumeclaims/notes")
        stored = self.work / "csi-storage/volumes" / claim["spec"]["volumeName"] / "index.html"
        self._notes_page = self._notes_page or stored.read_text().strip()
        pages = {page(NOTES, node) for node in NODES}
        require(pages == {self._notes_page}, f"the notes show {pages}, not {self._notes_page}")

    def check_database(self) -> str:
        """Two replicas follow the primary, new rows arrive, and the rows of the last check still exist."""
        status = self.api.get("/apis/postgresql.cnpg.io/v1/namespaces/database/clusters/orders")["status"]
        require(status.get("readyInstances") == 3, f"{status.get('readyInstances')} ready: {status['phase']}")
        query = f"""
            select (select count(*) from pg_stat_replication where state = 'streaming'),
                count(*) filter (where placed <= '{self._rows_until}'), count(*), max(placed),
                max(placed) > now() - interval '10 seconds'
            from orders"""
        primary = status["currentPrimary"]
        answer = command(
            "kubectl", "--namespace=database", "exec", primary, "--", "psql", "-Atc", query, "app"
        )
        replicas, kept, rows, newest, is_recent = answer.split("|")
        require(replicas == "2", f"{replicas} replicas are streaming")
        require(int(kept) >= self._rows, f"only {kept} of {self._rows} rows are left")
        require(is_recent == "t", f"the newest row is from {newest}")
        self._rows = int(rows)
        self._rows_until = newest
        return f"{rows} rows on {primary}"

    def check_prometheus(self) -> None:
        """All targets are up."""
        answer = self.api.get(f"{_PROMETHEUS}/api/v1/query?query={quote('sum by (job) (up)')}")
        targets = {each["metric"]["job"]: int(each["value"][1]) for each in answer["data"]["result"]}
        require(targets == _TARGETS, f"these targets are up: {targets}")

    def scale_workers(self) -> None:
        """Lets KEDA scale from zero to three and back. Beyond one, an autoscaler must read KEDA's metrics."""
        for count in (3, 0):
            eventually(partial(self._check_workers, count))

    def _check_workers(self, count: int) -> None:
        # The list is written at each attempt, because a reboot may have emptied it.
        lines = ["MULTI", "DEL jobs", *["RPUSH jobs job"] * count, "EXEC", "QUIT", ""]
        with socket.create_connection((NODES[STEADY_NODE], _REDIS_PORT), timeout=10) as redis:
            redis.sendall("\r\n".join(lines).encode())
            with redis.makefile() as answers:
                answers.read()
        status = self.api.get("/apis/apps/v1/namespaces/queue/deployments/worker")["status"]
        counts = [status.get(field, 0) for field in ("replicas", "readyReplicas")]
        require(counts == [count, count], f"{counts[1]} of {counts[0]} workers are ready for {count} jobs")


def _bootstrap(tool: str, configuration: Path) -> None:
    apply = ("kubectl", "apply", "--server-side", "--force-conflicts")
    command(*apply, tool)
    # The tool's definitions may not be established yet.
    eventually(lambda: command(*apply, f"--filename={configuration}"), 60)
