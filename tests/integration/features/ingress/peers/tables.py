"""Reads a table, which is a file of `scenarios/`, and plays it against a proxy."""

from pathlib import Path

import yaml
from google.protobuf.message import Message

from orchestra.objects.codec import to_manifest
from orchestra.pb import core
from tests.integration.features.ingress.peers.backends import Received
from tests.integration.features.ingress.peers.objects import (
    as_text,
    endpoint_slice,
    scenario_objects,
    shared_objects,
)
from tests.integration.features.ingress.peers.observations import Observation, observe
from tests.integration.features.ingress.peers.peers import ADDRESSES

_FOLDER = Path(__file__).with_name("scenarios")
TABLES = sorted(path.stem for path in _FOLDER.glob("*.yaml"))
# By the scenario, the request's position in it, and the request.
Observations = dict[tuple[str, int, str], Observation]


class Table:
    def __init__(self, name: str) -> None:
        content = yaml.safe_load((_FOLDER / f"{name}.yaml").read_text())
        self.scenarios: dict[str, dict] = content["scenarios"]
        self.settings = {key: as_text(value) for key, value in content.get("settings", {}).items()}
        self.probe: str = content.get("probe", "https:///")

    def requests(self) -> list[tuple[str, int, str]]:
        """Returns the keys of the table's `Observations`."""
        return [(name, *it) for name, each in self.scenarios.items() for it in enumerate(each["requests"])]

    def objects(self) -> list[Message]:
        """Returns the objects of all scenarios, each one younger than the one before it."""
        objects = list(shared_objects())
        for name, scenario in self.scenarios.items():
            objects += scenario_objects(name, scenario["ingresses"])
        # ingress-nginx takes in the Ingresses one by one. Once it serves the last one, it has them all.
        objects += scenario_objects("ready", [{"tls": True}])
        for number, each in enumerate(objects, 1):
            each.metadata.creationTimestamp.seconds = number
            each.metadata.uid = str(number)
        return objects

    async def play(self, proxy: str, journal: list[Received]) -> Observations:
        observations: Observations = {}
        for name, scenario in self.scenarios.items():
            if proxy != "traefik" or scenario.get("traefik", True):
                requests = scenario["requests"]
                seen = await observe(ADDRESSES[proxy], name, requests, journal)
                observations |= {(name, *key): it for key, it in zip(enumerate(requests), seen, strict=True)}
        return observations


def services_among(objects: list[Message]) -> list[core.Service]:
    return [each for each in objects if isinstance(each, core.Service)]


def manifests_of(objects: list[Message]) -> list[dict]:
    """Returns what a peer reads from its API server."""
    return [*map(to_manifest, objects), *map(endpoint_slice, services_among(objects))]
