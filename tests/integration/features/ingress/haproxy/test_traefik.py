"""Traefik's middlewares in a real HAProxy, beside the real Traefik."""

import asyncio
import base64
import contextlib
import hashlib
import re
import ssl
import subprocess
from pathlib import Path
from pprint import pformat

import yaml

from orchestra.pb import core
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import Connection, Message, pem, read_message
from tests.needs import require
from tests.unit.features.ingress.control.ingresses.traefik_objects import annotated, resource, routed
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import service
from tests.waiting import until

_USER = "admin:{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()).decode()
# The proxies differ in these headers for reasons other than middlewares.
_OTHER_HEADERS = {
    *(
        "content-length",
        "content-type",
        "date",
        "connection",
        "cache-control",
        "accept-encoding",
        "user-agent",
    ),
    *("peer", "retry-after", "x-retry-in", "x-forwarded-server", "x-forwarded-scheme", "x-scheme"),
    *("x-forwarded-for", "x-original-forwarded-for", "x-orchestra-hop"),
}


async def _authenticate(reader, writer):
    """An authentication service, which reports what it has seen in the headers X-Seen-*."""
    with contextlib.suppress(OSError, asyncio.IncompleteReadError), contextlib.closing(writer):
        while request := await read_message(reader):
            names = (
                "x-forwarded-method",
                "x-forwarded-proto",
                "x-forwarded-host",
                "x-forwarded-uri",
                "x-forwarded-prefix",
                "x-forwarded-tls-client-cert",
                "x_forwarded_uri",
                "x-team",
            )
            seen = [f"x-seen-{name.replace('_', '')}: {request.all(name)}" for name in names] + [
                f"x-seen-line: {request.line}"
            ]
            if request.all("cookie") == ["session=1"]:
                head = [
                    "HTTP/1.1 200 OK",
                    "x-user: admin",
                    "set-cookie: renewed=1",
                    "set-cookie: other=1",
                    *seen,
                ]
            elif request.target in ("/401", "/503"):
                head = [f"HTTP/1.1 {request.target[1:]} No"]
            else:
                head = ["HTTP/1.1 302 Found", "location: https://sso.example/", "set-cookie: state=1", *seen]
            writer.write("\r\n".join([*head, "content-length: 0", "", ""]).encode())


def _for_file_provider(middleware, urls):
    """Traefik's file provider has the same fields as a Middleware, except for references to objects."""
    ((kind, fields),) = middleware.items()
    fields = dict(fields)
    if fields.pop("secret", None):
        fields["users"] = [_USER]
    if "address" in fields:
        fields["address"] = fields["address"].replace("http://auth", urls["auth"])
    if "service" in fields:
        fields["service"] = fields["service"]["name"]
    return {kind: fields}


@contextlib.asynccontextmanager
async def _traefik(folder, cases, ports, urls, certificate):
    http = {
        "services": {name: {"loadBalancer": {"servers": [{"url": url}]}} for name, url in urls.items()},
        "middlewares": {},
        "routers": {},
    }
    for name, case in cases.items():
        own = {f"{name}-{at}": _for_file_provider(it, urls) for at, it in enumerate(case["middlewares"])}
        http["middlewares"] |= own
        http["routers"][name] = {"rule": f"Host(`{name}.test`)", "service": "web", "middlewares": list(own)}
    # With a default certificate, Traefik need not generate an RSA key.
    tls = {"stores": {"default": {"defaultCertificate": dict.fromkeys(("certFile", "keyFile"), certificate)}}}
    (folder / "dynamic.yaml").write_text(yaml.safe_dump({"http": http, "tls": tls}))
    command = [
        "traefik",
        *("--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"),
        f"--providers.file.filename={folder}/dynamic.yaml",
        "--providers.providersThrottleDuration=0",
        # These are the entry points of k3s.
        f"--entryPoints.web.address=127.0.0.1:{ports['http']}",
        f"--entryPoints.websecure.address=127.0.0.1:{ports['https']}",
        "--entryPoints.websecure.http.tls=true",
    ]
    log = folder / "traefik.log"
    with log.open("w") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)  # noqa: ASYNC220

    async def has_routes():
        printed = log.read_text()
        assert process.poll() is None, printed
        assert "Error while building configuration" not in printed, printed
        with contextlib.suppress(OSError):
            return (await _ask(ports, "allowed", "/")).status == 200
        return False

    try:
        await until(has_routes)
        yield
    finally:
        process.kill()
        process.wait()


