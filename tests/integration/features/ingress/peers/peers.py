"""Runs the real Traefik for the differential test, and the real ingress-nginx for its recordings.

Each has its own address, and reads its objects from a small stand-in for the API server.
ingress-nginx's controller renders its own template, and runs its own Lua code in Debian's nginx.
`_adjust_template` and the folder `resty` make up for what that nginx lacks.
"""

import asyncio
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sysconfig
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path

from scripts.installer.programs import NGINX_HEADERS_MORE
from tests.integration.features.ingress.peers.backends import NAME_SERVER
from tests.integration.features.ingress.peers.clients import parse_request, send
from tests.integration.features.ingress.peers.messages import read_body, read_head
from tests.integration.features.ingress.peers.objects import ENDPOINTS
from tests.waiting import until

ADDRESSES = {"orchestra": "127.0.0.1", "nginx": "127.0.0.2", "traefik": "127.0.0.3"}
_KINDS = {
    "configmaps": "ConfigMap",
    "endpointslices": "EndpointSlice",
    "ingressclasses": "IngressClass",
    "ingresses": "Ingress",
    "pods": "Pod",
    "secrets": "Secret",
    "services": "Service",
}
_CLASS = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "IngressClass",
    "metadata": {"name": "nginx"},
    "spec": {"controller": "k8s.io/ingress-nginx"},
}
_CONTROLLER_POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": "peer"}}
# What ingress-nginx needs to run here, and to accept the snippets that Orchestra accepts by default.
_NGINX_SETTINGS = {
    "bind-address": ADDRESSES["nginx"],
    "disable-ipv6": "true",
    "worker-processes": "1",
    "max-worker-connections": "1024",
    "disable-access-log": "true",
    "error-log-path": "stderr",
    "allow-snippet-annotations": "true",
}
# ingress-nginx loads these libraries, but no scenario uses their features.
_UNUSED_LIBRARIES = ("dns/resolver", "global_throttle", "http", "ipmatcher", "lock")


def _api_response(objects: list[dict], method: str, path: str) -> dict | None:
    if path == "/version":
        return {"major": "1", "minor": "34", "gitVersion": "v1.34.0"}
    found = re.fullmatch(r"/(?:api|apis(?=/))/(.*v1)(?:/namespaces/[^/]+)?/(\w+)(?:/(.+))?", path)
    if method != "GET" or not found or found[2] not in _KINDS:
        return None
    version, plural, name = found.groups()
    items = [each for each in objects if each["kind"] == _KINDS[plural]]
    if name:
        return next((each for each in items if each["metadata"]["name"] == name), None)
    metadata = {"resourceVersion": "1"}
    return {"apiVersion": version, "kind": f"{_KINDS[plural]}List", "metadata": metadata, "items": items}


