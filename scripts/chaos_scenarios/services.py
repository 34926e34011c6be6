"""Services on a node that is cut off from the masters, or whose agent is killed while it changes rules."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from orchestra.client import Client
from orchestra.hosts.local.process import descendants
from orchestra.objects.kinds import SERVICE
from orchestra_agent.runtime.spawner.linux.process_tags import program_of
from scripts.chaos_scenarios.trial import Scenario, Trial
from scripts.chaos_scenarios.waiting import POLL_SECONDS, READY_SECONDS, restart_agent, retry
from scripts.harness.services import PORT, TARGET_PORT, endpoint_slice, service
from tests.conformance.netexec import ask, dial, pods_in
from tests.conformance.networking import netexec
from tests.conformance.place import message

_NODE: Final = "n1"
_SERVICES: Final = 30
# Longer than the agent needs to notice the cut.
_CUT_SECONDS: Final = 6.0

# By cluster IP: the number of endpoints that its chain draws from, and each endpoint's port by its number.
Maps = dict[str, tuple[int, dict[int, int]]]


async def _becomes(look: Callable[[], object], wanted: object) -> None:
    """Polls `look` until it returns `wanted`. Raises: TimeoutError."""
    end = time.monotonic() + READY_SECONDS
    while (found := await asyncio.to_thread(look)) != wanted:
        if time.monotonic() > end:
            raise TimeoutError(f"{found} has not become {wanted}")
        await asyncio.sleep(POLL_SECONDS)


async def cut_off(trial: Trial) -> None:
    """During each cut, the masters delete the Service that the node knows, and create another one."""
    node = trial.cluster.machine(_NODE).address
    both = set(trial.cluster.nodes)

    def from_pod(name: str) -> set[str]:
        return pods_in(dial(node, name, PORT, times=30))

    async with trial.client() as client:
        for name in both:
            pod = message(
                netexec(name, name, ports=[{"containerPort": TARGET_PORT, "hostPort": TARGET_PORT}])
            )
            pod.metadata.namespace = "default"
            await retry(partial(client.apply, pod))
        known, _ = await retry(partial(client.apply, service("web", app="web", type="NodePort")))
        await _becomes(partial(from_pod, "web"), both)
        for number in trial.rounds():
            await trial.cluster.partition(_NODE, trial.cluster.masters)
            trial.fault(f"{_NODE} is cut off from all masters")
            old = known.metadata.name
            new = f"web-{number}"
            following, _ = await retry(partial(client.apply, service(new, app="web", type="NodePort")))
            await retry(partial(client.delete, SERVICE, "default", old))
            answers = set[str]()
            end = time.monotonic() + _CUT_SECONDS
            while time.monotonic() < end:
                answers |= await asyncio.to_thread(from_pod, old)
                answers |= pods_in([await asyncio.to_thread(ask, node, known.spec.ports[0].nodePort)])
                await trial.pause(0.05, 0.15)
            if answers != both:
                trial.findings.violations.append(f"during the cut {old} was answered by {sorted(answers)}")
            if both & await asyncio.to_thread(from_pod, new):
                trial.findings.violations.append(f"the cut does not hold: {_NODE} knows {new}")
            await trial.cluster.heal(wait=False)
            await _becomes(partial(from_pod, new), both)
            await _becomes(partial(from_pod, old), {"gaierror"})
            await _becomes(lambda gone=known.spec.clusterIP: gone in _maps(trial), False)
            known = following
    trial.findings.seen.append("names, cluster IPs and node ports")


def _count(port: int) -> int:
    """Each version of a slice has another port, and this many endpoints. So a mix of two shows."""
    return port % 7 + 1


async def _change_all(client: Client, port: int) -> None:
    addresses = [f"10.244.250.{number + 1}" for number in range(_count(port))]
    for number in range(_SERVICES):
        await retry(partial(client.apply, endpoint_slice(f"moving-{number}", addresses, port)))


def _maps(trial: Trial) -> Maps:
    with trial.cluster.machine(_NODE).network():
        listing = subprocess.run(["nft", "-j", "list", "ruleset"], check=True, capture_output=True)
    items = json.loads(listing.stdout)["nftables"]
    maps = {item["map"]["name"]: item["map"].get("elem", []) for item in items if "map" in item}
    found: Maps = {}
    for key, verdict in maps["services"]:
        if key["concat"][2] == PORT:
            found[key["concat"][0]] = (int(verdict["goto"]["target"].partition("one_of_")[2] or 0), {})
    for key, endpoint in maps["tcp_endpoints"]:
        address, port, number = key["concat"]
        if port == PORT:
            found.setdefault(address, (0, {}))[1][int(number.partition(":")[2], 16)] = endpoint["concat"][1]
    return found


def _whole(port: int) -> tuple[int, dict[int, int]]:
    return _count(port), dict.fromkeys(range(_count(port)), port)


def half_done(maps: Maps, addresses: list[str]) -> Iterator[str]:
    """The Services whose elements are not those of one version of their slice."""
    for address in addresses:
        found = maps.get(address, (0, {}))
        if found != _whole(found[1].get(0, 0)):
            yield f"{address} draws from {found[0]} endpoints, and has {found[1]}"


async def kill_while_changing(trial: Trial) -> None:
    """Kills the agent at a moment when nft runs for it. Every second time it kills nft too."""
    machine = trial.cluster.machine(_NODE)
    port = 1000
    changing = True

    async def change() -> None:
        nonlocal port
        while changing:
            port += 1
            await _change_all(client, port)
            await trial.pause(0.0, 0.1)

    async with trial.client() as client:
        made = [await retry(partial(client.apply, service(f"moving-{at}"))) for at in range(_SERVICES)]
        addresses = [each.spec.clusterIP for each, _ in made]
        await _change_all(client, port)
        await _becomes(partial(_maps, trial), dict.fromkeys(addresses, _whole(port)))
        changes = asyncio.create_task(change())
        try:
            for number in trial.rounds():
                nft = await asyncio.to_thread(_running_nft, machine.pid)
                kill = await trial.cluster.kill(_NODE)
                if number % 2:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(nft, signal.SIGKILL)
                trial.fault(f"kill -9 of {_NODE} in a transaction")
                trial.findings.violations += half_done(await asyncio.to_thread(_maps, trial), addresses)
                # An agent's first transaction replaces the whole table; later ones change elements.
                if number % 3:
                    await restart_agent(trial.cluster, kill)
                    await trial.pause(0.3, 0.8)
                else:
                    await kill.undo(wait=False)
        finally:
            changing = False
            await changes
    await _becomes(partial(_maps, trial), dict.fromkeys(addresses, _whole(port)))
    trial.findings.seen.append(f"{_SERVICES} Services after each kill")


def _running_nft(agent: int) -> int:
    """Blocks until the agent runs nft. Raises: TimeoutError."""
    end = time.monotonic() + READY_SECONDS
    while time.monotonic() < end:
        for pid in descendants(agent):
            if program_of(pid) == "nft":
                return pid
        time.sleep(0.001)
    raise TimeoutError("the agent changes no rules")


SCENARIOS = (
    Scenario(
        "services-cut-off",
        "a node is cut off from the masters, serves what it knows, and catches up",
        cut_off,
        grace="1h",
        pods_only=True,
        rounds=1,
    ),
    Scenario(
        "rules-interrupted",
        "kill -9 of an agent while it changes nftables rules",
        kill_while_changing,
        grace="1h",
        pods_only=True,
        rounds=4,
    ),
)
