"""A pod's life with real processes, where it takes more than one container or more than one moment."""

import asyncio
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import EnvironmentFailure
from orchestra_agent.pods.containers import runner
from orchestra_agent.pods.containers.container_spec import container_spec
from orchestra_agent.runtime.contract import ContainerSpec
from tests.integration.api_master import Master, serving
from tests.integration.test_agent import is_running, main_of, pod, running, said, seen, settings
from tests.waiting import DEADLINE_SECONDS, until_read


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as found:
        yield found


async def test_an_exit_code_can_begin_the_whole_pod_again(master: Master, tmp_path: Path) -> None:
    async with running(settings(master, tmp_path)):
        # Each container writes down its runs; the second time the first one ends well.
        wanted = pod(
            "again",
            ["sh", "-c", 'echo main >>"$VOLUME_D/f"; [ $(grep -c main "$VOLUME_D/f") = 2 ] || exit 42'],
            "Never",
        )
        wanted.spec.volumes.add(name="d").volumeSource.emptyDir.SetInParent()
        first = wanted.spec.initContainers.add(
            name="first", command=["sh", "-c", 'echo first >>"$VOLUME_D/f"']
        )
        beside = wanted.spec.containers.add(
            name="beside",
            command=["sh", "-c", 'until [ "$(grep -c main "$VOLUME_D/f")" = 2 ]; do sleep 0.02; done'],
        )
        main = wanted.spec.containers[0]
        main.restartPolicy = "Never"
        main.restartPolicyRules.add(action="RestartAllContainers").exitCodes.MergeFrom(
            core.ContainerRestartRuleOnExitCodes(operator="In", values=[42])
        )
        for container in (first, main, beside):
            container.volumeMounts.add(name="d", mountPath="/d")
        await master.client.create(wanted)
        found = await seen(master, "again", lambda p: p.status.phase in ("Succeeded", "Failed"))
        everyone = (*found.status.initContainerStatuses, *found.status.containerStatuses)
        assert [status.restartCount for status in everyone] == [1, 1, 1]
        assert found.status.phase == "Succeeded"


async def test_a_hook_that_takes_all_the_grace_leaves_time_for_the_signal(
    master: Master, tmp_path: Path
) -> None:
    async with running(settings(master, tmp_path)):
        wanted = pod("slow", ["sh", "-c", "trap 'echo asked; exit 0' TERM; echo up; sleep 1000 & wait"])
        wanted.spec.containers[0].lifecycle.preStop.sleep.seconds = 10 * DEADLINE_SECONDS
        wanted.spec.terminationGracePeriodSeconds = 10 * DEADLINE_SECONDS
        # Two seconds are what it has for its answer: not of a hundredth of a core.
        wanted.spec.containers[0].resources.requests["cpu"].string = "500m"
        await master.client.create(wanted)
        await seen(master, "slow", is_running)
        async with (
            asyncio.timeout(DEADLINE_SECONDS),
            master.client.logs("default", "slow", follow=True) as pieces,
        ):
            assert await anext(pieces) == b"up\n"
            await master.client.delete("pods", "default", "slow", grace_seconds=1)
            assert b"".join([piece async for piece in pieces]) == b"asked\n"


async def test_a_probe_that_cannot_be_run_says_which_program_is_missing(
    master: Master, tmp_path: Path
) -> None:
    async with running(settings(master, tmp_path)):
        wanted = pod("asked", ["sleep", "1000"])
        wanted.spec.containers[0].readinessProbe.handler.exec.command.append("no-such-program")
        wanted.spec.containers[0].readinessProbe.periodSeconds = 1
        wanted.spec.containers[0].readinessProbe.timeoutSeconds = DEADLINE_SECONDS
        await master.client.create(wanted)
        async with master.client.watch("events", "default") as watch:
            event = await until_read(watch, lambda event: event.obj.reason == "Unhealthy")
        assert event.obj.message.endswith('exec: "no-such-program": executable file not found in $PATH')