async def _ask(ports, name, request) -> Message:
    line, *headers = request.split(" | ")
    method, _, url = line.rpartition(" ")
    context = None
    if url.startswith("https:"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    options = {"ssl": context, "server_hostname": f"{name}.test"} if context else {}
    streams = await asyncio.open_connection("127.0.0.1", ports["https" if context else "http"], **options)
    with contextlib.closing(Connection(*streams)) as connection:
        return await connection.ask(
            f"{name}.test",
            url.removeprefix("https:"),
            [each.split(": ") for each in headers],
            method or "GET",
            b"body" if method == "POST" else b"",
        )


def _observed(response: Message) -> dict:
    def headers(message):
        return sorted(each for each in map(tuple, message.headers) if each[0] not in _OTHER_HEADERS)

    seen = {"status": response.status, "headers": headers(response)}
    if response.all("served-by"):
        seen |= {"line": response.received.line, "received": headers(response.received)}
    return seen


def _without_common(expected: dict, actual: dict) -> dict:
    def only_in(one, other):
        return {
            key: [each for each in value if each not in other.get(key, ())]
            if isinstance(value, list)
            else value
            for key, value in one.items()
            if value != other.get(key)
        }

    return {"traefik": only_in(expected, actual), "orchestra": only_in(actual, expected)}


def _tls_secret(name, text):
    chain, marker, key = text.partition(b"-----BEGIN PRIVATE")
    data = {"tls.crt": chain, "tls.key": marker + key, "ca.crt": chain}
    return core.Secret(metadata={"namespace": "default", "name": name}, type="kubernetes.io/tls", data=data)


async def test_middlewares_act_as_in_traefik(rig, tmp_path):
    require("traefik")
    cases = yaml.safe_load(Path(__file__).with_name("traefik_cases.yaml").read_text())
    await rig.services("web", "api")
    await rig.custom_endpoint("auth", _authenticate)
    urls = {name: f"http://127.0.0.1:{min(it)[1]}" for (_, name, _), it in rig.wanted.endpoints.items()}
    certificate = pem("test", names=[f"{name}.test" for name in cases])
    objects = [*map(service, urls), _tls_secret("tls", certificate)]
    objects.append(
        core.Secret(metadata={"namespace": "default", "name": "users"}, data={"users": _USER.encode()})
    )
    for name, case in cases.items():
        own = [resource(f"{name}-{at}", **each) for at, each in enumerate(case["middlewares"])]
        chain = resource(name, chain={"middlewares": [{"name": each.metadata.name} for each in own]})
        tls = {"tls": [f"{name}.test"]}
        objects += [*own, chain, routed(name, f"{name}.test/ web", middlewares=f"default-{name}", tls=tls)]
    assert await serve(rig, *objects) == []

    ours = {"http": rig.ports["nodes/80"], "https": rig.ports["nodes/443"]}
    theirs = {scheme: rig.closed_port() for scheme in ours}
    differences = {}
    async with _traefik(tmp_path, cases, theirs, urls, certificate.decode()):
        for name, case in cases.items():
            for number, request in enumerate(case["requests"]):
                expected = _observed(await _ask(theirs, name, request))
                actual = _observed(await _ask(ours, name, request))
                if actual != expected:
                    differences[f"{name} {number}: {request}"] = _without_common(expected, actual)
    assert not differences, pformat(differences, width=200)


async def test_servers_transports_sticky_cookies_and_client_certificates(rig, tmp_path):
    own = pem("inner.example")
    (tmp_path / "own.pem").write_bytes(own)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "own.pem")
    objects = [_tls_secret("own", own), _tls_secret("tls", pem("mtls.test"))]
    for name, server_name in (("good", "inner.example"), ("bad", "other.example")):
        rig.set_endpoints(name, await rig.endpoint(name, tls=context))
        annotations = {
            "service_serversScheme": "https",
            "service_serverstransport": f"default-{name}@kubernetescrd",
        }
        objects += [
            annotated(
                service(name),
                service_sticky_cookie_name="s",
                service_sticky_cookie_httpOnly="true",
                **annotations,
            ),
            resource(name, "ServersTransport", serverName=server_name, rootCAs=[{"secret": "own"}]),
            routed(name, f"{name}.test/ {name}"),
        ]
    objects += [
        resource("mtls", "TLSOption", clientAuth={"secretNames": ["own"]}),
        routed(
            "mtls",
            "mtls.test/ good",
            tls={"tls": ["mtls.test"]},
            router_tls_options="default-mtls@kubernetescrd",
        ),
    ]
    assert await serve(rig, *objects) == []
    response = await rig.ask("good.test")
    assert response.served_by == "good"
    (cookie,) = response.all("set-cookie")
    assert re.fullmatch(r"s=\S+; Path=/; HttpOnly", cookie)
    assert (await rig.ask("bad.test")).served_by == 503
    assert (await rig.ask("mtls.test")).all("location") == ["https://mtls.test/"]
    for has_certificate in (True, False):
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname = False
        client.verify_mode = ssl.CERT_NONE
        if has_certificate:
            client.load_cert_chain(tmp_path / "own.pem")
        served_by = None
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            port = rig.ports["nodes/443"]
            streams = await asyncio.open_connection(
                "127.0.0.1", port, ssl=client, server_hostname="mtls.test"
            )
            with contextlib.closing(Connection(*streams)) as connection:
                served_by = (await connection.ask("mtls.test")).served_by
        assert served_by == ("good" if has_certificate else None)


