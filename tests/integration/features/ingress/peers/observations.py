"""Runs a scenario against one proxy, and describes what the client and the backends have seen.

An observation maps the name of each "aspect", such as `status` or `a: header host`, to its value. Only what
varies by nature is normalized: dates, generated ids, certificates and cookie values, the proxy's name, and its
error pages.
"""

import gzip
import hashlib
import re
from collections import defaultdict
from urllib.parse import quote

from tests.integration.features.ingress.peers.backends import Received
from tests.integration.features.ingress.peers.clients import Outcome, parse_request, send
from tests.integration.features.ingress.peers.messages import Message
from tests.integration.features.ingress.peers.objects import IDENTITIES
from tests.waiting import until

Observation = dict[str, object]
_GENERATED_ID = re.compile(r"[0-9a-f]{32}")
# The cookies that a backend sets in the scenarios have shorter values.
_GENERATED_COOKIE = re.compile(r"(^|; )([\w-]+)=[\w.|-]{12,}(?=;|$)")
_CERTIFICATES = {quote(it.certificate, safe=""): f"CERTIFICATE OF {name}" for name, it in IDENTITIES.items()}


def _cookie(text: str) -> str:
    """The order and the case of a cookie's attributes have no meaning, except for the case of its path."""
    pair, *attributes = (each.strip() for each in text.split(";"))
    attributes = [f"path={it[5:]}" if it.lower().startswith("path=") else it.lower() for it in attributes]
    attributes = sorted(re.sub(r"^expires=.*", "expires", each) for each in attributes)
    return "; ".join([_GENERATED_COOKIE.sub(r"\1\2=GENERATED", pair), *attributes])


def _value(name: str, value: str) -> str:
    if name == "set-cookie":
        return _cookie(value)
    if name == "cookie":
        return _GENERATED_COOKIE.sub(r"\1\2=GENERATED", value)
    if value in _CERTIFICATES:
        return _CERTIFICATES[value]
    if name in ("date", "expires"):
        return "DATE"
    return _GENERATED_ID.sub("ID", value) if len(value) < 200 else _summary(value.encode())


def _summary(body: bytes) -> str:
    return repr(body) if len(body) < 200 else f"{len(body)} bytes, {hashlib.sha256(body).hexdigest()[:8]}"


def _headers(prefix: str, message: Message, ignored: tuple[str, ...] = ()) -> Observation:
    values = defaultdict(list)
    spellings = {}
    for name, value in message.headers:
        if name.lower() not in ignored:
            values[f"{prefix}header {name.lower()}"].append(_value(name.lower(), value))
            spellings[f"{prefix}spelling {name.lower()}"] = name
    if f"{prefix}header set-cookie" in values:
        values[f"{prefix}header set-cookie"].sort()
    return {**values, **spellings}


def _client_aspects(outcome: Outcome) -> Observation:
    response = outcome.response
    if response is None:
        return {"status": "no response"}
    seen: Observation = {"status": int(response.line.split()[1]), "certificate": outcome.certificate}
    seen["interim statuses"] = outcome.interim_statuses
    if seen["status"] >= 300 and not response.all("served-by"):
        return seen | _headers("", response, ("content-length", "content-type"))
    if response.get("content-encoding") == "gzip":
        response.body = gzip.decompress(response.body)
    return seen | _headers("", response) | {"body": _summary(response.body)}


def _backend_aspects(journal: list[Received]) -> Observation:
    seen: Observation = {"backends": sorted(each.service for each in journal)}
    for each in journal:
        method, rest = each.request.line.split(" ", 1)
        target, version = rest.rsplit(" ", 1)
        parts = {"method": method, "target": target, "version": version, "body": _summary(each.request.body)}
        seen |= {f"{each.service}: {name}": value for name, value in parts.items()}
        seen |= _headers(f"{each.service}: ", each.request)
    return seen


async def observe(
    address: str, scenario: str, texts: list[str], journal: list[Received]
) -> list[Observation]:
    """Sends a scenario's requests one after another, and returns an observation for each."""
    observations = []
    cookies: dict[str, str] = {}
    for text in texts:
        request = parse_request(scenario, text)
        if "cookies" in request.options:
            request.message.headers.append(("Cookie", "; ".join(cookies.values())))
        journal.clear()
        outcomes = [await send(address, request) for _ in range(int(request.options.get("times", "1")))]
        if "mirrored" in request.options:
            await until(lambda: any(each.service == "mirror" for each in journal), seconds=20)
        seen = _client_aspects(outcomes[-1]) | _backend_aspects(journal)
        if "times" in request.options:
            seen["statuses"] = [_client_aspects(each)["status"] for each in outcomes]
            seen["number of pods"] = len({each.address for each in journal})
        if response := outcomes[-1].response:
            cookies |= {it.partition("=")[0]: it.partition(";")[0] for it in response.all("set-cookie")}
        observations.append(seen)
    return observations


def differing_aspects(ours: Observation, theirs: Observation) -> list[str]:
    """Returns the aspects that differ, without the mere consequences of another difference."""
    names = sorted(name for name in ours.keys() | theirs.keys() if ours.get(name) != theirs.get(name))
    if decisive := [name for name in ("status", "backends") if name in names]:
        return decisive[:1]
    return [name for name in names if "spelling " not in name or (name in ours and name in theirs)]
