"""What `expose --host` and `create ingress` make of what people type, and which names `up` gives."""

import random

import pytest

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.verbs.create_ingress import build_ingress
from orchestra.features.ingress.commands.expose_advice import advice_lines, problem_line
from orchestra.features.ingress.commands.expose_host import (
    choose_http_port,
    parse_hosts_and_paths,
    with_routes,
)
from orchestra.features.ingress.hosts.localhost_ingresses import local_ingresses, shown_routes
from orchestra.features.ingress.model.exposing import IngressRoute, port_of, routes_of, tls_secret_name
from orchestra.features.ingress.model.host_arguments import host_and_path
from orchestra.features.ingress.model.https import (
    CERTIFICATE,
    STATUS_ANNOTATION,
    CertificateStatus,
    encode_certificate_statuses,
)
from orchestra.features.ingress.waiting import NO_ANSWER, NO_CERTIFICATE, RouteCheck
from orchestra.objects import names
from orchestra.objects.codec import to_json
from orchestra.pb import core, networking


@pytest.mark.parametrize(
    ("text", "host", "path"),
    [
        (" Web.Example.ORG. ", "web.example.org", ""),
        ("HTTPS://web.localhost:8443/", "web.localhost", ""),
        ("http://web.example.org/Api/ü b/?a=1#c", "web.example.org", "/Api/%C3%BC%20b"),
        ("Straße.example。", "xn--strae-oqa.example", ""),
        ("*.bücher.lan", "*.xn--bcher-kva.lan", ""),
        ("ab--c", "ab--c", ""),
    ],
)
def test_names_as_people_type_them(text, host, path):
    assert host_and_path(text) == (host, path)


@pytest.mark.parametrize(
    "text",
    [
        *(
            "",
            ".",
            "a..b",
            "-a.org",
            "a_b.org",
            "a b",
            "a\nb",
            "a.*.org",
            "*",
            "me@a.org",
            "\udcff",
            "☃\u200d.org",
        ),
        *(
            "10.0.0.1",
            "[::1]",
            "ftp://a.org",
            "a.org/../b",
            "a.org//b",
            "a" * 64,
            "a." * 127 + "a",
            "a" * 9999,
        ),
    ],
    ids=lambda text: ascii(text[:20]),
)
def test_a_bad_name_is_refused(text):
    with pytest.raises(UsageError, match=r"^invalid (host|path) .{0,400}$"):
        host_and_path(text)


def test_whatever_is_typed_gives_a_valid_name_or_a_refusal():
    rng, accepted = random.Random(1), 0
    for _ in range(3000):
        text = "".join(
            rng.choices(["a", "B", "ü", "web", ".", "-", "*.", "/", ":", "8", "http://", "?", " "], k=4)
        )
        try:
            host, path = host_and_path(text)
        except UsageError:
            continue
        accepted += 1
        assert not names.dns_subdomain(tls_secret_name(host))
        assert host_and_path(host + path) == (host, path)
    assert accepted > 100


@pytest.mark.parametrize(
    ("hosts", "path", "issuer", "why"),
    [
        (["a.org/x"], "/y", "", "give one of them"),
        (["a.lan"], "", "acme", "the private name a.lan"),
    ],
)
def test_what_cannot_work_is_refused(hosts, path, issuer, why):
    with pytest.raises(UsageError, match=why):
        parse_hosts_and_paths(hosts, path, issuer)


def test_the_port_is_guessed_or_asked_for():
    dns, metrics = core.ServicePort(port=53, protocol="UDP"), core.ServicePort(name="metrics", port=9090)
    page = core.ServicePort(name="http", port=81, targetPort={"intVal": 3000})
    assert choose_http_port([dns, metrics], "", "it") == metrics
    assert [choose_http_port([metrics, page], wanted, "it") for wanted in ("", "81", "http", "3000")] == [
        page
    ] * 4
    with pytest.raises(OrchestraError, match=r"it has the ports 9090 \(metrics\), 7: name the one"):
        choose_http_port([metrics, core.ServicePort(port=7)], "", "it")


def stored(name, *rules):
    made = build_ingress(name, rules)
    made.metadata.namespace = "default"
    return made


def test_a_host_keeps_the_certificate_that_its_user_has_brought():
    theirs, routes = (
        stored("web", "a.org/*=web:80,tls=bought"),
        [IngressRoute("a.org", "/api", "api", has_tls=True)],
    )
    made = with_routes(networking.Ingress(metadata={"namespace": "default"}), routes, 80, "", [theirs])
    assert (made.spec.tls[0].secretName, dict(made.metadata.annotations)) == ("bought", {})
    assert with_routes(theirs, routes, 80, "", [theirs]).metadata == theirs.metadata


