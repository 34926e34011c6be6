"""Compares Orchestra's reading of Compose files with that of `docker compose config`, which needs no engine.

`./scripts/compose-compare FOLDER...` runs it on every file named *compose*.yaml or *compose*.yml below the folders.
The programs agree if they print the same data, or if both refuse the file. An override file is read
together with its main file, and a project with profiles is read again with all of them.
With `--convert` it converts the projects to Kubernetes objects instead, and counts the warnings and errors.
tests/integration/features/compose/test_loader.py calls `compare` for its own files.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.result import Level
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.disk_files import DiskFiles
from orchestra.features.compose.loading import DiskReader, load_project
from orchestra.features.compose.project import ComposeError, Project
from orchestra.features.compose.rendering import render_json, render_yaml
from orchestra.objects.pods.network import POLICIES_ENFORCED
from orchestra.pb import core
from scripts.installer.programs import search_path

FORMATS = ("json", "yaml")
_COMPOSE_FILE = re.compile(r".*compose.*\.ya?ml", re.IGNORECASE)
# Neither program sees the caller's variables, so that the result is the same everywhere.
_ENVIRONMENT = {"HOME": "/home/user"}
# What a difference shows for a key that only the other program prints.
_ABSENT = "(absent)"


@dataclass(frozen=True)
class Invocation:
    """The flags, working directory and environment of one `docker compose config`."""

    directory: Path
    files: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    name: str | None = None
    project_directory: str | None = None
    environment: Mapping[str, str] = field(default_factory=dict)

    def options(self) -> list[str]:
        values = {
            "file": self.files,
            "env-file": self.env_files,
            "profile": self.profiles,
            "project-name": [self.name],
            "project-directory": [self.project_directory],
        }
        return [f"--{option}={value}" for option, given in values.items() for value in given if value]


@dataclass(frozen=True)
class Comparison:
    # Docker Compose's message if it refuses the project, and otherwise "".
    refusal: str
    differences: list[str]


def load(invocation: Invocation) -> Project:
    return load_project(
        invocation.files,
        reader=DiskReader(str(invocation.directory)),
        environment={**_ENVIRONMENT, **invocation.environment},
        project_directory=invocation.project_directory,
        name=invocation.name,
        env_files=invocation.env_files,
        profiles=invocation.profiles,
        services=invocation.services,
    )


def _run_docker_compose(invocation: Invocation, output_format: str) -> subprocess.CompletedProcess[str]:
    program = shutil.which("docker-compose", path=search_path())
    if program is None:
        sys.exit("docker-compose is missing: run ./scripts/install docker-compose")
    return subprocess.run(
        [program, *invocation.options(), "config", f"--format={output_format}", *invocation.services],
        cwd=invocation.directory,
        # Docker Compose would download the files that an `include` names by URL.
        env={
            **_ENVIRONMENT,
            **invocation.environment,
            "COMPOSE_EXPERIMENTAL_GIT_REMOTE": "0",
            "COMPOSE_EXPERIMENTAL_OCI_REMOTE": "0",
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        timeout=120,
        check=False,
    )


def parse_output(text: str, output_format: str) -> Any:
    """Parses what either program has printed. YAML's scalars stay strings, since parsers disagree about them."""
    data = (
        json.loads(text)
        if output_format == "json"
        else yaml.load(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    )
    for service in data["services"].values():
        # Docker Compose prints this key although it has merged the files into `labels`.
        service.pop("label_file", None)
    return data


def differences(ours: Any, theirs: Any, path: str = "") -> Iterator[str]:
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in sorted(ours.keys() | theirs.keys()):
            yield from differences(ours.get(key, _ABSENT), theirs.get(key, _ABSENT), f"{path}.{key}")
    elif isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        for index, (our_item, their_item) in enumerate(zip(ours, theirs, strict=True)):
            yield from differences(our_item, their_item, f"{path}[{index}]")
    elif ours != theirs or isinstance(ours, bool) != isinstance(theirs, bool):
        yield f"{path.removeprefix('.')}: Orchestra has {ours!r}, and Docker Compose {theirs!r}"


def compare(invocation: Invocation, formats: tuple[str, ...] = FORMATS) -> Comparison:
    found = []
    try:
        model = load(invocation).model
        our_refusal = ""
    except ComposeError as error:
        our_refusal = str(error)
    for output_format in formats:
        result = _run_docker_compose(invocation, output_format)
        if result.returncode != 0:
            lines = [line for line in result.stderr.splitlines() if line and "level=warning" not in line]
            refusal = lines[0] if lines else f"exit status {result.returncode}"
            return Comparison(refusal, [] if our_refusal else [f"only Docker Compose refuses it: {refusal}"])
        if our_refusal:
            return Comparison("", [f"only Orchestra refuses it: {our_refusal}"])
        ours = render_json(model) if output_format == "json" else render_yaml(model)
        parsed = (parse_output(ours, output_format), parse_output(result.stdout, output_format))
        found += [f"{output_format}: {difference}" for difference in differences(*parsed)]
    return Comparison("", found)


def invocations(file: Path) -> Iterator[Invocation]:
    """Yields an invocation for a file, and a second one with all profiles if the project may have any."""
    files = (file.name,)
    main_name = file.name.replace(".override", "")
    if main_name != file.name and file.with_name(main_name).exists():
        files = (main_name, file.name)
    yield Invocation(file.parent, files)
    if re.search(rb"\bprofiles:|\binclude:|\bextends:", file.read_bytes()):
        yield Invocation(file.parent, files, profiles=("*",))


def compose_files(folder: Path) -> list[Path]:
    return sorted(
        path for path in folder.resolve().rglob("*") if _COMPOSE_FILE.fullmatch(path.name) and path.is_file()
    )


def _ready_node(name: str) -> core.Node:
    node = core.Node()
    node.metadata.name = name
    node.metadata.labels.update(
        {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"}
    )
    for condition in ("Ready", POLICIES_ENFORCED):
        node.status.conditions.add(type=condition, status="True")
    return node


def print_conversions(files: list[Path]) -> None:
    """Converts each project for an empty cluster on this machine and for a remote one, and prints the outcomes."""
    projects = []
    for file in files:
        with contextlib.suppress(ComposeError):
            projects.append(load(next(invocations(file))))
    print(f"{len(files)} files, of which {len(projects)} load")
    empty_cluster = Target(existing=[], files=DiskFiles(), salt="fixed")
    targets = {
        "this machine": replace(empty_cluster, nodes=[_ready_node("n1")], local_nodes=["n1"]),
        "a remote cluster": replace(empty_cluster, nodes=[_ready_node("n1"), _ready_node("n2")]),
    }
    for title, target in targets.items():
        outcomes = Counter[Level]()
        # By level and key: the number of projects with such a note, and an example.
        reasons = Counter[tuple[Level, str]]()
        examples: dict[tuple[Level, str], str] = {}
        for project in projects:
            notes = [note for note in convert(project, target).notes if note.level is not Level.INFO]
            levels = {note.level for note in notes}
            worst = next((each for each in (Level.ERROR, Level.WARNING) if each in levels), Level.INFO)
            outcomes[worst] += 1
            found = {}
            for note in notes:
                # The second step of a path is the name of a service, a volume or a network.
                path = note.problem.path
                found[note.level, ".".join(map(str, (*path[:1], *path[2:3])))] = note.problem.message
            reasons.update(found.keys())
            examples = found | examples
        print(
            f"For {title}: {outcomes[Level.INFO]} without warnings, {outcomes[Level.WARNING]} with warnings, "
            f"{outcomes[Level.ERROR]} refused"
        )
        for (level, key), count in reasons.most_common(12):
            print(f"{count:7}  {level:7}  {key}, such as: {examples[level, key][:90]}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="compose-compare", description=__doc__)
    parser.add_argument("folders", nargs="+", type=Path, metavar="FOLDER")
    parser.add_argument("--format", choices=FORMATS, help="compare only this output format, in half the time")
    parser.add_argument(
        "--refusals", action="store_true", help="also print the files that both programs refuse"
    )
    parser.add_argument("--convert", action="store_true", help="convert the projects, and count the notes")
    arguments = parser.parse_args()
    files = [file for folder in arguments.folders for file in compose_files(folder)]
    if not files:
        parser.error("there are no Compose files below these folders")
    if arguments.convert:
        print_conversions(files)
        return 0
    counts = Counter[str]()
    for file in files:
        results = [
            compare(each, (arguments.format,) if arguments.format else FORMATS) for each in invocations(file)
        ]
        found = dict.fromkeys(difference for result in results for difference in result.differences)
        if found:
            counts["different"] += 1
            print(os.path.relpath(file), *found, sep="\n    ")
        elif all(result.refusal for result in results):
            counts["refused"] += 1
            if arguments.refusals:
                print(f"{os.path.relpath(file)}\n    both refuse it: {results[0].refusal}")
        else:
            counts["equal"] += 1
    print(
        f"{len(files)} files: {counts['equal']} read identically, {counts['refused']} refused by both, {counts['different']} different"
    )
    return 1 if counts["different"] else 0


if __name__ == "__main__":
    sys.exit(main())
