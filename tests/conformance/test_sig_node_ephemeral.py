"""sig-node: ephemeral containers, which come into a running pod to look into it."""

from typing import Any

import pytest

from orchestra.base.errors import Invalid
from orchestra.objects.kinds import POD
from tests.conformance.place import SLEEP, Place, container, is_ready, is_running, pod, restarts, shell

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("node")]


async def add(place: Place, *ephemeral: Any) -> Any:
    patch = {"spec": {"ephemeralContainers": list(ephemeral)}}
    return await place.patch(POD, "p", patch, "ephemeralcontainers")


def started(found: Any) -> list[str]:
    """Those that have run, or do."""
    return [s.name for s in found.status.ephemeralContainerStatuses if not s.state.HasField("waiting")]


async def test_ephemeral_container_runs(place: Place) -> None:
    """ephemeral container runs"""
    await place.create(pod("p"))
    await place.until(POD, "p", is_running)
    # It sees the program of the container that it looks into.
    script = "cat /proc/[0-9]*/comm | grep -cx sleep; exit 7"
    debugger = shell(script, name="debugger", targetContainerName="c")
    assert (await add(place, debugger)).spec.ephemeralContainers[0].targetContainerName == "c"
    found = await place.until(
        POD, "p", lambda p: any(s.state.HasField("terminated") for s in p.status.ephemeralContainerStatuses)
    )
    assert found.status.ephemeralContainerStatuses[0].state.terminated.exitCode == 7
    assert await place.log("p", "debugger") == "1\n"
    # The same in one line; its exit code is the line's.
    line = "debug p -c again --target=c --attach -- sh -c 'cat /proc/[0-9]*/comm | grep -cx sleep; exit 3'"
    assert await place.try_to_type(line) == (3, "1\n", "")
    _, _, described = (await place.type("describe pod p")).partition("\nEphemeral Containers:\n")
    assert "  debugger:\n" in described
    # What it does is nothing to the pod.
    assert (is_running(found), is_ready(found), restarts(found)) == (True, True, 0)


async def test_ephemeral_containers_update(place: Place) -> None:
    """ephemeral containers: update"""
    await place.create(pod("p"))
    await place.until(POD, "p", is_running)
    await add(place, container(*SLEEP, name="debugger1"))
    found = await place.until(POD, "p", lambda p: started(p) == ["debugger1"])
    second = place.message(pod("x", container(*SLEEP, name="debugger2"))).spec.containers[0]
    common = found.spec.ephemeralContainers.add().ephemeralContainerCommon
    common.MergeFromString(second.SerializeToString())
    found.metadata.ClearField("resourceVersion")
    updated = await place.client.update(found, subresource="ephemeralcontainers")
    names = [c.ephemeralContainerCommon.name for c in updated.spec.ephemeralContainers]
    assert names == ["debugger1", "debugger2"]
    await place.until(POD, "p", lambda p: started(p) == ["debugger1", "debugger2"])
    del updated.spec.ephemeralContainers[0]
    updated.metadata.ClearField("resourceVersion")
    with pytest.raises(Invalid, match="may not be removed"):
        await place.client.update(updated, subresource="ephemeralcontainers")
