"""What security costs: four figures on a secure cluster, beside the same on one that runs with --insecure.

The two take turns, because the machine's speed drifts. The secure side has TLS on every connection, a token for
each client and each pod, and the default audit log.
"""

import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from statistics import median

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.services import stub
from orchestra.pb import etcd_rpc_pb2 as rpc
from scripts.benchmarks import pods, reach, store
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.scale import rate

_NODES = 200

Measure = Callable[[], Awaitable[float]]


async def _compare(name: str, unit: str, sides: list[Measure], rounds: int) -> Figure:
    """Measures a figure on two `sides` in turns: the secure cluster, and then the open one.

    The ratio that it reports is the median of the rounds' ratios.
    """
    values: tuple[list[float], list[float]] = [], []
    for number in range(rounds):
        for side in (number % 2, 1 - number % 2):
            values[side].append(await sides[side]())
    return Figure(
        name, median(values[0]), unit, None, "--insecure", median(values[1]), {"ratio": store.ratio(*values)}
    )


async def _median(samples: Callable[[], Awaitable[list[float]]]) -> float:
    return median(await samples())


async def _latencies() -> list[Figure]:
    async with pods.cluster_of(1) as (_, secure), pods.cluster_of(1, insecure=True) as (_, plain):
        figures = [
            await _compare(
                "pod_start_ms",
                "ms",
                [partial(_median, partial(pods.start_times, each, 15)) for each in (secure, plain)],
                15,
            )
        ]
        for each in (secure, plain):
            await reach.run_pod(each, pods.sleeper("box"), "Running")
        return [
            *figures,
            await _compare(
                "exec_ms",
                "ms",
                [partial(_median, partial(reach.exec_times, each, 15)) for each in (secure, plain)],
                15,
            ),
        ]


async def _puts(members: int) -> Figure:
    async with contextlib.AsyncExitStack() as stack:
        sides: list[Measure] = []
        for insecure in (False, True):
            cluster, client = await stack.enter_async_context(
                pods.cluster_of(0, insecure=insecure, masters=members, etcd=True)
            )
            address = cluster.etcd_address((await cluster.leader()).name)
            tls = None if insecure else (await pods.certified(client)).tls(address)
            channel = await stack.enter_async_context(open_channel(address, tls=tls))
            sides.append(
                partial(
                    store.rate,
                    store.puts(stub(channel, rpc.DESCRIPTOR.services_by_name["KV"]).Put),
                    seconds=0.5,
                )
            )
        figure = await _compare("store_put_per_s", "put/s", sides, 15)
    figure.notes["members"] = members
    return figure


async def _pods_per_s(insecure: bool) -> float:
    return (await rate.of_orchestra(_NODES, insecure=insecure)).pods_per_s


async def security_cost() -> list[Figure]:
    """pod_start_ms, exec_ms, store_put_per_s and pods_per_s."""
    many = await _compare("pods_per_s", "pods/s", [partial(_pods_per_s, each) for each in (False, True)], 5)
    return [*await _latencies(), await _puts(1), await _puts(3), many]
