"""The counters of routes and the access log, with a real HAProxy."""

import asyncio
import contextlib
import fcntl
import json
import os
import re
import socket
from collections import Counter

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.base.clock import SystemClock
from orchestra.features.ingress.model.annotations.access_logs import VARIABLES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.global_sections import ADMIN_SOCKET
from orchestra_agent.features.ingress.haproxy.proxy import HAProxyController
from orchestra_agent.features.ingress.haproxy.request_log.follower import RecordFollower
from orchestra_agent.features.ingress.monitoring import monitor as busy_routes
from orchestra_agent.features.ingress.monitoring.monitor import RouteMonitor
from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import PATTERN, backend, host, read_message, rule
from tests.integration.features.ingress.haproxy.test_access import BASIC, login
from tests.unit.features.ingress.control.ingresses.passwords import password_secret
from tests.unit.features.ingress.control.ingresses.translating import global_settings
from tests.unit.features.ingress.control.leader import ingress, service
from tests.waiting import until

# The fields of ingress-nginx's default format. As in CrowdSec's parser, a quoted field ends at any quote.
DEFAULT_LINE = re.compile(
    r'(?P<client>\S+) - (?P<user>\S+) \[\d\d/\w{3}/\d{4}(:\d\d){3} [-+]\d{4}\] "(?P<request>[^"]*)" '
    r'(?P<status>\d{3}) \d+ "(?P<referer>[^"]*)" "(?P<agent>[^"]*)" \d+ \d+\.\d{3} \[(?P<upstream>\S*)\] \[\] '
    r"(?P<address>\S+) \d+ \d+\.\d{3} (?P<upstream_status>\S+) [0-9a-f]{32}"
)


class Agent:
    """Gives the rig a controller that counts requests, as the node's agent has."""

    def __init__(self, rig):
        self.rig = rig
        self.start()

    def start(self):
        self.monitor = RouteMonitor(SystemClock())
        self.follower = RecordFollower(self.monitor)
        self.rig.proxy = HAProxyController(self.rig.folder, ["haproxy"], self.rig.version, self.follower)

    def scrape(self):
        metrics = Metrics()
        self.monitor.add_metrics(metrics)
        return metrics.text()

    def counts(self):
        """By "ROUTE BACKEND STATUS"."""
        pattern = r'_requests_total\{backend="(?:default/)?(.*?)",.*route="(.*)",status="(\w+)"\} ([1-9]\d*)'
        found = re.findall(pattern, self.scrape())
        return {f"{route} {name} {status}": int(count) for name, route, status, count in found}

    async def has_counted(self, expected):
        await until(self.counts, lambda counts: counts == expected)

    def kept(self, name):
        report = self.monitor.report(wire.RouteQuery(log_of=f"Ingress/default/{name}"))
        return [line.text.decode() for line in report.lines]

    async def printed(self, count):
        """Waits for the lines of requests in HAProxy's output."""

        def lines():
            return [each for each in self.rig.log.read_text().splitlines() if '"' in each]

        return await until(lines, lambda found: len(found) >= count)


@pytest.fixture
async def agent(rig):
    await rig.services("web", "api")
    made = Agent(rig)
    yield made
    made.follower.close()


async def test_routes_that_share_a_backend_are_counted_apart_with_the_answers_of_the_proxy(rig, agent):
    objects = [
        *map(service, ("web", "api", "idle")),
        ingress("a", "a.org/ web", "a.org/api api"),
        ingress("closed", "closed.org/ web", whitelist_source_range="10.0.0.0/8"),
        ingress("limited", "limited.org/ web", limit_rpm="1", limit_burst_multiplier="1"),
        ingress("moved", "moved.org/ web", force_ssl_redirect="true"),
        ingress("idle", "idle.org/ idle"),
    ]
    assert await serve(rig, *objects) == []
    workers = rig.workers()
    assert await serve(rig, *objects, ingress("b", "b.org/ web")) == []
    assert rig.workers() == workers
    for name in ("a", "a", "b", "closed", "limited", "limited", "limited", "moved", "idle", "unknown"):
        await rig.ask(f"{name}.org")
    await rig.ask("a.org", "/api/1")
    await until(agent.counts, lambda counts: sum(counts.values()) == 11)
    counts = agent.counts()
    limited = [counts.pop(key) for key in list(counts) if key.startswith("limited web")]
    assert len(limited) == 2
    assert counts == {
        "a web 2xx": 2,
        "a api 2xx": 1,
        "b web 2xx": 1,
        "closed web 4xx": 1,
        "moved  3xx": 1,
        "idle idle 5xx": 1,
        "  4xx": 1,
    }
    # Without an access log, only failures are kept.
    assert agent.kept("a") == []
    (failure,) = agent.kept("idle")
    assert re.fullmatch(
        r'\S+T\S+ 503 SC .* client=127.0.0.1 "idle.org" "/" endpoint=<NOSRV> retries=0', failure
    )
    await serve(rig, *objects)
    assert 'route="b"' not in agent.scrape()


