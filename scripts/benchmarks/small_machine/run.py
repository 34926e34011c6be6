"""The benchmark `small_machine`: a master, an agent and ten applications beside a pod that takes all it can.

It runs once with one master, and once with three masters of which the small one leads. In each phase, a user
on the small machine reads and writes with the `orchestra` command, and starts a pod. The benchmark fails if a
command fails, a node loses its session or its readiness, an application is disturbed, or the lead changes.

Environment variables: SMALL_MASTERS (`1,3`), SMALL_PHASES (`idle,cpu,disk,memory,spike`), SMALL_SECONDS (60, for
each phase), and SMALL_LOGS (a folder that keeps the daemons' logs).
"""

import asyncio
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from scripts.benchmarks.figures import Figure, Incomplete
from scripts.benchmarks.small_machine.machine import SmallMachine
from scripts.benchmarks.tools import install
from tests.images import busybox, registry
from tests.integration.netns_cluster import ORCHESTRA, NetnsCluster, until

APPLICATIONS = 10
_SMALL = "small"
_IMAGE = "library/busybox:1"
# For each phase, the script of the pod that makes the load. That pod has no limits.
_LOADS = {
    "idle": "sleep 1d",
    "cpu": "for i in $(seq 50); do while :; do :; done & done; wait",
    "disk": "while :; do dd if=/dev/zero of=/tmp/synced bs=1M count=8 conv=fsync; done & "
    "while :; do dd if=/dev/zero of=/tmp/buffered bs=1M count=600; done",
    # Each `dd` fills a buffer, and then blocks on its pipe. A gradual leak is the harder case, because the
    # kernel drops all cached code before it kills a process.
    "memory": "while :; do dd if=/dev/zero bs=8M count=1 | sleep 1d & sleep 0.3; done",
    # This one allocates faster than any agent could react, and again each time that it is killed. It does so
    # in user space: one long system call would overdraw the CPU quota, and so freeze the whole machine.
    "spike": """while :; do awk 'BEGIN { s = "x"; while (1) s = s s }'; sleep 5; done""",
}
_PAUSE_SECONDS = 1.0
_COMMAND_SECONDS = 120


def _pod_spec(script: str, **container: object) -> dict[str, object]:
    return {
        "containers": [{"name": "c", "image": _IMAGE, "command": ["sh", "-c", script], **container}],
        "terminationGracePeriodSeconds": 1,
    }


def _application(name: str) -> Iterator[object]:
    """Yields the Deployment and the Service of a web server with probes."""
    labels = {"app": name}
    probe = {"httpGet": {"port": 80, "path": "/os-release"}}
    spec = _pod_spec("exec httpd -f -h /etc", readinessProbe=probe, livenessProbe=probe)
    template = {"metadata": {"labels": labels}, "spec": spec}
    yield {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    }
    service = {"selector": labels, "ports": [{"port": 80}]}
    yield {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service}


