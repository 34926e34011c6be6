"""Reads and writes the files of `recorded/`, which have ingress-nginx's observations for each table.

A file groups a request's aspects by the party that has seen them: the client, or a backend. It names only the
aspects that differ from those under `usual`, and null stands for an absent one. A header's name has its spelling,
and `$HOST` is the scenario's host.
"""

import json
from collections import Counter
from pathlib import Path

import yaml

from tests.integration.features.ingress.peers.observations import Observation
from tests.integration.features.ingress.peers.tables import Observations

_FOLDER = Path(__file__).with_name("recorded")
_HEADING = """\
# What clients and backends saw through ingress-nginx {release}. ../record_ingress_nginx.py writes this file.
# It ran in Debian's nginx, with an adjusted template and with the stand-ins of ../resty for three Lua libraries.
"""
_CLIENT = "client"


def _role(party: str) -> str:
    return _CLIENT if party == _CLIENT else "backend"


def _replaced(observation: Observation, old: str, new: str) -> Observation:
    return json.loads(json.dumps(observation).replace(old, new))


def _by_party(observation: Observation) -> dict[str, Observation]:
    parties: dict[str, Observation] = {}
    for aspect, value in observation.items():
        backend, _, name = aspect.rpartition(": ")
        if name.startswith("header "):
            name = f"header {observation[aspect.replace('header ', 'spelling ', 1)]}"
            value = value[0] if len(value) == 1 else value
        if not name.startswith("spelling "):
            parties.setdefault(backend or _CLIENT, {})[name] = value
    return parties


def _flattened(parties: dict[str, Observation]) -> Observation:
    """The inverse of `_by_party`."""
    observation: Observation = {}
    for party, aspects in parties.items():
        prefix = "" if party == _CLIENT else f"{party}: "
        for name, value in aspects.items():
            if value is None:
                continue
            if name.startswith("header "):
                spelling = name.removeprefix("header ")
                observation[f"{prefix}spelling {spelling.lower()}"] = spelling
                value = value if isinstance(value, list) else [value]
            observation[f"{prefix}{name.lower()}"] = value
    return observation


def _usual(views: list[Observation]) -> Observation:
    """Returns the most frequent value of each aspect, unless the aspect is most often absent."""
    usual = {}
    for name in sorted({name for view in views for name in view}):
        values = {repr(view.get(name)): view.get(name) for view in views}
        [(frequent, _)] = Counter(repr(view.get(name)) for view in views).most_common(1)
        if values[frequent] is not None:
            usual[name] = values[frequent]
    return usual


def _one_line(value: object) -> str:
    return yaml.safe_dump(value, default_flow_style=True, width=10_000, sort_keys=False).strip()


def write_recording(table: str, release: str, observations: Observations) -> None:
    grouped = {
        key: _by_party(_replaced(each, f"{key[0]}.test", "$HOST")) for key, each in observations.items()
    }
    views = [(_role(party), view) for parties in grouped.values() for party, view in parties.items()]
    usual = {role: _usual([view for it, view in views if it == role]) for role in (_CLIENT, "backend")}
    lines = [_HEADING.format(release=release) + yaml.safe_dump({"usual": usual}, width=10_000) + "scenarios:"]
    for (scenario, position, request), parties in grouped.items():
        if position == 0:
            lines.append(f"  {scenario}:")
        lines.append(f"  - {yaml.safe_dump({'request': request}, width=10_000).strip()}")
        for party in sorted(parties, key=lambda it: (it != _CLIENT, it)):
            view, base = parties[party], usual[_role(party)]
            unusual = {it: view.get(it) for it in sorted(view | base) if view.get(it) != base.get(it)}
            # The values come before the nulls.
            lines.append(
                f"    {party}: {_one_line(dict(sorted(unusual.items(), key=lambda it: it[1] is None)))}"
            )
    (_FOLDER / f"{table}.yaml").write_text("\n".join([*lines, ""]))


def read_recording(table: str) -> Observations:
    content = yaml.load((_FOLDER / f"{table}.yaml").read_bytes(), yaml.CSafeLoader)
    observations: Observations = {}
    for scenario, entries in content["scenarios"].items():
        for position, entry in enumerate(entries):
            request = entry.pop("request")
            parties = {party: content["usual"][_role(party)] | unusual for party, unusual in entry.items()}
            observations[scenario, position, request] = _replaced(
                _flattened(parties), "$HOST", f"{scenario}.test"
            )
    return observations
