"""Runs the same Compose projects and commands on Docker and on Orchestra, and compares what they print.

Each difference has to be listed in `differences.yaml`. README.md explains how to add a scenario.
"""

import asyncio
import re
import sys
from pathlib import Path

import pytest
import pytest_asyncio

from tests.docker_engine import docker_engine, needs_docker
from tests.integration.clusters import PATIENT_COMMAND
from tests.integration.features.compose.beside_docker.engines import (
    Engine,
    differences_of,
    publish_images,
    run_scenario,
)
from tests.integration.features.compose.beside_docker.scenarios import read_known_differences, read_scenarios
from tests.integration.features.compose.site import open_site
from tests.needs import needs, needs_pod_network

pytestmark = [needs_docker, needs_pod_network, needs("busybox"), pytest.mark.asyncio(loop_scope="module")]

_SCENARIOS = [
    pytest.param(each, id=each.name, marks=[pytest.mark.exhaustive] if each.is_exhaustive else [])
    for each in read_scenarios()
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def engines(tmp_path_factory):
    """Orchestra and Docker. They share the machine's ports, so each has its own $PORT."""
    root = tmp_path_factory.mktemp("engines")
    command = f"{Path(sys.executable).with_name('orchestra')} {PATIENT_COMMAND} compose"
    async with open_site(root) as site:
        publish_images(site.registry)
        with docker_engine(root / "dockerd", mirror=site.registry.address) as docker:
            yield (
                Engine(root / "orchestra", {"COMPOSE": command, "PORT": "8081"}),
                Engine(
                    root / "docker",
                    {"COMPOSE": "docker-compose --progress quiet", "PORT": "8082", **docker.environment},
                ),
            )


@pytest.mark.parametrize("scenario", _SCENARIOS)
async def test_only_the_known_differences_show(engines, scenario):
    async with asyncio.TaskGroup() as group:
        runs = [group.create_task(run_scenario(engine, scenario)) for engine in engines]
    orchestra, docker = (run.result() for run in runs)

    known = read_known_differences()
    found = list(differences_of(scenario, orchestra, docker))
    problems = [each.failure for each in (orchestra, docker) if each.failure]
    problems += [f"not listed: {each}" for each in found if not any(entry.covers(each) for entry in known)]
    for entry in known:
        if entry.seen_in != scenario.name:
            continue
        if not entry.depends_on_machine and not any(map(entry.covers, found)):
            problems.append(f"listed, but gone: {entry.reason}")
        if not re.search(entry.warning, orchestra.messages):
            problems.append(f"Orchestra does not warn of it: {entry.reason}")
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)