@pytest.mark.parametrize(
    ("host", "address", "why_not", "words"),
    [
        (
            "a.org",
            "lb.example.org",
            NO_CERTIFICATE,
            ["will answer", "lb.example.org in public DNS", "terms", "port 80"],
        ),
        ("a.org", "192.168.1.5", NO_CERTIFICATE, ["forwards the ports 80 and 443 to 192.168.1.5"]),
        ("a.org", "127.77.0.11", NO_CERTIFICATE, ["127.0.0.1 in your DNS", "--certificate=cluster"]),
        ("a.lan", "192.0.2.1", "", ["answers at  https://a.lan\n", "/etc/hosts", "certificate root"]),
        ("a.lan", "192.0.2.1", NO_ANSWER, ["orchestra can-reach -n default proxy svc/web 80"]),
        ("a.localhost", "192.0.2.1", "", ["on their own computer"]),
    ],
)
def test_what_is_left_to_do(host, address, why_not, words):
    made = stored("web", f"{host}/*=web:80,tls=a")
    made.metadata.annotations[CERTIFICATE] = "auto"
    said = "\n".join(advice_lines(made, next(routes_of(made)), 80, RouteCheck([address], 443, why_not)))
    assert [word for word in words if word not in said] == []


@pytest.mark.parametrize(
    ("host", "standing", "first", "said"),
    [
        (
            "nas",
            CertificateStatus("a", issuer="cluster", problem="no"),
            "answers at  http://nas",
            "error: nas gets no",
        ),
        (
            "a.org",
            CertificateStatus("a", issuer="https://ca", next=1, problem="no"),
            "answers at  http://a.org",
            "warning:",
        ),
        # These are the problems of an earlier issuer and of another Secret.
        (
            "a.lan",
            CertificateStatus("a", issuer="https://ca", problem="no"),
            "will answer at  https://a.lan",
            "",
        ),
        (
            "a.lan",
            CertificateStatus("b", issuer="cluster", problem="no"),
            "will answer at  https://a.lan",
            "",
        ),
    ],
)
def test_a_certificate_that_has_failed_is_not_promised(host, standing, first, said):
    made, outcome = stored("web", f"{host}/*=web:80,tls=a"), RouteCheck(["192.0.2.1"], 443, NO_CERTIFICATE)
    made.metadata.annotations.update(
        {CERTIFICATE: "auto", STATUS_ANNOTATION: encode_certificate_statuses([standing])}
    )
    route = next(routes_of(made))
    assert next(advice_lines(made, route, 80, outcome)) == f"web {first}"
    found = problem_line(made, route, outcome)
    assert (found.startswith(said), found.endswith(": no")) == (True, bool(said))


@pytest.mark.parametrize(
    ("listed", "ports"), [((), [80, 443]), ((443, 8080), [8080, 443]), ((8443, 80), [80, 8443])]
)
def test_the_ports_of_a_status(listed, ports):
    made = networking.Ingress()
    made.status.loadBalancer.ingress.add(ip="192.0.2.1", ports=[{"port": each} for each in listed])
    assert [port_of(made, has_tls=each) for each in (False, True)] == ports


def test_rules_in_kubectls_notation():
    made = build_ingress(
        "a", ["a.org/*=web:80,tls=s", "/b=api:http", "a.org/c*=web:81", "b.org/=web:80,tls=s"], "rest:80"
    )
    assert to_json(made.spec)["tls"] == [{"hosts": ["a.org", "b.org"], "secretName": "s"}]
    assert [
        (
            rule.host,
            each.path,
            each.pathType,
            each.backend.service.port.name or each.backend.service.port.number,
        )
        for rule in made.spec.rules
        for each in rule.ingressRuleValue.http.paths
    ] == [
        ("a.org", "/", "Prefix", 80),
        ("a.org", "/c", "Prefix", 81),
        ("", "/b", "Exact", "http"),
        ("b.org", "/", "Exact", 80),
    ]
    for rules, default in (([], ""), (["a.org=web:80"], ""), (["/=web"], ""), ([], "web")):
        with pytest.raises(UsageError):
            build_ingress("a", rules, default)


def test_up_names_the_web_services_that_have_no_local_name():
    def service(name, namespace="default", /, **port):
        spec = {"selector": {"app": name}, "ports": [port]}
        return core.Service(metadata={"name": name, "namespace": namespace}, spec=spec)

    services = [
        service("web", port=80),
        service("web", "shop", port=9000, nodePort=30000),
        service("public", port=3000, name="http"),
        service("named", port=80),
        service("db", port=5432),
        service("redis", port=6379, nodePort=30001, name="redis"),
        service("dns", port=80, protocol="UDP"),
    ]
    own = stored("own", "my.localhost/app*=named:80", "*.a.org/*=public:3000,tls", "*.a.org/x=public:3000")
    made = list(local_ingresses(services, [own]))
    assert list(local_ingresses(services, [own, *made])) == made
    assert [route.url(8080) for _, route in shown_routes([own, *made])] == [
        "http://my.localhost:8080/app",
        "http://public.localhost:8080",
        "http://web.localhost:8080",
        "http://web.shop.localhost:8080",
        "https://www.a.org:8080",
    ]
