"""sig-node: probes and lifecycle hooks."""

import asyncio
import sys
from pathlib import Path
from typing import Any

import pytest

from orchestra.objects.kinds import POD
from tests.conformance.place import (
    SLEEP,
    Place,
    condition,
    container,
    is_ready,
    is_running,
    pod,
    restarts,
    server,
    shell,
)
from tests.conformance.traffic import get

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("node")]

HTTP = {"httpGet": {"path": "/healthz", "port": "http"}}
HEALTH = str(Path(__file__).parent / "health.py")
TCP = {"tcpSocket": {"port": "http"}}
# A period of one second is the shortest that there is. A container that has little of the processor answers late.
EACH_SECOND = {"periodSeconds": 1, "failureThreshold": 1, "timeoutSeconds": 60}
# Long enough for a wrongly counted probe to have done its harm.
SETTLED_SECONDS = 1.7
# However long a program takes to start, that is not what is tested.
STARTUP = {**TCP, "periodSeconds": 1, "failureThreshold": 1000}


def asked(handler: Any, **fields: Any) -> Any:
    return {**handler, **EACH_SECOND, **fields}


def executing(*command: str) -> Any:
    return {"exec": {"command": list(command)}}


async def never_restarted(place: Place, manifest: Any) -> None:
    await place.create(manifest)
    await place.until(POD, "p", is_ready)
    await asyncio.sleep(SETTLED_SECONDS)
    found = await place.get(POD, "p")
    assert (restarts(found), is_ready(found)) == (0, True)


async def restarted(place: Place, manifest: Any) -> None:
    await place.create(manifest)
    await place.until(POD, "p", lambda p: restarts(p) >= 1)


async def test_http_liveness_ok(place: Place) -> None:
    """http liveness ok: no restart"""
    await never_restarted(place, pod("p", server(livenessProbe=asked(HTTP), startupProbe=STARTUP)))


def grpc_server(**fields: Any) -> Any:
    probes = {"livenessProbe": asked({"grpc": {"port": 5000}}), "startupProbe": STARTUP}
    ports = [{"name": "http", "containerPort": 5000}]
    return pod("p", container(sys.executable, HEALTH, ports=ports, **probes, **fields))


async def test_grpc_liveness_ok(place: Place) -> None:
    """grpc liveness ok: no restart"""
    await never_restarted(place, grpc_server())


async def test_grpc_liveness_fails(place: Place) -> None:
    """grpc liveness fails: restart"""
    await restarted(place, grpc_server(env=[{"name": "FAIL_AFTER", "value": "0"}]))


async def test_tcp_liveness_ok(place: Place) -> None:
    """tcp liveness ok: no restart"""
    await never_restarted(place, pod("p", server(livenessProbe=asked(TCP), startupProbe=STARTUP)))


async def test_exec_liveness_ok(place: Place) -> None:
    """exec liveness ok: no restart"""
    await never_restarted(place, pod("p", container(*SLEEP, livenessProbe=asked(executing("true")))))


async def test_http_liveness_fails(place: Place) -> None:
    """http liveness fails: restart"""
    await place.create(pod("p", server(livenessProbe=asked(HTTP), startupProbe=STARTUP)))
    found = await place.until(POD, "p", is_ready)
    assert restarts(found) == 0
    (port,) = found.status.containerStatuses[0].ports
    assert (await get(found.status.podIP, port.hostPort, "/break")).code == 200
    await place.until(POD, "p", lambda p: restarts(p) == 1 and is_ready(p))


async def test_exec_liveness_fails(place: Place) -> None:
    """exec liveness fails: restart"""
    probe = asked(executing("false"))
    await restarted(place, pod("p", container(*SLEEP, livenessProbe=probe)))


async def test_restart_count_only_grows(place: Place) -> None:
    """restart count only grows"""
    # Not every count has to be seen: the sixth run stays, so that the last one is.
    script = (
        'echo x >>"$VOLUME_WORK"/runs; [ $(wc -l <"$VOLUME_WORK"/runs) -gt 5 ] && exec sleep infinity; exit 1'
    )
    program = shell(script, volumeMounts=[{"name": "work", "mountPath": "/tmp/work"}])
    await place.create(pod("p", program, volumes=[{"name": "work", "emptyDir": {}}]))
    states = await place.history(POD, "p", lambda p: restarts(p) >= 5)
    counts = [restarts(state) for state in states]
    assert counts == sorted(counts)
    await asyncio.sleep(SETTLED_SECONDS)
    assert restarts(await place.get(POD, "p")) == 5


async def test_readiness_initial_delay(place: Place) -> None:
    """readiness initial delay"""
    probe = asked(HTTP, initialDelaySeconds=1)
    await place.create(pod("p", server(readinessProbe=probe)))
    found = await place.until(POD, "p", is_ready)
    started = found.status.containerStatuses[0].state.running.startedAt
    # Both times are whole seconds.
    assert condition(found, "Ready").lastTransitionTime.seconds - started.seconds >= 1
    assert restarts(found) == 0


async def test_readiness_always_fails(place: Place) -> None:
    """readiness always fails"""
    probe = asked(executing("false"))
    await place.create(pod("p", container(*SLEEP, readinessProbe=probe)))
    await place.until(POD, "p", is_running)
    await asyncio.sleep(SETTLED_SECONDS)
    found = await place.get(POD, "p")
    assert (restarts(found), is_ready(found)) == (0, False)