async def test_no_status_or_event_shows_the_value_of_a_secret(master: Master, tmp_path: Path) -> None:
    async with running(settings(master, tmp_path)):
        data = {"WORDS": b"open sesame\n", "FOLDER": b"../sesame", "TOKEN": b"sesame-street"}
        await master.client.create(core.Secret(metadata={"namespace": "default", "name": "s"}, data=data))
        probed = pod("probed", ["sleep", "1000"])
        probe = probed.spec.containers[0].readinessProbe
        probe.handler.exec.command.extend(["sh", "-c", 'echo "no entry with $TOKEN"; exit 1'])
        probe.periodSeconds = 1
        probe.timeoutSeconds = DEADLINE_SECONDS
        mounting = pod("mounting", ["true"])
        mounting.spec.volumes.add(name="d").volumeSource.emptyDir.SetInParent()
        mounting.spec.containers[0].volumeMounts.add(name="d", mountPath="/mnt", subPathExpr="$(FOLDER)")
        # In one pod, the Events of a failing container could use up the rate limit of the others.
        for each in (probed, mounting, pod("program", ["$(WORDS)"])):
            each.spec.containers[0].envFrom.add().secretRef.localObjectReference.name = "s"
            await master.client.create(each)
        awaited = {'exec: "$(WORDS)": executable', "subPath $(FOLDER) leads out", "no entry with $(TOKEN)"}

        def has_all(change: Any) -> bool:
            assert "sesame" not in change.obj.message
            awaited.difference_update([each for each in awaited if each in change.obj.message])
            return not awaited

        async with master.client.watch("events", "default") as watch:
            await until_read(watch, has_all)
        assert "sesame" not in str(
            await seen(master, "mounting", lambda each: "$(FOLDER)" in str(each.status))
        )
        assert "sesame" not in str(await seen(master, "program", lambda each: "exec: " in str(each.status)))


async def test_what_a_python_program_prints_is_in_its_log_at_once(master: Master, tmp_path: Path) -> None:
    async with running(settings(master, tmp_path)):
        program = "import time; print('up'); time.sleep(1000)"
        await master.client.create(pod("snake", [sys.executable, "-c", program]))
        await seen(master, "snake", is_running)
        await said(master, "snake", b"up")


async def test_a_pod_waits_for_a_disk_that_cannot_take_its_directories(
    master: Master, tmp_path: Path
) -> None:
    async with running(settings(master, tmp_path)):
        pods = settings(master, tmp_path).data_dir / "pods"
        pods.touch()
        await master.client.create(pod("patient", ["sleep", "1000"]))
        waits = await seen(master, "patient", lambda p: "pods" in main_of(p).state.waiting.message)
        assert waits.status.phase == "Pending"
        pods.unlink()
        await seen(master, "patient", is_running)


async def test_what_a_container_waits_for_may_come_while_it_is_refused(
    master: Master, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    order = wire.Order()
    order.object.config_map.metadata.name, order.object.config_map.metadata.namespace = "late", "default"
    order.object.config_map.data["word"] = "here"
    # Unless the arrival of the object wakes the container, it waits for ten minutes.
    async with running(settings(master, tmp_path, backoff_initial_ms=600_000)) as agent:

        def overtaken(*words: Any) -> ContainerSpec:
            try:
                return container_spec(*words)
            except EnvironmentFailure:
                agent.parts.context.configs.handle(order)
                raise

        monkeypatch.setattr(runner, "container_spec", overtaken)
        wanted = pod("patient", ["sh", "-c", 'echo "$WORD"; exec sleep 1000'])
        source = wanted.spec.containers[0].env.add(name="WORD").valueFrom.configMapKeyRef
        source.localObjectReference.name, source.key = "late", "word"
        await master.client.create(wanted)
        await seen(master, "patient", is_running)
        await said(master, "patient", b"here")
