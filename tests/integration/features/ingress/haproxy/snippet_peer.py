"""Gives snippets to a real nginx, in the places where ingress-nginx's template puts them, and to Orchestra."""

import asyncio
import contextlib
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

from scripts.installer.programs import NGINX_HEADERS_MORE
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import Connection, Message, Rig
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

_SERVICES = ("web", "api")
# The proxies differ in these for reasons other than snippets.
_STANDARD_HEADERS = ("x-forwarded-", "x-real-ip", "x-request-id", "x-scheme", "x-original-")


def _paths(case: dict) -> dict[str, str]:
    return case.get("paths", {"/ web": ""})


def _ingresses(name: str, case: dict) -> list:
    made = [
        ingress(f"{name}-{number}", f"{name}.test{path}", configuration_snippet=snippet)
        for number, (path, snippet) in enumerate(_paths(case).items())
    ]
    # The server-snippet is in an Ingress without paths, so that it has to reach the others.
    made.append(ingress(name, server_snippet=case["server"]))
    made[-1].spec.rules.add(host=f"{name}.test")
    if "$both" in case["server"]:
        # A variable of a server-snippet is known only to the same Ingress.
        made[0].metadata.annotations.update(made[-1].metadata.annotations)
    return made


def _server_block(name: str, case: dict, port: int, endpoints: dict[str, int]) -> str:
    locations = {"/": "return 404;"}
    for line, snippet in _paths(case).items():
        path, backend, *kind = line.split()
        body = f"""
            set $namespace default; set $service_name {backend}; set $service_port 80;
            proxy_set_header Host $http_host;
            {snippet}
            proxy_pass http://127.0.0.1:{endpoints[backend]};"""
        if not kind:
            locations[path.rstrip("/") + "/"] = body
        if path != "/":
            locations[f"= {path}"] = body
    blocks = "\n".join(f"location {path} {{ {body} }}" for path, body in locations.items())
    return f"server {{ listen 127.0.0.1:{port}; server_name {name}.test;\n{case['server']}\n{blocks} }}\n"


@contextlib.asynccontextmanager
async def _nginx(folder: Path, servers: str, port: int) -> AsyncIterator[None]:
    temporary = "".join(
        f"{it}_temp_path {folder};" for it in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (folder / "nginx.conf").write_text(f"""
        load_module {NGINX_HEADERS_MORE}; daemon off; master_process off; pid {folder}/pid; events {{}}
        http {{
            {temporary} access_log off; root {folder}/nothing; port_in_redirect off; proxy_http_version 1.1;
            types {{ text/plain txt; }} default_type text/html;
            {servers}
        }}""")
    log = folder / "nginx.log"
    command = ["nginx", "-e", log, "-p", folder, "-c", folder / "nginx.conf"]
    process = subprocess.Popen(command, stderr=subprocess.DEVNULL)  # noqa: ASYNC220

    async def listens() -> bool:
        assert process.poll() is None, log.read_text()
        with contextlib.suppress(OSError):
            Connection(*await asyncio.open_connection("127.0.0.1", port)).close()
            return True
        return False

    try:
        await until(listens)
        yield
    finally:
        process.kill()
        process.wait()


def _observed(response: Message) -> dict:
    """Returns the parts of a response, and of the backend's request, that a snippet can change."""

    def headers(message: Message, *others: str) -> list[tuple[str, str]]:
        wanted = [(name, value) for name, value in message.headers if name.startswith(("x-", *others))]
        return sorted((it for it in wanted if not it[0].startswith(_STANDARD_HEADERS)), key=lambda it: it[0])

    seen = {
        "status": response.status,
        "headers": headers(response, "location", "cache-control", "old", "served"),
    }
    seen["expires"] = len(response.all("expires"))
    if response.all("served-by"):
        seen |= {"target": response.received.target, "received": headers(response.received, "host")}
    elif response.body and not response.body.startswith((b"<html>", f"{response.status}: ".encode())):
        # These beginnings are those of the two proxies' own pages.
        seen |= {"body": response.body, "type": response.all("content-type")}
    return seen


async def differences(rig: Rig, folder: Path, cases: dict[str, dict]) -> dict[str, dict]:
    """Returns what nginx and Orchestra have made of each request that they handle differently."""
    await rig.services(*_SERVICES)
    endpoints = {name: min(rig.wanted.endpoints["default", name, 80])[1] for name in _SERVICES}
    objects = [each for name, case in cases.items() for each in _ingresses(name, case)]
    assert await serve(rig, *map(service, _SERVICES), *objects) == []
    port = rig.closed_port()
    servers = "".join(_server_block(name, case, port, endpoints) for name, case in cases.items())
    found = {}
    async with _nginx(folder, servers, port):
        for name, case in cases.items():
            for request in case["requests"]:
                line, *headers = request.split(" | ")
                method, _, target = line.rpartition(" ")
                arguments = (f"{name}.test", target, [each.split(": ") for each in headers], method or "GET")
                with contextlib.closing(
                    Connection(*await asyncio.open_connection("127.0.0.1", port))
                ) as peer:
                    expected = _observed(await peer.ask(*arguments))
                actual = _observed(await rig.ask(*arguments))
                if actual != expected:
                    found[f"{name}: {request}"] = {"nginx": expected, "orchestra": actual}
    return found
