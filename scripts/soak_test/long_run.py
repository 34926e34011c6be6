"""The long run of `./scripts/soak`: load, changes and faults, each repeated by a thread of its own.

Leaders are killed only in the first half. A master drops its controllers' state when it loses the lead, so one
master leads throughout the second half, in which `levelling.py` looks for leaks.
"""

import itertools
import json
import ssl
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

from scripts.soak_test import gitops, sampling
from scripts.soak_test.api import require_condition
from scripts.soak_test.journal import TRANSIENT, command, eventually, require
from scripts.soak_test.machines import MASTERS, NODES, STEADY_MASTER, STEADY_NODE, Machine
from scripts.soak_test.report import SAMPLES
from scripts.soak_test.stack import NOTES, SHOP, Stack, page

# The seconds from the start of one repetition to the start of the next.
_SAMPLE_SECONDS = 20
_REQUEST_SECONDS = 0.2
_TENANT_SECONDS = 30
_UPGRADE_SECONDS = 180
_SCALING_SECONDS = 180
_FAULT_SECONDS = 300
# How long a machine stays off.
_OFF_SECONDS = 20


class LongRun:
    """One run of so many seconds, on a stack that is installed."""

    def __init__(self, stack: Stack, seconds: float) -> None:
        self._stack = stack
        self._step = stack.journal.step
        self._seconds = seconds
        self._began = time.monotonic()
        self._is_over = threading.Event()
        # The machine that is being rebooted, or "". The lock is held while it is set, and during a sample.
        self._switched_off = ""
        self._power_lock = threading.Lock()
        # True from a node's reboot until the stack has recovered. Requests may fail only then.
        self._is_node_recovering = False
        # How many requests had each outcome.
        self._requests = Counter[str]()
        # The time and the error of each request that has failed while no node was recovering.
        self._unexpected_failures: list[str] = []
        self._shop_tls: Callable[[], ssl.SSLContext] = cache(stack.shop_tls)
        self._proxies = itertools.cycle(NODES)
        # Masters and nodes take turns.
        machines = itertools.chain.from_iterable(zip(MASTERS, NODES, strict=True))
        self._victims = itertools.cycle(name for name in machines if name not in (STEADY_MASTER, STEADY_NODE))

    def run(self) -> None:
        """Returns when the time is over, and every activity has finished its last repetition."""
        stack = self._stack
        self._step(f"{STEADY_MASTER} leads", partial(_move_leader, STEADY_MASTER))
        self._step("both tools install a CronJob", partial(gitops.set_cron_jobs, stack, exist=True))
        (stack.output / SAMPLES).write_text("")
        self._began = time.monotonic()
        activities = [
            (_SAMPLE_SECONDS, self._sample_all),
            (_REQUEST_SECONDS, self._send_requests),
            (_TENANT_SECONDS, partial(self._step, "a tenant comes and goes", self._host_tenant)),
            (_UPGRADE_SECONDS, partial(self._step, "Flux upgrades the shop's chart", self._upgrade_shop)),
            (_SCALING_SECONDS, partial(self._step, "KEDA scales up and down", stack.scale_workers)),
            (min(_FAULT_SECONDS, self._seconds / 4), self._inject_fault),
        ]
        threads = [threading.Thread(target=self._repeat, args=each, daemon=True) for each in activities]
        try:
            for thread in threads:
                thread.start()
            time.sleep(self._seconds)
        except KeyboardInterrupt:
            # A machine that came back after the cluster's end would keep running.
            self._is_over.set()
            with self._power_lock:
                eventually(lambda: require(not self._switched_off, "a reboot has not ended"))
            raise
        self._is_over.set()
        for thread in threads:
            thread.join()
        self._step("requests fail only after a node's reboot", self._check_requests)
        self._step("the CronJobs still run", partial(eventually, partial(gitops.check_cron_jobs, stack)))
        self._step("both tools prune their CronJob", partial(gitops.set_cron_jobs, stack, exist=False))

    def _elapsed(self) -> float:
        return time.monotonic() - self._began

    def _repeat(self, interval: float, action: Callable[[], object]) -> None:
        while not self._is_over.is_set():
            due = time.monotonic() + interval
            self._step("repeat an activity", action, only_failure=True)
            self._is_over.wait(due - time.monotonic())

    def _sample_all(self) -> None:
        for name, machine in self._stack.machines.items():
            with self._power_lock:
                if name != self._switched_off:
                    self._step(f"sample {name}", partial(self._sample, machine), only_failure=True)

    def _sample(self, machine: Machine) -> None:
        entry = {"seconds": round(self._elapsed()), "machine": machine.name, **sampling.sample(machine)}
        with (self._stack.output / SAMPLES).open("a") as file:
            print(json.dumps(entry), file=file)

    def _send_requests(self) -> None:
        node = next(self._proxies)
        if node == self._switched_off:
            return
        for host in (SHOP, NOTES):
            was_recovering = self._is_node_recovering
            try:
                page(host, node, self._shop_tls() if host == SHOP else None)
                self._requests[f"{host} answered"] += 1
            except TRANSIENT as error:
                self._requests[f"{host} failed"] += 1
                if not (was_recovering or self._is_node_recovering):
                    self._unexpected_failures.append(f"{time.strftime('%H:%M:%S')} {host} on {node}: {error}")

    def _check_requests(self) -> str:
        failures = self._unexpected_failures
        (self._stack.output / "failed-requests.txt").write_text("".join(f"{line}\n" for line in failures))
        counts = str(dict(self._requests))
        require(
            not failures, f"{len(failures)} failed at other times, such as {failures[:3]}; in all: {counts}"
        )
        return counts

    def _upgrade_shop(self) -> None:
        version = f"1.0.{int(time.time())}"
        self._stack.repository.commit(
            {"shop/Chart.yaml": f"apiVersion: v2\nname: shop\nversion: {version}\n"}
        )
        eventually(partial(self._stack.check_shop, version))

    def _host_tenant(self) -> str:
        """Creates a namespace with the objects of `tenant.yaml`, uses them, and deletes it."""
        api = self._stack.api
        name = f"tenant-{uuid.uuid4().hex[:8]}"
        manifest = self._stack.work / "tenant.yaml"
        manifest.write_text(Path(__file__).with_name("tenant.yaml").read_text().replace("TENANT", name))
        kubectl = partial(command, "kubectl", f"--namespace={name}")
        job = f"/apis/batch/v1/namespaces/{name}/jobs/{name}"

        def check_gone() -> None:
            namespaces = api.items(f"/api/v1/namespaces?labelSelector={name}")
            require(not namespaces, f"{name} is left: {[each['status'] for each in namespaces]}")
            for volume in api.items("/api/v1/persistentvolumes"):
                require(volume["spec"]["claimRef"]["namespace"] != name, f"a volume is left: {volume}")

        try:
            eventually(
                lambda: kubectl("apply", "--server-side", "--validate=false", f"--filename={manifest}")
            )
            eventually(lambda: require(page(f"{name}.example.org") == name, f"{name} shows another page"))
            eventually(lambda: require_condition(api.get(job), "Complete"))
            eventually(lambda: kubectl("exec", f"deployment/{name}", "--", "true"))
            eventually(
                lambda: kubectl("logs", f"deployment/{name}", f"--as=system:serviceaccount:{name}:{name}")
            )
        finally:
            eventually(lambda: kubectl("delete", "namespace", name, "--wait=false", "--ignore-not-found"))
        eventually(check_gone)
        return name

    def _inject_fault(self) -> None:
        name = next(self._victims)
        if name in NODES:
            self._is_node_recovering = True
            self._step(f"reboot {name}", partial(self._reboot, name))
        elif self._elapsed() < self._seconds / 2:
            self._step(f"{name} leads", partial(_move_leader, name))
            self._is_over.wait(_OFF_SECONDS)
            self._step(f"kill the leader {name}", partial(self._reboot, name))
            self._step(f"{STEADY_MASTER} leads", partial(_move_leader, STEADY_MASTER))
        else:
            self._step(f"kill the follower {name}", partial(self._reboot, name))
        self._step(f"the stack works after the loss of {name}", partial(eventually, self._check_stack))
        self._is_node_recovering = False

    def _check_stack(self) -> None:
        for check in self._stack.checks().values():
            check()

    def _reboot(self, name: str) -> str:
        with self._power_lock:
            if self._is_over.is_set():
                return "left out, because the run is over"
            self._switched_off = name
        try:
            self._stack.machines[name].reboot(_OFF_SECONDS)
        finally:
            self._switched_off = ""
        return ""


def _move_leader(name: str) -> None:
    eventually(lambda: command("orchestra", "member", "move-leader", name))
