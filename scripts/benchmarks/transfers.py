"""How fast a distant client uploads and downloads over HTTP/2, through the Ingress and through nginx.

curl transfers one file at a time over a simulated line. Both proxies lead to the same pod, and nginx has the
settings of ingress-nginx's template. The line is simulated in this process, so it needs no netem.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

from orchestra.pb import core
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.pods import cluster_of, need_pod_network, sleeper
from scripts.benchmarks.routes import Authority, Route
from scripts.benchmarks.throughput import Way, in_turns, ratio, start
from scripts.benchmarks.tools import install
from scripts.harness.services import TARGET_PORT, service
from scripts.installer.programs import search_path

ROUND_TRIP_SECONDS = 0.04
LINE_BYTES_PER_SECOND = 125_000_000
FILE_BYTES = 64_000_000
ROUNDS = 6
_NGINX_PORT = 8444
_PIECE_BYTES = 1 << 20
_READY_SECONDS = 60
_SERVER = f"""
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def respond(self, size):
        self.send_response(200)
        self.send_header("Content-Length", size)
        self.end_headers()
        for start in range(0, size, {_PIECE_BYTES}):
            self.wfile.write(bytes(min({_PIECE_BYTES}, size - start)))
    def do_GET(self):
        self.respond({FILE_BYTES} if self.path == "/file" else 0)
    def do_PUT(self):
        size = int(self.headers["Content-Length"])
        for start in range(0, size, {_PIECE_BYTES}):
            self.rfile.read(min({_PIECE_BYTES}, size - start))
        self.respond(0)
http.server.ThreadingHTTPServer(("", {TARGET_PORT}), Handler).serve_forever()
"""
# These are ingress-nginx's defaults, except that the size of a body has no limit.
_NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off; tcp_nopush on; tcp_nodelay on; ssl_buffer_size 4k; http2_max_concurrent_streams 128;
    client_body_temp_path bodies; client_body_buffer_size 8k; client_max_body_size 0;
    server {{
        listen 127.0.0.1:{port} ssl http2; ssl_certificate tls.crt; ssl_certificate_key tls.key;
        location / {{
            proxy_buffering off; proxy_buffer_size 4k; proxy_buffers 4 4k; proxy_request_buffering on;
            proxy_http_version 1.1; proxy_pass http://{server};
        }}
    }}
}}
"""


async def _carry(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    """Copies one direction of a connection, with the line's rate and half of its round-trip time."""
    # Each piece with the time of its arrival. The empty piece is the last.
    in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def deliver() -> None:
        while True:
            arrival, piece = await in_flight.get()
            await asyncio.sleep(arrival - time.monotonic())
            if not piece or sink.is_closing():
                return sink.close()
            sink.write(piece)

    delivering = asyncio.create_task(deliver())
    sent_at = 0.0
    with contextlib.suppress(ConnectionError):
        while piece := await source.read(_PIECE_BYTES):
            sent_at = max(sent_at, time.monotonic()) + len(piece) / LINE_BYTES_PER_SECOND
            in_flight.put_nowait((sent_at + ROUND_TRIP_SECONDS / 2, piece))
    in_flight.put_nowait((0, b""))
    await delivering


@contextlib.asynccontextmanager
async def _line(address: str, port: int) -> AsyncIterator[int]:
    """Yields a port of 127.0.0.1 whose connections lead to an address over the simulated line."""

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            far_reader, far_writer = await asyncio.open_connection(address, port, limit=_PIECE_BYTES)
        except ConnectionRefusedError:
            writer.close()
        else:
            await asyncio.gather(_carry(reader, far_writer), _carry(far_reader, writer))

    async with await asyncio.start_server(connect, "127.0.0.1", 0, limit=_PIECE_BYTES) as server:
        yield server.sockets[0].getsockname()[1]


@contextlib.asynccontextmanager
async def _nginx(folder: Path, secret: core.Secret, server: str) -> AsyncIterator[None]:
    for name, content in secret.data.items():
        (folder / name).write_bytes(content)
    (folder / "nginx.conf").write_text(_NGINX.format(port=_NGINX_PORT, server=server))
    words = ("nginx", "-e", "stderr", "-p", str(folder), "-c", "nginx.conf")
    process = await asyncio.create_subprocess_exec(*words, env={"PATH": search_path()})
    try:
        yield
    finally:
        process.terminate()
        await process.wait()


async def _curl(host: str, port: int, path: str, *words: str) -> float:
    """Returns the megabytes per second, including the handshakes. Raises: ConnectionError."""
    process = await asyncio.create_subprocess_exec(
        *("curl", "--silent", "--fail", "--insecure", "--http2", "--output", "/dev/null", *words),
        *("--connect-to", f"::127.0.0.1:{port}", f"https://{host}{path}"),
        *("--write-out", "%{http_version} %{size_upload} %{size_download} %{time_total}"),
        stdout=asyncio.subprocess.PIPE,
    )
    version, uploaded, downloaded, seconds = (await process.communicate())[0].split()
    if process.returncode or version != b"2":
        raise ConnectionError(
            f"curl has ended with status {process.returncode}, using HTTP/{version.decode()}"
        )
    return (int(uploaded) + int(downloaded)) / float(seconds) / 1e6


async def _until_served(host: str, port: int) -> None:
    async with asyncio.timeout(_READY_SECONDS):
        while True:
            try:
                await _curl(host, port, "/")
            except ConnectionError:
                await asyncio.sleep(0.2)
            else:
                return


def _server_pod() -> core.Pod:
    pod = sleeper("server")
    pod.metadata.labels["app"] = "server"
    container = pod.spec.containers[0]
    container.command[:] = ["python3", "-c", _SERVER]
    container.readinessProbe.handler.tcpSocket.port.intVal = TARGET_PORT
    return pod


async def http2_transfer_ratio() -> list[Figure]:
    """Alternates between the two proxies, first with uploads and then with downloads."""
    install("http")
    install("edge")
    route = Route("files", is_https=True)
    secret = Authority().secret(route)
    figures = []
    async with cluster_of(1) as (cluster, client), contextlib.AsyncExitStack() as stack:
        await need_pod_network(client)
        server = await start(client, _server_pod())
        for each in (service(route.name, app="server"), secret, route.ingress()):
            await client.create(each)
        folder = cluster.data_dir / "nginx"
        folder.mkdir()
        (folder / "file").write_bytes(bytes(FILE_BYTES))
        await stack.enter_async_context(_nginx(folder, secret, f"{server}:{TARGET_PORT}"))
        proxies = ((cluster.address("n1"), 443), ("127.0.0.1", _NGINX_PORT))
        ports = [await stack.enter_async_context(_line(*proxy)) for proxy in proxies]
        for port in ports:
            await _until_served(route.host, port)
        for direction, words in (("upload", ("--upload-file", str(folder / "file"))), ("download", ())):
            ways: list[Way] = [partial(_curl, route.host, port, "/file", *words) for port in ports]
            rates = await in_turns(ways[0], ways[1], rounds=ROUNDS)
            figures.append(ratio("http2_transfer_ratio", rates, "nginx_mb_per_s", direction=direction))
    return figures
