"""Resources of pods on a real cluster, beyond what Kubernetes' conformance tests ask for."""

import sys
from collections.abc import Callable
from typing import Any

import pytest

from orchestra.base.errors import Forbidden
from orchestra.objects.kinds import POD
from tests.conformance.place import SLEEP, Place, condition, container, is_over, is_running, pod
from tests.conformance.resources import has, patch_of, resources
from tests.needs import needs_root
from tests.waiting import until

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.batch("scheduling"),
    pytest.mark.usefixtures("empty_nodes"),
]


async def test_resize_that_has_no_room_waits(place: Place) -> None:
    await place.create(pod("p", container(*SLEEP, resources=resources("20m"))))
    running = await place.until(POD, "p", is_running)
    other = pod("other", container(*SLEEP, resources=resources("2")), nodeName=running.spec.nodeName)
    await place.create(other)
    await place.until(POD, "other", is_running)

    def refused(reason: str) -> Any:
        def holds(found: Any) -> bool:
            pending = condition(found, "PodResizePending")
            return pending is not None and pending.reason == reason

        return holds

    with pytest.raises(Forbidden, match="enough allocatable resources"):
        await place.patch(POD, "p", patch_of({"c": resources("5")}), "resize")
    await place.patch(POD, "p", patch_of({"c": resources("3")}), "resize")
    assert has(await place.until(POD, "p", refused("Deferred")), "c", resources("20m"))
    await place.delete(POD, "other")
    resized = await place.until(POD, "p", lambda p: has(p, "c", resources("3")))
    assert condition(resized, "PodResizePending") is None


@needs_root
async def test_memory_that_is_in_use_is_not_taken_away(place: Place) -> None:
    eat = "import time; b = bytearray(60 << 20); print('full', flush=True); time.sleep(1000)"
    amounts = resources(memory="10Mi", memory_limit="100Mi")
    await place.create(pod("p", container(sys.executable, "-c", eat, resources=amounts)))
    await place.log_until("p", "full")
    await place.patch(POD, "p", patch_of({"c": resources(memory="10Mi", memory_limit="20Mi")}), "resize")

    def is_refused(found: Any) -> bool:
        under_way = condition(found, "PodResizeInProgress")
        return under_way is not None and under_way.reason == "Error"

    refused = await place.until(POD, "p", is_refused)
    assert has(refused, "c", amounts)
    await place.patch(POD, "p", patch_of({"c": amounts}), "resize")
    kept = await place.until(POD, "p", lambda p: condition(p, "PodResizeInProgress") is None)
    assert kept.status.containerStatuses[0].restartCount == 0


@needs_root
async def test_who_takes_more_memory_than_its_limit_is_oom_killed(place: Place) -> None:
    eater = container(
        sys.executable, "-c", "b = bytearray(200 << 20)", resources={"limits": {"memory": "64Mi"}}
    )
    await place.create(pod("p", eater, restartPolicy="Never"))
    ended = await place.until(POD, "p", is_over)
    terminated = ended.status.containerStatuses[0].state.terminated
    assert (ended.status.phase, terminated.reason, terminated.exitCode) == ("Failed", "OOMKilled", 137)


async def top(place: Place, line: str, holds: Callable[[list[list[str]]], bool]) -> list[list[str]]:
    """What is shown, word by word, once it is as wanted: a slow machine gives a program little in some second,
    or the node no time to say what it was."""

    async def shown() -> list[list[str]]:
        return [row.split() for row in (await place.try_to_type(line))[1].splitlines()]

    return await until(shown, holds, what=line)


@needs_root
async def test_top_shows_what_pods_and_nodes_use(place: Place) -> None:
    busy = container(
        "/bin/sh", "-c", "while :; do :; done", name="busy", resources={"limits": {"cpu": "100m"}}
    )
    await place.create_all(pod("p", busy, container(*SLEEP, name="idle")), pod("q"))
    await place.until(POD, "p", is_running)
    await place.until(POD, "q", is_running)

    def has_its_limit(lines: list[list[str]]) -> bool:
        return [line[0] for line in lines[1:3]] == ["p", "q"] and 50 <= int(lines[1][1][:-1]) <= 200

    lines = await top(place, "top pod --sort-by=cpu --sum", has_its_limit)
    assert lines[0] == ["NAME", "CPU(cores)", "MEMORY(bytes)"]
    parts = [["p", "busy"], ["p", "idle"]]
    await top(place, "top pod p --containers --no-headers", lambda all: [line[:2] for line in all] == parts)
    code, _, said = await place.try_to_type("top pod nobody")
    assert (code, said) == (1, 'Error from server (NotFound): pods "nobody" not found\n')
    assert "No resources found" in (await place.try_to_type("top pod -l app=nothing"))[2]


async def test_top_node_shows_every_node(place: Place) -> None:
    names = {node.name for node in await place.client.node_usage()}
    assert names == {node.metadata.name for node in (await place.client.list("nodes")).items}
    lines = (await place.type("top nodes")).splitlines()
    assert lines[0].split() == ["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"]
    assert {line.split()[0] for line in lines[1:]} == names