async def test_without_metrics_failures_are_still_logged(rig, agent):
    objects = service("web"), service("idle"), ingress("a", "a.org/ web", "a.org/idle idle")
    assert await serve(rig, global_settings(enable_metrics="false"), *objects) == []
    assert [(await rig.ask("a.org", path)).status for path in ("/", "/idle")] == [200, 503]
    await until(lambda: agent.kept("a"))
    assert (agent.scrape(), agent.monitor.report(wire.RouteQuery()).no_metrics) == ("", True)


async def test_weighted_and_conditional_rules_are_counted(rig, agent):
    source = "HTTPRoute/default/split"
    split = rule("/p[0-9]", kind=PATTERN, source=source, backends=[backend("web"), backend("api")])
    answer = rule("", source="GRPCRoute/default/fixed", answer=routes.Answer(status=200, text="fine"))
    await rig.apply(host("a.org", split, answer))
    served = Counter([(await rig.ask("a.org", "/p1")).served_by for _ in range(10)])
    assert (await rig.ask("a.org")).body == b"fine"
    await agent.has_counted(
        {"fixed  2xx": 1} | {f"split {name} 2xx": count for name, count in served.items()}
    )


async def test_each_request_counts_once_across_a_reload_and_the_old_worker_ends(rig, agent):
    objects = [service("web"), ingress("a", "a.org/ web", enable_access_log="true")]
    await serve(rig, *objects)
    idle = await rig.connect()
    await idle.ask("a.org", "/before")
    slow = await rig.connect()
    slow.writer.write(b"POST /slow HTTP/1.1\r\nHost: a.org\r\nContent-Length: 1\r\n\r\n")
    await until(lambda: rig.proxy.is_using(rig.wanted.endpoints["default", "web", 80]))
    await serve(rig, *objects, ingress("b", "b.org/ web", upstream_vhost="needs.a.reload"))
    assert len(rig.workers()) == 2
    assert (await idle.ask("a.org", "/handed-over")).status == 200
    slow.writer.write(b"1")
    assert (await read_message(slow.reader)).status == 200
    await rig.ask("a.org", "/after")
    idle.close()
    slow.close()
    await until(lambda: len(rig.workers()) == 1)
    await agent.has_counted({"a web 2xx": 4})
    lines = [DEFAULT_LINE.fullmatch(line) for line in await agent.printed(4)]
    assert sorted(line["request"].split()[1] for line in lines) == [
        "/after",
        "/before",
        "/handed-over",
        "/slow",
    ]
    assert {line["client"] for line in lines} == {"127.0.0.1"}

    # The next agent does not count the earlier requests again.
    agent.follower.close()
    agent.start()
    assert await rig.proxy.serves()

    async def counts_after_request():
        await rig.ask("b.org")
        return agent.counts()

    assert list(await until(counts_after_request)) == ["b web 2xx"]