class _Trial:
    """One cluster with the small machine. Only the timed commands run within that machine's limits."""

    def __init__(self, hosts: NetnsCluster, machine: SmallMachine, masters: list[str]) -> None:
        self._hosts = hosts
        self._machine = machine
        self._masters = masters
        self._failed_commands = 0
        self.failures: list[str] = []

    def start(self, registries: Path, folder: Path) -> None:
        """Starts the daemons and the applications. The other masters keep their data in `folder`."""
        hosts = self._hosts
        disk = self._machine.disk
        hosts.start(
            _SMALL, "master", f"--name={_SMALL}", f"--data-dir={disk}/master", "--listen=0.0.0.0:7070",
            f"--advertise={hosts.network.address(_SMALL)}:7070", "--peer-listen=0.0.0.0:7071",
            through=self._machine.prefix,
        )  # fmt: skip
        self._wait_for_log(_SMALL, "serving")
        for name in self._masters[1:]:
            join = self._ask("token create --role=master").strip()
            hosts.start(name, "master", f"--name={name}", f"--data-dir={folder / name}", "--join", join)
            self._wait_for_log(name, "promoted")
        hosts.start(
            _SMALL, "agent", f"--name={_SMALL}", f"--data-dir={disk}/agent", f"--registries={registries}",
            "--stop-pods", through=self._machine.prefix, name="agent",
        )  # fmt: skip
        self._wait_for_log("agent", "registered")
        self._apply(*(each for number in range(APPLICATIONS) for each in _application(f"web-{number}")))
        self._ask("wait deployments --all --for=condition=Available --timeout=300s")

    def measure(self, phase: str, seconds: float) -> Figure:
        """Runs one phase. The figure's value is the median duration of `orchestra get pods`."""
        if len(self._masters) > 1:
            self._ask(f"member move-leader {_SMALL}")
            # This waits for the agent's session.
            until(lambda: self._ask("logs deployment/web-0"), lambda _: True)
        applications = self._applications()
        before = self._counts()
        # This discards the pauses before the phase.
        self._machine.longest_pause_ms()
        self._run_pod("load", _LOADS[phase])
        self._ask("wait pod/load --for=condition=Ready --timeout=120s")
        read_before, written_before = self._machine.disk_bytes()
        throttled_before = self._machine.throttled_seconds()
        began = time.monotonic()
        reads = []
        writes: list[float] = []
        for half in (1, 2):
            if half == 2:
                self._run_pod("late", "sleep 1d")
            while time.monotonic() - began < seconds * half / 2:
                reads.append(self._command_ms("get pods"))
                writes.append(self._command_ms(f"create configmap written-{time.time_ns()}"))
        took = time.monotonic() - began
        read, written = self._machine.disk_bytes()
        throttled = self._machine.throttled_seconds() - throttled_before
        # The third column is the pod's status.
        load, late = (self._ask(f"get pod {name} --no-headers").split()[2] for name in ("load", "late"))
        until(lambda: self._ask("delete pods load late --ignore-not-found"), lambda _: True)
        faults = {name: count - before[name] for name, count in self._counts().items()}
        faults["disturbed_pods"] = APPLICATIONS - len(applications & self._applications())
        title = f"small_{len(self._masters)}_{phase}_get_ms"
        self.failures += (f"{title}: {name} {count}" for name, count in faults.items() if count)
        notes: dict[str, float | int | str] = {
            "get_max_ms": round(max(reads)),
            "write_ms": round(median(writes)),
            "write_max_ms": round(max(writes)),
            **faults,
            "load_pod": load,
            "new_pod": late,
            "machine_pause_ms": round(self._machine.longest_pause_ms()),
            "cpu_full_pct": round(throttled / took * 100),
            "read_mb_s": round((read - read_before) / took / 1e6, 1),
            "written_mb_s": round((written - written_before) / took / 1e6, 1),
        }
        return Figure(title, median(reads), "ms", notes=notes)

    def _wait_for_log(self, name: str, text: str) -> None:
        until(lambda: self._hosts.log_of(name), lambda log: text in log)

    def _ask(self, line: str) -> str:
        return self._hosts.orchestra(_SMALL, *line.split())

    def _apply(self, *objects: object) -> None:
        path = self._hosts.directory / "manifest.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        until(lambda: self._hosts.orchestra(_SMALL, "apply", "-f", str(path)))

    def _run_pod(self, name: str, script: str) -> None:
        # Without a request, the pod would be refused for five minutes after an eviction.
        spec = _pod_spec(script, resources={"requests": {"memory": "1Mi"}})
        self._apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})

    def _command_ms(self, line: str) -> float:
        time.sleep(_PAUSE_SECONDS)
        words = [*self._machine.prefix, sys.executable, "-c", ORCHESTRA, *line.split()]
        began = time.perf_counter()
        done = subprocess.run(
            self._hosts.within(_SMALL, *words),
            stdout=subprocess.DEVNULL,
            timeout=_COMMAND_SECONDS,
            check=False,
        )
        if done.returncode:
            self._failed_commands += 1
        return (time.perf_counter() - began) * 1000

    def _applications(self) -> set[tuple[str, str]]:
        """Returns the container of each ready application, with the time since which it has been ready."""
        return {
            (pod["status"]["containerStatuses"][0]["containerID"], condition["lastTransitionTime"])
            for pod in self._hosts.get(_SMALL, "pods", "--selector=app")["items"]
            for condition in pod["status"].get("conditions", ())
            if (condition["type"], condition["status"]) == ("Ready", "True")
        }

    def _counts(self) -> dict[str, int]:
        """Returns counters that stay the same in a healthy cluster."""
        logs = "".join(map(self._hosts.log_of, self._masters))
        events = self._hosts.get(_SMALL, "events", "-A", "--field-selector=reason=NodeNotReady")["items"]
        return {
            "failed_commands": self._failed_commands,
            "new_sessions": logs.count("agent connected"),
            "not_ready": sum(each["count"] for each in events if each["involvedObject"]["kind"] == "Node"),
            "new_terms": max(map(int, re.findall(r"elected leader.*term=(\d+)", logs))),
        }


def _measure(count: int, figures: list[Figure]) -> list[str]:
    """Adds the figures of a cluster with `count` masters, and returns what has failed."""
    masters = [_SMALL, *(f"m{number}" for number in range(2, count + 1))]
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="orchestra-small-")))
        logs = Path(tempfile.mkdtemp(prefix=f"masters-{count}-", dir=os.environ.get("SMALL_LOGS", folder)))
        machine = SmallMachine(folder, stack)
        hosts = stack.enter_context(NetnsCluster(logs, masters))
        with hosts.network.entered(_SMALL):
            images = stack.enter_context(registry(folder))
            images.push(_IMAGE, [busybox()], {})
        trial = _Trial(hosts, machine, masters)
        trial.start(folder / "registries.yaml", folder)
        seconds = float(os.environ.get("SMALL_SECONDS", "60"))
        phases = os.environ.get("SMALL_PHASES", ",".join(_LOADS)).split(",")
        try:
            figures.extend(trial.measure(phase, seconds) for phase in phases)
        except subprocess.SubprocessError as error:
            trial.failures.append(str(error))
        return trial.failures


async def small_machine() -> list[Figure]:
    """Measures each phase with each number of masters. Raises: Incomplete."""
    install("small-machine")
    figures: list[Figure] = []
    failures = []
    for count in os.environ.get("SMALL_MASTERS", "1,3").split(","):
        failures += await asyncio.to_thread(_measure, int(count), figures)
    if failures:
        raise Incomplete("; ".join(failures), figures)
    return figures
