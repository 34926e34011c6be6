"""Gives every flag of every verb invalid values: the error must name the mistake, and never be a crash."""

import asyncio
import io
import random
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli import main
from orchestra.cli.command import Command
from orchestra.cli.daemons import agent
from orchestra.cli.daemons import master_flags as master
from orchestra.cli.flags import GLOBAL_FLAGS, Flag
from tests.integration.api_master import serving
from tests.variants import exhaustive_except
from tests.waiting import DEADLINE_SECONDS

SEED = 1
VALUES_EACH = 3
PROCESSES = ("up", "down", "install", "uninstall", "master", "agent", "service")

NUMBERS = ("-1", "0", "99999999999", "9" * 25, "9" * 5000, "-" + "9" * 400, "nan", "inf", "1e999", "٣", "²")
BYTES = ("\udcff", "a=\udcff", "k\udcff=v", "ü" * 300, "x" * 70_000, "a\nb", "\x1b[31m", "a\x7f")
WORDS = (
    "", " ", "a=b", "=", ",", ":", "/", "..", "{", "{.a[", "[", "'", '"', '"a,b', "a/b/c/d", "cm/u", "%s", "9" * 400 + "h",
    "2026-13-45T99:99:99Z", "a in (", "!", "jsonpath", "jsonpath={.a[" + "9" * 5000 + "]}=1", "jsonpath={.a[?(@.b==",
    "custom-columns=A", "custom-columns=A:.x[", "custom-columns-file=/", "condition=", "condition==",
)  # fmt: skip
VALUES = (*NUMBERS, *BYTES, *WORDS)

# Valid lines to add flags to. %d becomes a new number each time.
LINES = {
    "get": "get pods",
    "describe": "describe cm u",
    "delete": "delete cm none",
    "edit": "edit cm u",
    "label": "label cm u a=b --overwrite",
    "annotate": "annotate cm u a=b --overwrite",
    "patch": "patch cm u -p {}",
    "scale": "scale deploy/d --replicas=0",
    "wait": "wait cm/u --for=jsonpath={.data.a}=b",
    "explain": "explain pods",
    "expose": "expose deploy/d --port=80 --name=e%d",
    "run": "run r%d -- true",
    "logs": "logs p",
    "exec": "exec p -- true",
    "attach": "attach p",
    "debug": "debug p -- true",
    "cp": "cp p:/a there",
    "port-forward": "port-forward p 80",
    "apply": "apply -f m.yaml",
    "create": "create -f m.yaml",
    "diff": "diff -f m.yaml",
    "replace": "replace -f m.yaml",
    "cordon": "cordon none",
    "uncordon": "uncordon none",
    "drain": "drain none",
    "taint": "taint node none a=b:NoSchedule",
    "top": "top pod",
    "completion": "completion bash",
    "rollout status": "rollout status deploy/d --watch=false",
    "snapshot keys": "snapshot keys saved.keys",
    "snapshot list": "snapshot list .",
    "snapshot restore": "snapshot restore m.yaml --data-dir=restored",
    "snapshot save": "snapshot save saved",
    "snapshot status": "snapshot status m.yaml",
    "member add": "member add m9 --peer-addresses=127.0.0.1:1",
}
DEPLOYMENTS = {f"rollout {verb}" for verb in ("history", "undo", "pause", "resume", "restart")}
ARGUMENTS = {
    "config set-context",
    "config use-context",
    "config delete-context",
    "member remove",
    "member promote",
}
MANIFEST = "{apiVersion: v1, kind: ConfigMap, metadata: {name: u}, data: {a: b}}"


def commands(verb: str) -> Iterator[Command]:
    """A verb and its subcommands."""

    def inside(command: Command) -> Iterator[Command]:
        # A standalone subcommand of an ordinary verb, such as `mesh request`, would change this machine.
        if command.run is not None or (command.run_standalone is not None and verb in PROCESSES):
            yield command
        for sub in command.commands:
            yield from inside(sub)

    yield from inside(main.find_command([verb])[0])


def line_of(command: Command) -> str:
    if command.name in LINES:
        return LINES[command.name]
    if command.name in DEPLOYMENTS:
        return f"{command.name} deploy/d"
    return (
        f"{command.name} x%d"
        if command.name.startswith("create") or command.name in ARGUMENTS
        else command.name
    )


def absurd(verb: str, values_of_global_flags: int = VALUES_EACH) -> Iterator[list[str]]:
    """Command lines of a verb, each with one mistake. All commands share the global flags, so fewer values may do."""
    chance = random.Random(f"{SEED} {verb}")
    count = 0
    for command in commands(verb):
        # A made-up server name would be looked up.
        flags: list[Flag | None] = [
            f for f in (*command.flags, *GLOBAL_FLAGS) if f.name not in ("server", "help", "v")
        ]
        for flag in (*flags, None):
            values = chance.sample(VALUES, VALUES_EACH)
            for value in values[:values_of_global_flags] if flag in GLOBAL_FLAGS else values:
                count += 1
                words = line_of(command).replace("%d", str(count)).split()
                at = words.index("--") if "--" in words else len(words)
                words.insert(at, value if flag is None else f"--{flag.name}={value}")
                yield words


@pytest.mark.parametrize("verb", [verb for verb in main.VERBS if verb not in PROCESSES])
@pytest.mark.parametrize("values_of_global_flags", exhaustive_except([1], [1, VALUES_EACH]))
async def test_no_command_line_crashes(
    verb: str, values_of_global_flags: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    monkeypatch.setenv("EDITOR", "true")
    (tmp_path / "m.yaml").write_text(MANIFEST)
    async with serving() as server:

        async def typed(words: list[str]) -> tuple[int, str]:
            at = words.index("--") if "--" in words else len(words)
            err = io.StringIO()
            line = [*words[:at], "--server", server.address, *words[at:]]
            async with asyncio.timeout(DEADLINE_SECONDS):
                return await main.run(line, out=io.StringIO(), err=err), err.getvalue()

        for made in ("create -f m.yaml", "create deploy d --replicas=0 -- sleep 1", "run p -- sleep 1"):
            assert await typed(made.split()) == (0, "")
        for words in absurd(verb, values_of_global_flags):
            code, said = await typed(words)
            assert code in (0, 1, 2), (words, said)
            assert "defect of orchestra" not in said, (words, said)


@pytest.mark.parametrize("verb", ["master", "agent"])
def test_no_process_crashes_on_invalid_flags(verb: str) -> None:
    for words in absurd(verb):
        line = main.parse_command_line(words, out=io.StringIO(), err=io.StringIO())
        if isinstance(line, int):
            assert line == 2
            continue
        with suppress(OrchestraError):
            if verb == "master":
                master.settings_of(line.session.options, line.session.given_flags)
            else:
                agent.settings_of(line.session.options, line.session.given_flags)
