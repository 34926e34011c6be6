"""Sends the same requests to a real kube-apiserver and to our REST API, and reduces the answers to what must agree."""

import json
import random
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp

from orchestra.apiserver import ObjectStore
from orchestra.hosts.local.addresses import free_ports
from orchestra.security.access.calls import CALLER, Caller
from tests.integration.kubernetes.real_kubernetes import Programs
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.api.rest.asking import Rest
from tests.unit.api.rest.custom.widgets import versions, widgets
from tests.unit.objects.custom.samples import manifest
from tests.unit.store.samples import default_cidr
from tests.waiting import until

USER_AGENT = "tester"
_PANIC = "the handler has panicked, and the connection is closed"
_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
# The fields whose values come from a clock, a counter, a random source or the caller's credentials.
_VOLATILE = re.compile(r"creationTimestamp|resourceVersion|time|last(Phase)?(Transition|Update)Time")
_OF_THE_CALLER = ("username", "groups", "extra", "uid")


class Request(NamedTuple):
    method: str
    target: str
    body: str = ""
    media: str = "application/json"

    def __str__(self) -> str:
        return f"{self.method} {self.target} {self.media.removeprefix('application/')} {self.body}"


class Answer(NamedTuple):
    status: int
    # The texts of the Warning headers.
    warnings: list[str]
    body: str

    @property
    def is_success(self) -> bool:
        return self.status < 300

    @property
    def message(self) -> str:
        """The message of a refusal."""
        if self.is_success:
            return ""
        return json.loads(self.body)["message"] if self.body.startswith("{") else self.body

    def stable_fields(self) -> dict[str, Any]:
        """Returns each value of the answer's object by its path, without what differs from run to run."""
        obj = json.loads(self.body)
        if uid := obj["metadata"].get("uid"):
            obj = json.loads(self.body.replace(uid, "UID"))
        if obj["kind"] == "CertificateSigningRequest":
            obj["spec"] = {key: value for key, value in obj["spec"].items() if key not in _OF_THE_CALLER}
        # Their order depends on the second in which each manager wrote.
        obj["metadata"]["managedFields"] = {
            f"{each['manager']}/{each['operation']}/{each.get('subresource', '')}": each
            for each in obj["metadata"].get("managedFields", ())
        }
        return dict(_leaves(obj, ""))


def _leaves(value: Any, path: str):
    if isinstance(value, dict) and value:
        for key, item in value.items():
            yield from _leaves(bool(item) if _VOLATILE.fullmatch(key) else item, f"{path}/{key}")
    elif isinstance(value, list) and value:
        for index, item in enumerate(value):
            yield from _leaves(item, f"{path}/{index}")
    else:
        yield path, value


def _answer(status: int, warning_headers: Sequence[str], body: bytes) -> Answer:
    texts = [re.sub(r"\\(.)", r"\1", each.removeprefix('299 - "')[:-1]) for each in warning_headers]
    return Answer(status, texts, body.decode(errors="replace"))


async def ask_kubernetes(folder: Path, requests: Sequence[Request]) -> list[Answer]:
    """Returns the answers of a new kube-apiserver that serves Widgets. No controller runs beside it."""
    with Programs(folder) as programs:
        admin = await programs.start_api(
            *("127.0.0.1", *free_ports(1), "--bind-address=127.0.0.1", "--endpoint-reconciler-type=none"),
            "--enable-priority-and-fairness=false",
            # Ours taints a new Node only if a user has created it, and the store in memory has no users.
            "--disable-admission-plugins=TaintNodesByCondition",
        )
        headers = {"Authorization": f"Bearer {admin.token}", "User-Agent": USER_AGENT}
        connector = aiohttp.TCPConnector(ssl=admin.tls)
        async with aiohttp.ClientSession(admin.url, headers=headers, connector=connector) as session:

            async def ask(request: Request) -> Answer:
                options = {"data": request.body.encode(), "headers": {"Content-Type": request.media}}
                try:
                    async with session.request(request.method, request.target, **options) as got:
                        return _answer(got.status, got.headers.getall("Warning", ()), await got.read())
                except aiohttp.ServerDisconnectedError:
                    assert programs.all_run()
                    return Answer(500, [], _PANIC)

            defined = await ask(Request("POST", _DEFINITIONS, json.dumps(manifest(*versions()))))
            assert defined.is_success, defined.body
            for path in ("/apis/example.com/v1/widgets", "/api/v1/namespaces/default"):
                await until(lambda path=path: ask(Request("GET", path)), lambda answer: answer.is_success)
            return [await ask(request) for request in requests]


class _WarnedCaller(Caller):
    """Collects the warnings of a request, which a REST API without a gate does not send."""

    def __init__(self) -> None:
        self.warnings: list[str] = []

    def warn(self, text: str) -> None:
        self.warnings.append(text)


async def ask_orchestra(requests: Sequence[Request]) -> list[Answer]:
    """Returns the answers of our REST API, on a new store in memory that serves Widgets."""
    clock = ManualClock()
    objects = ObjectStore(MemoryStore(clock=clock), clock=clock, rng=random.Random(7))
    await objects.ensure_namespaces()
    await objects.create(default_cidr())
    objects.kinds.add(widgets())
    rest = Rest(objects)
    answers = []
    for method, target, body, media in requests:
        CALLER.set(caller := _WarnedCaller())
        got = await rest.ask(method, target, body.encode(), content_type=media, user_agent=USER_AGENT)
        answers.append(Answer(got.status, caller.warnings, got.body.decode()))
    return answers
