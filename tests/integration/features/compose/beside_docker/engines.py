"""Runs a scenario on one engine, and compares what two engines have printed."""

import asyncio
import contextlib
import os
import re
import signal
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tests.images import Registry, busybox, layer
from tests.integration.features.compose.beside_docker.scenarios import HERE, Difference, Scenario
from tests.waiting import DEADLINE_SECONDS

_LOG_LINE = re.compile(r"(\S+) +\| ?(.*)")
_ABSENT = "absent"
_CLEAN_UP = """for file in compose.yaml */compose.yaml; do
    [ ! -f "$file" ] || compose -f "$file" --profile '*' down --volumes --remove-orphans --timeout 0
done"""


@dataclass(frozen=True)
class Engine:
    """Docker or Orchestra."""

    # The parent of its projects' folders.
    folder: Path
    # They include COMPOSE, the words of its command.
    variables: Mapping[str, str]


@dataclass
class Outcome:
    """What a scenario has printed on one engine."""

    # By step, and then by aspect.
    values: dict[str, dict[str, str]] = field(default_factory=dict)
    # The standard error of all steps. It is not compared, because each engine has its own words.
    messages: str = ""
    # About the step that has failed and ended the scenario, or "".
    failure: str = ""


def publish_images(registry: Registry) -> None:
    """Pushes `probe`, and `settings`, which has each setting that a Compose file can override."""
    scripts = {f"/bin/{name}": HERE / f"{name}.sh" for name in ("probe", "reach")}
    files = {"/srv/seeded": (0o750, 101), "/srv/seeded/from-image": "image", "/home/work": (0o755, 999)}
    layers = [busybox(), layer(scripts | files)]
    registry.push("library/probe:latest", layers, {"Cmd": ["probe"], "Env": ["PATH=/bin"]})
    settings = {
        "Entrypoint": ["probe", "from-entrypoint"],
        "Cmd": ["from-cmd", "/srv/seeded"],
        "Env": ["PATH=/bin", "KEPT=image", "REPLACED=image"],
        "User": "redis",
        "WorkingDir": "/home/work",
        "Volumes": {"/srv/seeded": {}},
        "StopSignal": "SIGUSR1",
    }
    registry.push("library/settings:latest", layers, settings)


async def run_scenario(engine: Engine, scenario: Scenario) -> Outcome:
    folder = engine.folder / scenario.name
    for name, file in scenario.files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(file.text)
        os.chown(path, file.uid, file.gid)
        path.chmod(file.mode)
    outcome = Outcome()
    try:
        for name, script in scenario.steps.items():
            status, output, messages = await _run_script(engine, folder, script)
            outcome.values[name] = aspects_of(output)
            outcome.messages += f"--- {name}\n{messages}"
            if status != 0:
                outcome.failure = f"the step {name} has the status {status} in {folder}: {messages}"
                break
    finally:
        print(f"=== The standard error in {folder}\n{outcome.messages}")
        await _run_script(engine, folder, _CLEAN_UP)
    return outcome


async def _run_script(engine: Engine, folder: Path, script: str) -> tuple[int, str, str]:
    """Returns the exit status, the standard output and the standard error. A failed command ends the script."""
    namespaces = " ".join(os.readlink(f"/proc/self/ns/{kind}") for kind in ("ipc", "net", "pid", "uts"))
    variables = {
        "PYTHON": sys.executable,
        "HOST_NAMESPACES": namespaces,
        "DEADLINE_SECONDS": str(DEADLINE_SECONDS),
    }
    process = await asyncio.create_subprocess_exec(
        *("bash", "-e", "-o", "pipefail", "-c", f". {HERE / 'steps.sh'}\n{script}"),
        cwd=folder,
        env={**os.environ, **engine.variables, **variables},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,
    )
    try:
        async with asyncio.timeout(2 * DEADLINE_SECONDS):
            output, messages = await process.communicate()
    except TimeoutError:
        raise AssertionError(f"this step did not end in {folder}: {script}") from None
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    text = output.decode(errors="backslashreplace").replace(str(folder), "FOLDER")
    return await process.wait(), text, messages.decode(errors="replace")


def aspects_of(output: str) -> dict[str, str]:
    """Splits a step's output into aspects, so that one known difference does not hide the other lines."""
    lines: dict[str, list[str]] = {}
    for line in output.splitlines():
        logged = _LOG_LINE.fullmatch(line)
        prefix, text = (f"{logged[1]} ", logged[2]) if logged else ("", line)
        aspect, colon, value = text.partition(": ")
        if not colon:
            aspect = "output"
            value = text
        lines.setdefault(prefix + aspect, []).append(value.strip())
    return {aspect: "; ".join(values) for aspect, values in lines.items()}


def differences_of(scenario: Scenario, orchestra: Outcome, docker: Outcome) -> Iterator[Difference]:
    """Yields the differences in the steps that both engines have taken."""
    for (step, ours), theirs in zip(orchestra.values.items(), docker.values.values(), strict=False):
        for aspect in sorted(ours.keys() | theirs.keys()):
            if ours.get(aspect) != theirs.get(aspect):
                yield Difference(
                    scenario.name, step, aspect, ours.get(aspect, _ABSENT), theirs.get(aspect, _ABSENT)
                )
