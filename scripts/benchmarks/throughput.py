"""Compares two ways to a web server: nginx in a pod answers, and wrk calls it by both ways in turns."""

import os
import re
from collections.abc import Awaitable, Callable
from statistics import median

from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.objects.kinds import POD
from orchestra.pb import core
from scripts.benchmarks.figures import Figure, percentile
from scripts.benchmarks.pods import sleeper
from scripts.harness.services import TARGET_PORT, output_in

# Both ways take turns in short rounds, so that other load on the machine affects both.
ROUNDS = 20
ROUND_SECONDS = 0.25
CONNECTIONS = 32
# On one port, the ended connections of one way would occupy the addresses that the other way needs.
OTHER_PORT = TARGET_PORT + 1
NO_KEEP_ALIVE = ("-H", "Connection: close")
# The shortest duration of wrk is a second, but it also reports after SIGINT.
WRK = ("timeout", "--preserve-status", "--signal=INT", str(ROUND_SECONDS), "wrk", "-t1")
# Client and server share a core: every cycle of the kernel counts, and no wake-up of another core adds noise.
PINNED = ("taskset", "-c", str(max(os.sched_getaffinity(0))))
_NGINX = f"""
daemon off; master_process off; pid /tmp/nginx.pid; events {{}}
http {{
    access_log off; keepalive_requests 1000000;
    server {{ listen {TARGET_PORT}; listen {OTHER_PORT}; return 200 $server_addr; }}
}}
"""

# Runs one round, and returns its requests per second.
Way = Callable[[], Awaitable[float]]


def nginx(name: str) -> core.Pod:
    """Returns a pod that answers every request with its own address."""
    pod = sleeper(name)
    pod.metadata.labels["app"] = name
    script = 'echo "$0" >/tmp/nginx.conf && PATH=$PATH:/usr/sbin exec nginx -e stderr -c /tmp/nginx.conf'
    container = pod.spec.containers[0]
    container.command[:] = [*PINNED, "sh", "-c", script, _NGINX]
    container.readinessProbe.handler.tcpSocket.port.intVal = TARGET_PORT
    return pod


async def start(client: Client, pod: core.Pod) -> str:
    """Creates a pod and waits until it is ready. Returns its address."""
    await wait_for_object(client, await client.create(pod), lambda line: None)
    return str((await client.get(POD, "default", pod.metadata.name)).status.podIP)


def rate_in(said: str) -> float:
    """Returns the requests per second in the output of wrk. Raises: RuntimeError if a request has failed."""
    rate = re.search(r"Requests/sec: +([1-9][\d.]*)", said)
    if rate is None or "Socket errors" in said or "Non-2xx" in said:
        raise RuntimeError(f"requests have failed:\n{said}")
    return float(rate[1])


def from_pod(client: Client, *words: str) -> Way:
    """Returns the way of wrk with these arguments in the pod `client`."""

    async def run() -> float:
        return rate_in(await output_in(client, "client", *PINNED, *WRK, *words))

    return run


async def in_turns(one: Way, other: Way, rounds: int = ROUNDS) -> list[tuple[float, float]]:
    """Returns the results of both ways in each round."""
    pairs = []
    for number in range(rounds):
        found = {way: await way() for way in ((other, one) if number % 2 else (one, other))}
        pairs.append((found[one], found[other]))
    return pairs


def ratio(name: str, pairs: list[tuple[float, float]], anchor: str, **notes: float | str) -> Figure:
    """Returns the median of the rounds' ratios, with the second way as its anchor."""
    ratios = [one / other for one, other in pairs]
    notes["quartiles"] = f"{percentile(ratios, 0.25):.2f}-{percentile(ratios, 0.75):.2f}"
    return Figure(name, median(ratios), "ratio", None, anchor, median(pair[1] for pair in pairs), notes)
