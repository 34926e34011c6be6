"""Stop signals and grace periods of real containers, with and without namespaces."""

import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.runtime.contract import CommandStreams, RuntimeFailure
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from tests.integration.api_master import Master, serving
from tests.integration.machine import Machine, comm
from tests.integration.test_agent import ISOLATIONS, deleted, pod, running, settings
from tests.variants import exhaustive_except
from tests.waiting import until


@pytest.fixture(params=[*ISOLATIONS, *(["shared"] if os.geteuid() == 0 else [])])
async def machine(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Machine]:
    """A runtime with one pod. shared: with shareProcessNamespace."""
    shared = request.param == "shared"
    runtime = await LocalRuntime.open(tmp_path, "namespaces" if shared else request.param)
    await runtime.recover()
    found = Machine(runtime, tmp_path)
    await found.pod("p", share_pids=shared)
    yield found
    await found.close()
    assert clear_leftovers(tmp_path) == 0, "a process was left"


# A child that runs until the test writes to its stdin.
_READS = 'import sys; print("up", flush=True); sys.stdin.readline(); print("answered", flush=True)'


async def _end_of_shell(machine: Machine) -> None:
    """Ends the container's main process, and returns when the spawner has reaped it."""
    await machine.runtime.signal("p/main/1", signal.SIGTERM)

    async def refusal() -> str:
        try:
            await machine.runtime.exec_sync("p/main/1", ["true"], 100)
        except RuntimeFailure as error:
            return str(error)
        return ""

    await until(refusal, lambda why: "has ended" in why or "no such container" in why)


def _wrapped(after: str) -> list[str]:
    # A shell gives background programs /dev/null as stdin, unless it is redirected.
    return ["sh", "-c", f"exec 3<&0; python3 -c '{_READS}' <&3 & {after}"]


@pytest.mark.parametrize("after", ["wait", "wait; echo cleanup"])
async def test_children_of_a_shell_keep_the_grace_period_when_the_stop_signal_kills_the_shell(
    machine: Machine, after: str
) -> None:
    await machine.start("p", _wrapped(after), stdin=True)
    await machine.until_said("p", "up")
    await _end_of_shell(machine)
    request = await machine.runtime.attach("p/main/1")
    os.write(request, b"a request\n")
    os.close(request)
    found = await machine.exit()
    assert (found.code, found.signal) == (143, 15)
    assert machine.said("p") == "up\nanswered"


async def test_kill_ends_what_survived_the_stop_signal(machine: Machine) -> None:
    # Shells that wait for input that never comes.
    await machine.start(
        "p", ["sh", "-c", "exec 3<&0; (read a) <&3 & (read b) <&3 & echo up; wait"], stdin=True
    )
    await machine.until_said("p", "up")
    await _end_of_shell(machine)
    assert (await machine.runtime.stats("p"))["p/main/1"].processes == 2
    await machine.runtime.kill("p/main/1")
    assert (await machine.exit()).code == 143


@pytest.mark.parametrize("command", ["echo up; sleep 1000; echo", "while echo up; do sleep 1000; done"])
async def test_a_shell_that_only_waits_ends_at_once(machine: Machine, command: str) -> None:
    await machine.start("p", ["sh", "-c", command])
    await machine.until_said("p", "up")
    await machine.runtime.signal("p/main/1", signal.SIGTERM)
    assert (await machine.exit()).code == 143


@pytest.mark.parametrize(
    "command",
    [
        # It handles the signal and exits itself.
        "trap 'exit 3' TERM; sleep 1000 & echo up; wait",
        # It was not asked to stop.
        "sleep 1000 & echo up; read line; kill -TERM $$",
    ],
)
async def test_a_container_ends_when_its_main_process_exits(machine: Machine, command: str) -> None:
    await machine.start("p", ["sh", "-c", command], stdin=True)
    await machine.until_said("p", "up")
    if "read" in command:
        await machine.runtime.close_stdin("p/main/1")
    else:
        await machine.runtime.signal("p/main/1", signal.SIGTERM)
    assert (await machine.exit()).code in (3, 143)
    assert [pid for pid in machine.processes() if comm(pid) != "orchestra-pause"] == []


async def test_an_open_exec_session_does_not_delay_the_end(machine: Machine) -> None:
    await machine.start("p", ["sleep", "1000"])
    made = await machine.runtime.exec("p/main/1", ["sleep", "1000"], CommandStreams())
    await machine.runtime.signal("p/main/1", signal.SIGTERM)
    assert (await machine.exit()).code == 143
    for fd in made.streams:
        os.close(fd)


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as found:
        yield found


def _wrapper(name: str, place: Path) -> core.Pod:
    """A shell that runs a server, which ends 0.2 s after the shell. Both write to a volume when they end."""
    # A manifest's $$ reaches the shell as $.
    wanted = pod(
        name, ["sh", "-c", 'rm -f "$VOLUME_D/sick"; (echo up >>"$VOLUME_D/f"; while kill -0 $$$$; do sleep 0.05; done; '
        'sleep 0.2; echo answered >>"$VOLUME_D/f"); echo cleanup'], grace=60,
    )  # fmt: skip
    wanted.spec.volumes.add(name="d").volumeSource.hostPath.path = str(place)
    wanted.spec.containers[0].volumeMounts.add(name="d", mountPath="/d")
    return wanted


@pytest.mark.parametrize("isolation", exhaustive_except(ISOLATIONS[-1:], ISOLATIONS))
@pytest.mark.parametrize("way", ["deletion", "hook", "liveness"])
async def test_a_server_started_by_a_shell_has_its_grace_period(
    master: Master, tmp_path: Path, isolation: str, way: str
) -> None:
    said = tmp_path / "said"
    said.mkdir()
    async with running(settings(master, tmp_path, runtime=isolation)):
        wanted = _wrapper("wrapped", said)
        main = wanted.spec.containers[0]
        if way == "hook":
            main.lifecycle.preStop.exec.command.extend(["sh", "-c", 'echo hook >>"$VOLUME_D/f"'])
        if way == "liveness":
            main.livenessProbe.handler.exec.command.extend(["sh", "-c", '! [ -e "$VOLUME_D/sick" ]'])
            main.livenessProbe.periodSeconds = main.livenessProbe.failureThreshold = 1
            main.livenessProbe.initialDelaySeconds, main.livenessProbe.timeoutSeconds = 1, 60
        (said / "f").touch()
        await master.client.create(wanted)
        await until((said / "f").read_text, lambda found: "up" in found)
        if way == "liveness":
            (said / "sick").touch()
            await until((said / "f").read_text, lambda found: found.count("up") == 2)
        await deleted(master, "wrapped")
    once = ["up", *(["hook"] if way == "hook" else []), "answered"]
    assert (said / "f").read_text().split() == (once * 2 if way == "liveness" else once)
