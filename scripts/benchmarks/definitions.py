"""A master with the CustomResourceDefinitions of much-used charts, beside kube-apiserver with etcd.

The definitions are generated in the number and the sizes of those of Argo CD, cert-manager, Longhorn, Traefik
and kube-prometheus-stack. ORCHESTRA_BENCH_DEFINITIONS names a folder with YAML files of real ones instead.

It lists each kind and fetches all OpenAPI documents before it measures the idle servers.
"""

import asyncio
import contextlib
import json
import os
import random
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from orchestra.objects.syntax.documents import read_documents
from orchestra.objects.syntax.tree import Budget
from scripts.benchmarks import rest_servers
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.idle import SETTLE_SECONDS
from scripts.benchmarks.processes import disk_bytes
from scripts.benchmarks.rest import CLIENTS, CREATE_ROUNDS, compare
from scripts.benchmarks.rest_servers import NUMBER, START_SECONDS, Load, Server

Json = dict[str, Any]

CREATES = 500
WATCHED_SECONDS = 30.0
# For each definition: the fields of its schema, and the bytes of their descriptions.
_SIZES = (
    (2057, 340_000), (1695, 293_000), (2113, 234_000), (2013, 228_000), (1507, 249_000), (1461, 245_000),
    (9570, 0), (1792, 106_000), *[(590, 100_000)] * 3, *[(240, 30_000)] * 5, *[(44, 3_400)] * 50,
)  # fmt: skip
_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_WIDGETS = "/apis/bench.example.com/v1/namespaces/default/widgets"
_TEXT = {"type": "string", "maxLength": 253}
_PORT = {
    "type": "object",
    "required": ["name"],
    "properties": {
        "name": {**_TEXT, "pattern": "^[a-z]+$"},
        "port": {"type": "integer", "minimum": 1, "maximum": 65535},
        "protocol": {"type": "string", "enum": ["TCP", "UDP"], "default": "TCP"},
    },
}
_WIDGET_SPEC = {
    "type": "object",
    "properties": {
        "image": _TEXT,
        "replicas": {"type": "integer", "default": 1},
        "settings": {"type": "object", "additionalProperties": _TEXT},
        "ports": {
            "type": "array",
            "items": _PORT,
            "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["name"],
        },
    },
}
_WIDGET = {
    "apiVersion": "bench.example.com/v1",
    "kind": "Widget",
    "metadata": {"name": f"web-{NUMBER}", "labels": {"app": "web"}},
    "spec": {
        "image": "registry.example/web:1.2.3",
        "settings": {"mode": "production", "zone": "a"},
        "ports": [{"name": "http", "port": 8080}, {"name": "metrics", "port": 9090}],
    },
}


async def definitions() -> list[Figure]:
    """Installs the definitions and uses them as kubectl and helm do; then idles, restarts, and creates."""
    folder = os.environ.get("ORCHESTRA_BENCH_DEFINITIONS")
    installed = list(_read(Path(folder)) if folder else _generated())
    notes: dict[str, float | int | str] = {
        "definitions": len(installed),
        "json_mb": round(len(json.dumps(installed)) / 2**20, 1),
    }
    installed.append(_definition("bench.example.com", "Widget", _WIDGET_SPEC))
    create = Load(_WIDGETS, "POST", json.dumps(_WIDGET).encode(), clients=CLIENTS, count=CREATES)
    async with rest_servers.orchestra() as ours, rest_servers.kubernetes() as theirs:
        servers = ours, theirs

        def figure(name: str, unit: str, values: list[float]) -> Figure:
            return Figure(f"definitions_{name}", values[0], unit, None, "kubernetes", values[1], notes)

        figures = [figure("install_s", "s", [await _install(each, installed) for each in servers])]
        await asyncio.sleep(SETTLE_SECONDS)
        figures.append(figure("idle_mb", "MB", [each.proportional_mb() for each in servers]))
        before = [_written(each) for each in servers]
        await asyncio.sleep(WATCHED_SECONDS)
        rates = [
            (_written(each) - was) * 60 / WATCHED_SECONDS for each, was in zip(servers, before, strict=True)
        ]
        figures.append(figure("idle_disk", "bytes/min", rates))
        figures.append(figure("start_s", "s", [await _restart(each) for each in servers]))
        await asyncio.sleep(SETTLE_SECONDS)
        figures.append(figure("started_mb", "MB", [each.proportional_mb() for each in servers]))
        rounds = [replace(create, first=at * CREATES) for at in range(CREATE_ROUNDS)]
        return [*figures, await compare("custom_create_per_s", rounds, ours, theirs)]


async def _install(server: Server, installed: list[Json]) -> float:
    """Returns the seconds until every kind is served. Then it lists each, and fetches all of OpenAPI."""
    began = time.monotonic()
    for each in installed:
        await server.run(Load(_DEFINITIONS, "POST", json.dumps(each).encode()))
    roots = {
        f"apis/{each['spec']['group']}/{version['name']}": each["spec"]["names"]["plural"]
        for each in installed
        for version in each["spec"]["versions"]
        if version["served"]
    }
    for root, plural in roots.items():
        await _until_served(server, f"/{root}/{plural}")
    took = time.monotonic() - began
    for path in (
        "/apis",
        _DEFINITIONS,
        "/openapi/v2",
        "/openapi/v3",
        *(f"/openapi/v3/{root}" for root in roots),
    ):
        await _until_served(server, path)
    await server.run(Load("/openapi/v2", accept="application/com.github.proto-openapi.spec.v2@v1.0+protobuf"))
    return took


async def _restart(server: Server) -> float:
    """Returns the seconds from a kill until the server lists custom objects again."""
    began = time.monotonic()
    await server.restart()
    await _until_served(server, _WIDGETS)
    return time.monotonic() - began


async def _until_served(server: Server, path: str) -> None:
    async with asyncio.timeout(START_SECONDS):
        while True:
            with contextlib.suppress(RuntimeError):
                await server.run(Load(path))
                return
            await asyncio.sleep(0.1)


def _written(server: Server) -> int:
    return sum(map(disk_bytes, server.pids))


def _read(folder: Path) -> Iterator[Json]:
    for file in sorted(folder.rglob("*.yaml")):
        for document in read_documents(file.read_bytes(), Budget()):
            found = document.root and document.root.plain()
            if isinstance(found, dict) and found.get("kind") == "CustomResourceDefinition":
                yield found


def _generated() -> Iterator[Json]:
    rng = random.Random(1)
    words = ["".join(rng.choices("etaoinshrdlucm", k=rng.randint(2, 8))) for _ in range(2000)]

    def schema(fields: int, text_bytes: int) -> Json:
        described = {"description": " ".join(rng.choices(words, k=text_bytes // 6))} if text_bytes else {}
        if fields == 1:
            return {"type": rng.choice(("string", "string", "integer", "boolean")), **described}
        shares = [len(range(at, fields - 1, 6)) for at in range(min(6, fields - 1))]
        inner = {f"{rng.choice(words)}{at}": schema(share, text_bytes) for at, share in enumerate(shares)}
        return {"type": "object", "properties": inner, **described}

    for number, (fields, text_bytes) in enumerate(_SIZES):
        yield _definition(
            f"group{number % 8}.example.com", f"Kind{number}", schema(fields, text_bytes // fields)
        )


def _definition(group: str, kind: str, spec: Json) -> Json:
    plural = f"{kind.lower()}s"
    whole = {"type": "object", "properties": {"spec": spec}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [
                {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": whole}}
            ],
        },
    }
