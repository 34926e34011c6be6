"""Sends the same requests through Orchestra, ingress-nginx and Traefik, and compares what each side sees.

All three are configured from the same Ingress objects. The peers are the real programs (see `peers.py`), and
nothing of their configuration comes from Orchestra's translation. The scenarios are in `scenarios/`.

Every difference from ingress-nginx has to be listed in `differences.yaml`. Traefik only imitates
ingress-nginx, so where the two disagree about a header or a body, ingress-nginx decides. A difference from
Traefik in the `_OUTCOME` of a request has to be listed even then.

The proxies and the pods use ports such as 80, which are free in the test's own network namespace.
"""

import contextlib
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from orchestra.objects.codec import to_manifest
from orchestra.pb import core
from scripts.comparisons.chart_report import haproxy_version
from scripts.installer.programs import NGINX_HEADERS_MORE
from tests.integration.haproxy.ingresses import serve
from tests.integration.haproxy.rig import PLAIN, SECURE, new_rig, pem
from tests.integration.ingress_peers.backends import running_backends
from tests.integration.ingress_peers.clients import parse_request, send
from tests.integration.ingress_peers.objects import (
    addresses_of,
    as_text,
    endpoint_slice,
    scenario_objects,
    shared_objects,
)
from tests.integration.ingress_peers.observations import Observation, differing_aspects, observe
from tests.integration.ingress_peers.peers import ADDRESSES, running_nginx, running_traefik
from tests.needs import needs, needs_root
from tests.unit.control.edge.ingress.translating import global_settings
from tests.variants import exhaustive_except
from tests.waiting import until

pytestmark = [needs_root, needs("haproxy", "nginx", NGINX_HEADERS_MORE, "traefik")]
_HERE = Path(__file__).parent
_TABLES = sorted(path.stem for path in _HERE.glob("scenarios/*.yaml"))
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


async def _wait_until_serving(peer: str, process: subprocess.Popen, log: Path, probe: str | None) -> None:
    """Waits until `probe` gets its certificate and its backend. Without a probe, any response will do."""

    async def serves() -> bool:
        assert process.poll() is None, log.read_text()
        assert not re.search(r"\[emerg\]|init_by_lua error", log.read_text()), log.read_text()
        with contextlib.suppress(ConnectionError):
            outcome = await send(ADDRESSES[peer], parse_request("ready", probe or "/"))
            is_served = outcome.response is not None and outcome.response.get("served-by") == "a"
            return probe is None or (is_served and outcome.certificate == "CN=ready-0")
        return False

    await until(serves, seconds=60)


async def _observe_all(folder: Path, table: dict) -> dict[str, dict]:
    """Returns the observations of each proxy, by scenario and request."""
    settings = {name: as_text(value) for name, value in table.get("settings", {}).items()}
    scenarios = table["scenarios"]
    objects = [*shared_objects(), *scenario_objects("ready", [{"tls": True}])]
    for name, scenario in scenarios.items():
        objects += scenario_objects(name, scenario["ingresses"])
    for number, each in enumerate(objects, 1):
        each.metadata.creationTimestamp.seconds = number
        each.metadata.uid = str(number)
    services = [each for each in objects if isinstance(each, core.Service)]
    manifests = [*map(to_manifest, objects), *map(endpoint_slice, services)]
    async with contextlib.AsyncExitStack() as stack:
        # ingress-nginx comes first, because it starts only if port 80 is free on every address.
        peers = {
            "nginx": await stack.enter_async_context(running_nginx(folder / "nginx", manifests, settings))
        }
        await _wait_until_serving("nginx", peers["nginx"], folder / "nginx/log", None)
        # Traefik does not read ingress-nginx's global settings.
        if not settings:
            peers["traefik"] = await stack.enter_async_context(running_traefik(folder / "traefik", manifests))
        journal = await stack.enter_async_context(running_backends())
        rig = await stack.enter_async_context(new_rig(folder))
        rig.ports = {front.name: front.port for front in (PLAIN, SECURE)}
        for service in services:
            rig.set_endpoints(service.metadata.name, *((each, 80) for each in addresses_of(service)))
        problems = await serve(rig, global_settings(**settings), *objects, default_certificate=pem("default"))
        print("Orchestra reports these problems:", *problems, sep="\n")
        for name, process in peers.items():
            await _wait_until_serving(name, process, folder / name / "log", table.get("probe", "https:///"))
        observed: dict[str, dict] = {proxy: {} for proxy in ("orchestra", *peers)}
        for proxy, observations in observed.items():
            for name, scenario in scenarios.items():
                if proxy != "traefik" or scenario.get("traefik", True):
                    requests = scenario["requests"]
                    seen = await observe(ADDRESSES[proxy], name, requests, journal)
                    observations |= {
                        (name, *key): it for key, it in zip(enumerate(requests), seen, strict=True)
                    }
        return observed


def _differences(observed: dict[str, dict], peer: str) -> list[Difference]:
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


def _is_due(where: dict, table: dict) -> bool:
    """Whether a listed difference has to show in the scenarios of this table."""
    fixed_in = tuple(map(int, where.get("before haproxy", "99").split(".")))
    return where.get("scenario", where.get("seen in")) in table["scenarios"] and haproxy_version() < fixed_in


def _complaints(differences: list[Difference], listed: list[dict], table: dict) -> Iterator[str]:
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
    tables = [yaml.safe_load((_HERE / f"scenarios/{name}.yaml").read_text()) for name in _TABLES]
    wheres = [entry["where"] for entries in listed.values() for entry in entries]
    named = {where[key] for where in wheres for key in ("scenario", "seen in") if key in where}
    assert named <= {scenario for table in tables for scenario in table["scenarios"]}


@pytest.mark.parametrize("name", exhaustive_except(["routing"], _TABLES))
async def test_orchestra_differs_from_its_peers_only_as_listed(name, tmp_path, monkeypatch):
    # HAProxy buffers request bodies here.
    monkeypatch.setenv("VOLUME_SPOOL", str(tmp_path))
    table = yaml.safe_load((_HERE / f"scenarios/{name}.yaml").read_text())
    listed = yaml.safe_load((_HERE / "differences.yaml").read_text())
    observed = await _observe_all(tmp_path, table)
    complaints = [
        f"{peer}: {each}"
        for peer in sorted(observed.keys() - {"orchestra"})
        for each in _complaints(_differences(observed, peer), listed[peer], table)
    ]
    if complaints:
        pytest.fail("\n".join(complaints), pytrace=False)