async def test_a_busy_route_is_sampled_and_its_counts_stay_exact_across_a_reload(rig, agent, monkeypatch):
    monkeypatch.setattr(busy_routes, "BUSY_RATE", 0.001)

    async def respond(reader, writer):
        while not reader.at_eof():
            with contextlib.suppress(asyncio.IncompleteReadError):
                path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
                if path == b"/broken":
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n")
                    break
                writer.write(b"HTTP/1.1 %b X\r\nContent-Length: 0\r\n\r\n" % path[1:])
        writer.close()

    await rig.custom_endpoint("busy", respond)
    objects = [
        global_settings(use_forwarded_headers="true", proxy_real_ip_cidr="127.0.0.0/8"),
        service("busy"),
        # These requests pass two frontends.
        ingress("twice", "twice.org/ busy", force_ssl_redirect="true"),
        ingress("plain", "plain.org/ busy"),
        ingress("logged", "logged.org/ busy", enable_access_log="true"),
        # The limits take all stick counters.
        ingress("limited", "limited.org/ busy", limit_rps="9999", limit_rpm="9999", limit_connections="9"),
    ]
    assert await serve(rig, *objects) == []
    connection = await rig.connect()
    sent = Counter()

    async def send(status=200, names=("twice", "plain", "logged", "limited")):
        for name in names:
            response = await connection.ask(f"{name}.org", f"/{status}", [("X-Forwarded-Proto", "https")])
            assert response.status == status
            sent[f"{name} busy {status // 100}xx"] += 1

    def ask_haproxy(command):
        return rig.proxy._runtime_api._ask(ADMIN_SOCKET, command)

    async def has_sample():
        await send()
        return "--1" in await ask_haproxy("show events requests")

    # The 97th request after the agent's next poll is a sample.
    await send()
    await until(lambda: ask_haproxy("show map busy.map"), str.strip)
    for _ in range(96):
        await send(names=["plain"])
    await until(has_sample)
    await send(500)
    broken = await rig.connect()
    broken.writer.write(b"GET /broken HTTP/1.1\r\nHost: plain.org\r\n\r\n")
    assert b"200 OK" in await broken.reader.read()
    sent["plain busy 2xx"] += 1
    for _ in range(5):
        await send()
    await serve(rig, *objects, ingress("b", "b.org/ busy", upstream_vhost="needs.a.reload"))
    connection = await rig.connect()
    await send()
    await agent.has_counted(sent)
    assert [line.split('"')[1] for line in agent.kept("plain")] == [
        "GET /500 HTTP/1.1",
        "GET /broken HTTP/1.1",
    ]
    assert len(agent.kept("logged")) == sent["logged busy 2xx"] + 1


async def test_the_access_log_has_the_format_of_ingress_nginx_and_no_credentials(rig, agent):
    settings = global_settings(
        use_forwarded_headers="true", proxy_real_ip_cidr="127.0.0.0/8", skip_access_log_urls="/healthz"
    )
    objects = [
        settings,
        service("web"),
        password_secret(),
        ingress("a", "a.org/ web", enable_access_log="true", force_ssl_redirect="true"),
        ingress("locked", "locked.org/ web", enable_access_log="true", **BASIC),
        ingress("quiet", "quiet.org/ web"),
    ]
    assert await serve(rig, *objects) == []
    await rig.ask("quiet.org")
    await rig.ask("a.org", "/healthz")
    await rig.ask("a.org", "/1")
    headers = [
        ("X-Forwarded-For", "203.0.113.7"),
        ("X-Forwarded-Proto", "https"),
        ("User-Agent", 'evil" 200 \\"/\x1bé'),
        ("Referer", "https://b.org/?code=sesame&page=2"),
        ("Cookie", "session=sesame"),
    ]
    await rig.ask("a.org", '/2/a/../"y?access_token=sesame&q=%20', headers)
    await rig.ask("locked.org", "/3", login("sesame-as-a-name"))
    await rig.ask("locked.org", "/4", login("apr1"))
    await rig.ask(
        "locked.org", "/5" + '"' * 4000 + "?" + '"' * 4000, [(name, '"' * 3000) for name, _ in headers[2:4]]
    )
    printed = sorted(await agent.printed(5), key=lambda line: line.partition('"')[2])
    assert "sesame" not in rig.log.read_text()
    redirected, handed_over, refused, admitted, long = map(DEFAULT_LINE.fullmatch, printed)
    assert redirected.group("status", "upstream", "address", "upstream_status") == ("308", "-", "-", "-")
    ((address, port),) = rig.wanted.endpoints["default", "web", 80]
    assert handed_over.groupdict() == {
        "client": "203.0.113.7",
        "user": "-",
        "request": r"GET /2/\x22y?access_token=hidden&q=%20 HTTP/1.1",
        "status": "200",
        "referer": "https://b.org/?code=hidden&page=2",
        "agent": r"evil\x22 200 \x5C\x22/\x1b\xc3\xa9",
        "upstream": "default-web-80",
        "address": f"{address}:{port}",
        "upstream_status": "200",
    }
    assert refused.group("user", "status") == ("-", "401")
    assert admitted.group("user", "status") == ("apr1", "200")
    assert long["status"] == "401"
    await agent.has_counted(
        {"quiet web 2xx": 1, "a  3xx": 2, "a web 2xx": 1, "locked web 2xx": 1, "locked web 4xx": 2}
    )
    kept = [set(agent.kept(name)) for name in ("a", "locked", "quiet")]
    assert kept == [set(printed[:2]), set(printed[2:]), set()]
    # Only the first access log needs a reload.
    workers = rig.workers()
    await serve(rig, *objects[:-1], ingress("quiet", "quiet.org/ web", enable_access_log="true"))
    await rig.ask("quiet.org")
    await until(lambda: agent.kept("quiet"))
    assert rig.workers() == workers