async def _serve_api(objects: list[dict], reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answers one request. The objects never change, so a watch stays silent."""
    ended = (OSError, asyncio.IncompleteReadError, asyncio.CancelledError)
    with contextlib.suppress(*ended), contextlib.closing(writer):
        request = await read_head(reader)
        await read_body(reader, request, may_end_with_close=False)
        method, target, _ = request.line.split()
        path, _, query = target.partition("?")
        # A client falls back to a list if the server refuses to begin a watch with the existing objects.
        found = None if "sendInitialEvents" in query else _api_response(objects, method, path)
        status = "404 Not Found" if found is None else "200 OK"
        writer.write(
            f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n".encode()
        )
        if found and "watch=true" in query:
            await reader.read()
        elif found:
            writer.write(json.dumps(found).encode())


@contextlib.asynccontextmanager
async def _api_server(objects: list[dict]) -> AsyncIterator[str]:
    serve = partial(_serve_api, [*objects, _CLASS, _CONTROLLER_POD])
    with contextlib.closing(await asyncio.start_server(serve, "127.0.0.1", 0)) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"


@contextlib.contextmanager
def _running(folder: Path, command: list[str], **variables: str) -> Iterator[subprocess.Popen]:
    """Runs a peer with `folder`/etc as its /etc and `folder`/tmp as its /tmp. Its output is in `folder`/log."""
    for name in ("etc", "tmp/nginx"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    for name in ("passwd", "group"):
        shutil.copy(f"/etc/{name}", folder / "etc")
    (folder / "etc/resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
    # nginx resolves the name of a mirror when it starts, before the name server runs.
    (folder / "etc/hosts").write_text(f"{ENDPOINTS['mirror'][0]} mirror.default.svc.cluster.local\n")
    (folder / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    script = 'mount --bind etc /etc && mount --bind tmp /tmp && exec "$@"'
    # The PID namespace ends nginx too, which leaves the controller's process group.
    namespaces = ["unshare", "--mount", "--pid", "--fork", "--mount-proc"]
    with (folder / "log").open("w") as log:
        process = subprocess.Popen(
            [*namespaces, "sh", "-c", script, "sh", *command],
            cwd=folder,
            env={"PATH": os.environ["PATH"], **variables},
            stdout=log,
            stderr=log,
        )
    try:
        yield process
    finally:
        if process.poll() is None:
            for child in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split():
                os.kill(int(child), signal.SIGKILL)
        process.wait()


async def wait_until_serving(peer: str, process: subprocess.Popen, log: Path, probe: str | None) -> None:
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


def _adjust_template(template: str, modules: Path) -> str:
    """Makes the template fit Debian's nginx. No directive that handles an HTTP request changes."""
    names = ("ndk_http", "ngx_http_lua", "ngx_http_set_misc")
    paths = [*(modules / f"{name}_module.so" for name in names), NGINX_HEADERS_MORE]
    loading = "".join(f"load_module {path};\n" for path in paths)
    # Debian has no Lua for TCP streams. The controller only needs something to listen on their port.
    template, count = re.subn(r"^stream \{.*?^\}", "", template, flags=re.DOTALL | re.MULTILINE)
    assert count == 1
    # Before version 1.25, HTTP/2 is an option of the port.
    additions = f"""
        server {{ listen 127.0.0.1:{{{{ .StreamPort }}}}; }}
        server {{ listen {ADDRESSES["nginx"]}:443 ssl http2; server_name unused.invalid; }}
        uwsgi_temp_path /tmp/nginx/uwsgi;
        scgi_temp_path /tmp/nginx/scgi;"""
    template = template.replace("http2 on;", "").replace("\nhttp {", f"\nhttp {{{additions}")
    return f"{loading}user root;\n{template}"


@contextlib.asynccontextmanager
async def running_nginx(
    supplied: Path, folder: Path, objects: list[dict], settings: dict[str, str]
) -> AsyncIterator[subprocess.Popen]:
    """`record_ingress_nginx.py` says what the folder `supplied` has."""
    debian = supplied / "debian"
    etc = shutil.copytree(supplied / "etc", folder / "etc", ignore=shutil.ignore_patterns("test"))
    shutil.copy("/etc/nginx/mime.types", etc / "nginx")
    (etc / "ingress-controller/telemetry").mkdir(parents=True)
    (etc / "ingress-controller/geoip").mkdir()
    resty = shutil.copytree(Path(__file__).with_name("resty"), etc / "nginx/lua/resty")
    for name in _UNUSED_LIBRARIES:
        (resty / name).parent.mkdir(exist_ok=True)
        (resty / f"{name}.lua").write_text("return { new = function() return {} end }\n")
    template = etc / "nginx/template/nginx.tmpl"
    template.write_text(_adjust_template(template.read_text(), debian / "usr/lib/nginx/modules"))
    # nginx runs with this configuration until the controller has rendered the template.
    temporary = "".join(
        f"{it}_temp_path /tmp/nginx;" for it in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    first = etc / "nginx/nginx.conf"
    first.write_text(
        first.read_text().replace("http {}", f"user root; http {{ access_log off; {temporary} }}")
    )
    config_map = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "settings"},
        "data": _NGINX_SETTINGS | settings,
    }
    libraries = f"lib/{sysconfig.get_config_var('MULTIARCH')}"
    async with _api_server([*objects, config_map]) as api:
        command = [
            str(supplied / "controller"),
            f"--apiserver-host={api}",
            "--configmap=default/settings",
            "--update-status=false",
            "--disable-leader-election",
            "--disable-sync-events",
            "--enable-metrics=false",
            "--enable-ssl-chain-completion=false",
            "--profiling=false",
            "--healthz-host=127.0.0.1",
            "--sync-rate-limit=10",
        ]
        with _running(
            folder,
            command,
            POD_NAMESPACE="default",
            POD_NAME="peer",
            NGINX_BINARY=shutil.which("nginx"),
            LD_LIBRARY_PATH=f"{debian}/usr/{libraries}:{debian}/{libraries}",
            LUA_PATH=f"{debian}/usr/share/lua/5.1/?.lua",
            LUA_CPATH=f"{debian}/usr/{libraries}/lua/5.1/?.so",
        ) as process:
            yield process


@contextlib.asynccontextmanager
async def running_traefik(folder: Path, objects: list[dict]) -> AsyncIterator[subprocess.Popen]:
    provider = "--providers.kubernetesIngressNGINX"
    async with _api_server(objects) as api:
        command = [
            "traefik",
            "--global.checkNewVersion=false",
            "--global.sendAnonymousUsage=false",
            f"--entryPoints.web.address={ADDRESSES['traefik']}:80",
            f"--entryPoints.websecure.address={ADDRESSES['traefik']}:443",
            "--entryPoints.websecure.http.tls=true",
            f"{provider}.endpoint={api}",
            f"{provider}.httpEntryPoint=web",
            f"{provider}.httpsEntryPoint=websecure",
            f"{provider}.allowSnippetAnnotations=true",
            # This is the default of ingress-nginx 1.11.
            f"{provider}.strictValidatePathType=false",
            "--providers.providersThrottleDuration=100ms",
        ]
        with _running(folder, command) as process:
            yield process
