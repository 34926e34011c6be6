"""Writes `flags.txt` and `api.binpb` into the folder that is its argument.

It describes the Orchestra that it imports, so it runs with the release's code in PYTHONPATH.
"""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import orchestra
from orchestra.cli.command import Command
from orchestra.cli.flags import GLOBAL_FLAGS, Flag
from orchestra.cli.main import VERBS, find_command

_CODE = Path(orchestra.__file__).parents[1]
_SAMPLES = {"string": "text", "bool": "true", "int": "3", "duration": "90s", "list": "a,b", "array": "text", "level": "2"}  # fmt: skip


def _forms(flag: Flag) -> str:
    value = flag.choices[0] if flag.choices else _SAMPLES[flag.type]
    stands_alone = flag.type in ("bool", "level") or flag.implied_value is not None
    spellings = [f"--{flag.name}", f"-{flag.short}"] if flag.short else [f"--{flag.name}"]
    separate = spellings if stands_alone else [f"{each} {value}" for each in spellings]
    return " | ".join([f"--{flag.name}={value}", *separate])


def _command_lines(command: Command) -> Iterator[str]:
    yield command.name
    for flag in command.flags:
        yield f"{command.name} | {_forms(flag)}"
    for subcommand in command.commands:
        yield from _command_lines(subcommand)


def _flag_lines() -> Iterator[str]:
    for flag in GLOBAL_FLAGS:
        yield f"version | {_forms(flag)}"
    for verb in VERBS:
        yield from _command_lines(find_command([verb])[0])


def main(folder: Path) -> None:
    (folder / "flags.txt").write_text("\n".join(_flag_lines()) + "\n")
    protos = _CODE / "protos"
    options = f"-I{protos}", f"--descriptor_set_out={folder / 'api.binpb'}"
    subprocess.run(
        [sys.executable, "-m", "grpc_tools.protoc", *options, *sorted(protos.rglob("*.proto"))], check=True
    )


if __name__ == "__main__":
    main(Path(sys.argv[1]))