async def test_a_format_of_the_cluster_logs_all_routes_as_json(rig, agent):
    fields = {name: f"${name}" for name in (*VARIABLES, "http_x_one", "http_authorization", "geoip_city")}
    log_format = json.dumps(fields | {"text": "%ci $status$ ${status}ok"}, indent=1).replace('\n "', '"')
    settings = global_settings(log_format_upstream=log_format, log_format_escape_json="true")
    objects = ingress("a", "a.org/ web"), ingress("off", "off.org/ web", enable_access_log="false")
    (problem,) = await serve(rig, settings, service("web"), *objects)
    assert "without $geoip_city, $http_authorization" in problem.message
    await rig.ask("off.org")
    await rig.ask("A.org:80", "/p?q=1", [("X-One", 'é"\\'), ("X-Forwarded-For", "1.2.3.4"), *login("a")])
    await rig.ask("unknown.org")
    line, unmatched = sorted(map(json.loads, await agent.printed(2)), key=lambda each: each["status"])
    empty = {"http_authorization", "geoip_city", "remote_user", "ssl_cipher", "ssl_protocol"}
    assert {name for name, value in line.items() if not value} == empty
    names = "host args request_uri namespace ingress_name service_name service_port http_x_one text"
    assert [line[name] for name in names.split()] == [
        *("a.org", "q=1", "/p?q=1", "default", "a", "web", "80"),
        *('é"\\', "%ci 200$ 200ok"),
    ]
    assert (unmatched["status"], unmatched["ingress_name"]) == ("404", "")


async def test_a_buffered_request_counts_once_even_if_the_buffer_refuses_it(rig, agent):
    buffering = ingress("a", "a.org/ web", proxy_request_buffering="on", proxy_body_size="4")
    assert await serve(rig, service("web"), buffering) == []
    for body, status in ((b"1234", 200), (b"12345", 413)):
        connection = await rig.connect()
        head = b"PUT / HTTP/1.1\r\nHost: a.org\r\nTransfer-Encoding: chunked\r\n\r\n"
        connection.writer.write(head + b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body))
        response = await read_message(connection.reader)
        assert (response.status, response.all("x-orchestra-refused")) == (status, [])
    await agent.has_counted({"a web 2xx": 1, "a web 4xx": 1})


async def test_lines_go_to_a_syslog_server_instead(rig, agent):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.setblocking(False)
        port = str(server.getsockname()[1])
        settings = global_settings(enable_syslog="true", syslog_host="127.0.0.1", syslog_port=port)
        assert await serve(rig, settings, service("web"), ingress("a", "a.org/ web")) == []
        await rig.ask("a.org")
        message = await asyncio.get_running_loop().sock_recv(server, 5000)
    assert DEFAULT_LINE.fullmatch(message.decode().rstrip().partition("]: ")[2])
    await until(lambda: agent.kept("a"))
    assert await agent.printed(0) == []


async def test_requests_go_on_while_nobody_reads_the_log(rig, agent):
    os.mkfifo(rig.log)
    reader = os.open(rig.log, os.O_RDONLY | os.O_NONBLOCK)
    try:
        fcntl.fcntl(reader, fcntl.F_SETPIPE_SZ, 4096)
        await serve(rig, service("web"), ingress("a", "a.org/ web", enable_access_log="true"))
        connection = await rig.connect()
        for _ in range(20):
            assert (await connection.ask("a.org", "/" + "a" * 800)).status == 200
        await agent.has_counted({"a web 2xx": 20})
    finally:
        os.close(reader)
