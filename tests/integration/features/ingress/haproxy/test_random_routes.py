"""Random models and requests, in a real HAProxy and in a small matcher that follows routes_v1.proto."""

import random
import re
from typing import NamedTuple
from urllib.parse import quote

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from tests.integration.features.ingress.haproxy.rig import EXACT, PATTERN, Rig, backend, host, rule
from tests.variants import exhaustive_except

NAMES = ["a.test", "b.a.test", "c.b.a.test", "d.c.b.a.test", "test", "other.org"]
HOSTS = [*NAMES[:3], "*.test", "*.a.test", "*.b.a.test", ""]
HOSTILE = ["a b", "'", '"', "#", "%[src]", "${HOME}", "a;b", "<<", "é", "?", "%", "a,b)", "-i", "x" * 900]
SEGMENTS = ["a", "a", "a", "b", "b", "ab", "A", ".a"]
HEADERS = ["one", "x-#'$%"]
SERVICES = ["s1", "s2", "s3"]


class Request(NamedTuple):
    name: str
    # Decoded.
    path: str
    method: str
    headers: dict[str, str]
    parameters: dict[str, str]


def matches(match: routes.Match, value: str | None) -> bool:
    if value is None:
        return False
    return bool(re.fullmatch(match.value, value)) if match.type == PATTERN else match.value == value


def searched(hosts: list[routes.Host], name: str) -> list[routes.Host]:
    def fits(each: routes.Host) -> bool:
        if each.name.startswith("*."):
            return name.partition(".")[2] == each.name[2:] if each.one_label else name.endswith(each.name[1:])
        return each.name in (name, "")

    return sorted(filter(fits, hosts), key=lambda h: (h.name != name, -len(h.name), not h.one_label))


def expected(hosts: list[routes.Host], paths: dict[str, str], request: Request) -> set[str | int]:
    """What may serve the request. `paths` has the decoded form of each rule's path."""
    for each in searched(hosts, request.name):
        for found in each.rules:
            path = routes.Match(type=found.path.type, value=paths[found.path.value])
            is_prefix = path.type == routes.Match.PREFIX
            if (
                (
                    (request.path + ("" if found.path.is_text else "/")).startswith(
                        path.value + ("" if found.path.is_text else "/")
                    )
                    if is_prefix
                    else matches(path, request.path)
                )
                and found.method in ("", request.method)
                and all(matches(match, request.headers.get(match.name)) for match in found.headers)
                and all(
                    matches(match, request.parameters.get(match.name)) for match in found.query_parameters
                )
            ):
                return {reference.service for reference in found.backends} or {found.answer.text}
        if each.ends_search:
            break
    return {404}


class Maker:
    def __init__(self, seed: int, has_conditions: bool) -> None:
        self.random, self.has_conditions = random.Random(seed), has_conditions
        self.texts = self.random.sample(HOSTILE, 3)
        self.segments = [*SEGMENTS, *self.texts, "a\nb"]
        self.values = ["1", "", self.random.choice([*HOSTILE, "\\", "\\n"]), self.random.choice(HOSTILE)]
        self.paths: dict[str, str] = {}

    def path(self, longest: int) -> str:
        return "".join(
            f"/{self.random.choice(self.segments)}" for _ in range(self.random.randint(0, longest))
        )

    def matches(self, names: list[str]) -> list[routes.Match]:
        if not self.has_conditions or self.random.random() < 0.7:
            return []
        name, value = self.random.choice(names), self.random.choice(self.values)
        kind = self.random.choice([EXACT, EXACT, PATTERN])
        return [
            routes.Match(type=kind, name=name, value=f"{re.escape(value)}|1" if kind == PATTERN else value)
        ]

    def rule(self) -> routes.Rule:
        kind = self.random.choice([routes.Match.PREFIX] * 3 + [EXACT] + [PATTERN] * self.has_conditions)
        path = self.path(2)
        is_text = kind == routes.Match.PREFIX and self.random.random() < 0.3
        if (kind == EXACT or is_text) and (not path or self.random.random() < 0.3):
            path += "/"
        if kind == PATTERN:
            written = path = re.escape(path) + self.random.choice(["/.*", "/[ab]+", "|/b"])
        else:
            written = path.replace("%", "%25")
        self.paths[written] = path
        method = self.random.choice(["", "", "", "PUT"]) if self.has_conditions else ""
        made = rule(written, kind=kind, method=method, headers=self.matches(HEADERS))
        made.path.is_text = is_text
        made.query_parameters.extend(self.matches(["q", *self.texts]))
        if self.random.random() < 0.3:
            made.backends.extend(map(backend, self.random.sample(SERVICES, self.random.randint(1, 2))))
        else:
            made.answer.text = f"{self.random.choice(HOSTILE)} {self.random.random()}"
        return made

    def host(self) -> routes.Host:
        name = self.random.choice(HOSTS)
        rules = [self.rule() for _ in range(self.random.randint(0, 6))]
        one_label = name.startswith("*") and self.random.random() < 0.4
        return host(name, *rules, one_label=one_label, ends_search=self.random.random() < 0.15)

    def request(self) -> Request:
        def some(names: list[str]) -> dict[str, str]:
            return {name: self.random.choice(self.values) for name in names if self.random.random() < 0.6}

        path = self.path(3) + self.random.choice(["", "", "/"]) or "/"
        method = self.random.choice(["GET", "PUT"])
        return Request(self.random.choice(NAMES), path, method, some(HEADERS), some(["q", *self.texts]))

    def sent(self, request: Request) -> tuple[str, str]:
        """One of the ways to write the request's Host and target."""
        name = self.random.choice([request.name, request.name.upper()])
        name += self.random.choice(["", "", ".", ":80", ".:80"])
        target = quote(request.path, safe=self.random.choice(["/", "/;,'$)"]))
        if self.random.random() < 0.2:
            target = self.random.choice(["/", "/x/..", "/."]) + target.replace("b", "%62")
        query = "&".join(f"{quote(key)}={quote(value)}" for key, value in request.parameters.items())
        return name, f"{target}?{query}&q=later" if "q" in request.parameters else f"{target}?{query}"


@pytest.mark.parametrize("seed", exhaustive_except([1], range(6)))
async def test_haproxy_routes_as_the_model_says(rig: Rig, seed: int) -> None:
    maker, hosts, outcomes = Maker(seed, has_conditions=seed % 3 > 0), {}, set()
    await rig.services(*SERVICES)
    for turn in range(10):
        for key in [key for key in hosts if maker.random.random() < 0.15]:
            del hosts[key]
        hosts |= {(each.name, each.one_label): each for each in (maker.host(), maker.host())}
        assert not await rig.apply(*hosts.values())
        if turn % 5 == 4:
            await rig.stop()
            await rig.start()
        if turn == 6:
            rig.new_agent()
        connection = await rig.connect()
        for _ in range(60):
            request = maker.request()
            sent = maker.sent(request)
            response = await connection.ask(*sent, request.headers.items(), request.method)
            outcome = response.body.decode() if response.served_by == 200 else response.served_by
            assert outcome in expected(list(hosts.values()), maker.paths, request), (turn, request, sent)
            outcomes.add(outcome)
            if response.status != 200:
                connection.close()
                connection = await rig.connect()
        connection.close()
    assert len(outcomes) > 5
