"""Sends the same requests through Orchestra and Traefik, and compares both with a recording of ingress-nginx.

All three are configured from the same Ingress objects, and nothing of a peer's configuration comes from
Orchestra's translation. The scenarios are in `scenarios/`, and ingress-nginx's answers in `recorded/`.

Every difference from ingress-nginx has to be listed in `differences.yaml`. Traefik only imitates
ingress-nginx, so where the two disagree about a header or a body, ingress-nginx decides. A difference from
Traefik in the `_OUTCOME` of a request has to be listed even then.

The proxies and the pods use ports such as 80, which are free in the test's own network namespace.
"""

import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from scripts.comparisons.chart_report import haproxy_version
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import PLAIN, SECURE, new_rig, pem
from tests.integration.features.ingress.peers.backends import running_backends
from tests.integration.features.ingress.peers.objects import (
    addresses_of,
)
from tests.integration.features.ingress.peers.observations import Observation, differing_aspects
from tests.integration.features.ingress.peers.peers import running_traefik, wait_until_serving
from tests.integration.features.ingress.peers.recordings import read_recording
from tests.integration.features.ingress.peers.tables import (
    TABLES,
    Observations,
    Table,
    manifests_of,
    services_among,
)
from tests.needs import needs, needs_root
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.variants import exhaustive_except

pytestmark = [needs_root, needs("haproxy", "traefik")]
_HERE = Path(__file__).parent
_OUTCOME = re.compile(r"status|statuses|backends|header location|\w+: (method|target)")


def _matches(pattern: object, value: object) -> bool:
    """Whether a regular expression of `differences.yaml` matches an observed value."""
    text = "; ".join(map(str, value)) if isinstance(value, list) else str(value)
    return re.fullmatch(str(pattern), text) is not None


@dataclass
class Difference:
    """One aspect of a request in which Orchestra and a peer differ."""

    scenario: str
    request: str
    aspect: str
    ours: object
    theirs: object
    # All aspects of the request through Orchestra.
    observation: Observation

    def __str__(self) -> str:
        values = f"Orchestra {self.ours!r}, peer {self.theirs!r}"
        return f"{self.scenario}: {self.request[:100]}\n    {self.aspect}: {values}"

    def is_listed_in(self, where: dict) -> bool:
        """`where` is that field of an entry in `differences.yaml`."""
        return (
            self.scenario == where.get("scenario", self.scenario)
            and any(part in self.request for part in where.get("requests", [""]))
            and _matches(where["aspects"], self.aspect)
            and _matches(where.get("ours", ".*"), self.ours)
            and _matches(where.get("theirs", ".*"), self.theirs)
            and all(_matches(it, self.observation.get(name)) for name, it in where.get("given", {}).items())
        )


async def _observe_all(folder: Path, table: Table) -> dict[str, Observations]:
    """Returns the observations of Orchestra, and those of Traefik if it takes part."""
    objects = table.objects()
    async with contextlib.AsyncExitStack() as stack:
        traefik = None
        # Traefik does not read ingress-nginx's global settings.
        if not table.settings:
            traefik = await stack.enter_async_context(
                running_traefik(folder / "traefik", manifests_of(objects))
            )
        journal = await stack.enter_async_context(running_backends())
        rig = await stack.enter_async_context(new_rig(folder))
        rig.ports = {front.name: front.port for front in (PLAIN, SECURE)}
        for service in services_among(objects):
            rig.set_endpoints(service.metadata.name, *((each, 80) for each in addresses_of(service)))
        settings = global_settings(**table.settings)
        problems = await serve(rig, settings, *objects, default_certificate=pem("default"))
        print("Orchestra reports these problems:", *problems, sep="\n")
        observed = {"orchestra": await table.play("orchestra", journal)}
        if traefik:
            await wait_until_serving("traefik", traefik, folder / "traefik/log", table.probe)
            observed["traefik"] = await table.play("traefik", journal)
        return observed


def _differences(observed: dict[str, Observations], peer: str) -> list[Difference]:
    found = []
    for key, theirs in observed[peer].items():
        ours = observed["orchestra"][key]
        scenario, _, request = key
        for aspect in differing_aspects(ours, theirs):
            nginx_decides = observed["nginx"][key].get(aspect) != theirs.get(aspect)
            if peer == "nginx" or (nginx_decides and _OUTCOME.fullmatch(aspect)):
                values = ours.get(aspect), theirs.get(aspect)
                found.append(Difference(scenario, request, aspect, *values, observation=ours))
    return found


def _is_due(where: dict, table: Table) -> bool:
    """Whether a listed difference has to show in the scenarios of this table."""
    fixed_in = tuple(map(int, where.get("before haproxy", "99").split(".")))
    return where.get("scenario", where.get("seen in")) in table.scenarios and haproxy_version() < fixed_in


def _complaints(differences: list[Difference], listed: list[dict], table: Table) -> Iterator[str]:
    """Yields the differences that are not listed, and the listed ones that are gone."""
    for each in differences:
        if not any(each.is_listed_in(entry["where"]) for entry in listed):
            yield str(each)
    for where in (entry["where"] for entry in listed if _is_due(entry["where"], table)):
        for part in where.get("requests", [""]):
            if not any(each.is_listed_in(where | {"requests": [part]}) for each in differences):
                yield f"this listed difference is gone: {part} {where}"


def test_a_listed_difference_cannot_hide_another_one():
    listed = yaml.safe_load((_HERE / "differences.yaml").read_text())
    # An entry without Orchestra's value would accept any regression in that aspect.
    assert [entry for entry in listed["nginx"] if "ours" not in entry["where"]] == []
    # An entry that names an unknown scenario would never be reported as gone.
    wheres = [entry["where"] for entries in listed.values() for entry in entries]
    named = {where[key] for where in wheres for key in ("scenario", "seen in") if key in where}
    assert named <= {scenario for name in TABLES for scenario in Table(name).scenarios}


@pytest.mark.parametrize("name", TABLES)
def test_each_request_is_recorded(name):
    assert list(read_recording(name)) == Table(name).requests(), "record again: see scenarios/README.md"


@pytest.mark.parametrize("name", exhaustive_except(["routing"], TABLES))
async def test_orchestra_differs_from_its_peers_only_as_listed(name, tmp_path, monkeypatch):
    # HAProxy buffers request bodies here.
    monkeypatch.setenv("VOLUME_SPOOL", str(tmp_path))
    table = Table(name)
    listed = yaml.safe_load((_HERE / "differences.yaml").read_text())
    observed = {"nginx": read_recording(name), **await _observe_all(tmp_path, table)}
    complaints = [
        f"{peer}: {each}"
        for peer in sorted(observed.keys() - {"orchestra"})
        for each in _complaints(_differences(observed, peer), listed[peer], table)
    ]
    if complaints:
        pytest.fail("\n".join(complaints), pytrace=False)