def _with_middlewares(name, *specs, backend="web"):
    """Returns an Ingress for the host NAME.test, and its Middlewares."""
    middlewares = [resource(f"{name}-{at}", **each) for at, each in enumerate(specs)]
    names = " ".join(f"default-{each.metadata.name}" for each in middlewares)
    return [*middlewares, routed(name, f"{name}.test/ {backend}", middlewares=names)]


async def test_a_client_cannot_choose_the_host_that_the_authentication_service_sees(rig):
    await rig.services("web")
    await rig.custom_endpoint("auth", _authenticate)
    behind_proxy = global_settings(use_forwarded_headers="true", proxy_real_ip_cidr="127.0.0.0/8")
    objects = _with_middlewares("sso", {"forwardAuth": {"address": "http://auth/"}})
    assert await serve(rig, service("web"), service("auth"), behind_proxy, *objects) == []
    response = await rig.ask("sso.test:80", headers=[("x-forwarded-host", "open.test")])
    assert response.all("x-seen-x-forwarded-host") == ["['sso.test:80']"]
    for host in ("sso.test:@open.test", "sso.test/public?"):
        assert (await rig.ask(host)).status == 400


async def test_retries_requests_in_flight_and_authentication_over_https(rig, tmp_path):
    own = pem("secure", names=["secure.default.svc"])
    (tmp_path / "own.pem").write_bytes(own)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "own.pem")
    rig.set_endpoints("secure", await rig.endpoint("secure", tls=context))
    await rig.services("web")
    rig.set_endpoints("half", await rig.endpoint("half"), ("127.0.0.1", rig.closed_port()))
    statuses = [503, 503, 200, 503, 503, 503]
    has_arrived = asyncio.Event()
    may_respond = asyncio.Event()

    async def respond(reader, writer):
        with contextlib.suppress(OSError, asyncio.IncompleteReadError), contextlib.closing(writer):
            while request := await read_message(reader):
                if request.target == "/slow":
                    has_arrived.set()
                    await may_respond.wait()
                status = statuses.pop(0) if request.target == "/flaky" else 200
                writer.write(f"HTTP/1.1 {status} Done\r\ncontent-length: 0\r\n\r\n".encode())

    await rig.custom_endpoint("app", respond)
    objects = [*map(service, ("secure", "web", "half", "app")), _tls_secret("own", own)]
    objects += _with_middlewares("half", {"retry": {"attempts": 2}}, backend="half")
    objects += _with_middlewares("flaky", {"retry": {"attempts": 3, "status": ["503"]}}, backend="app")
    objects += _with_middlewares("busy", {"inFlightReq": {"amount": 1}}, backend="app")
    # For each host: the authentication service's name, its TLS settings, and who responds.
    authentications = {
        "trusted": ("secure.default.svc", {"caSecret": "own"}, "web"),
        "other-name": ("secure.default", {"caSecret": "own"}, 500),
        "unknown-ca": ("secure.default.svc", {}, 500),
        "unverified": ("secure.default", {"insecureSkipVerify": True}, "web"),
    }
    for name, (host, tls, _) in authentications.items():
        objects += _with_middlewares(name, {"forwardAuth": {"address": f"https://{host}:80/", "tls": tls}})
    assert await serve(rig, *objects) == []

    responses = await asyncio.gather(*(rig.ask(f"{name}.test") for name in authentications))
    assert [each.served_by for each in responses] == [each[2] for each in authentications.values()]
    assert [(await rig.ask("half.test")).served_by for _ in range(4)] == ["half"] * 4
    assert [(await rig.ask("flaky.test", "/flaky")).status for _ in range(2)] == [200, 503]
    assert statuses == []
    slow = asyncio.create_task(rig.ask("busy.test", "/slow"))
    await has_arrived.wait()
    assert (await rig.ask("busy.test")).status == 429
    may_respond.set()
    assert (await slow).status == 200
    await until(lambda: rig.ask("busy.test"), lambda response: response.status == 200)
