"""The annotations auth-tls-*, in a real HAProxy."""

import ssl
from datetime import datetime
from urllib.parse import unquote

from tests.integration.features.ingress.haproxy.ingresses import serve
from tests.integration.features.ingress.haproxy.rig import read_message
from tests.integration.features.ingress.haproxy.tls_peers import ask, ask_resuming, client, connect
from tests.unit.features.ingress.control.authorities import Identity, authority, secret_of
from tests.unit.features.ingress.control.leader import ingress, service

OURS = authority("ours")
# Its name is the same, and only its key differs.
THEIRS = authority("ours")
ALICE = Identity("CN=alice,O=Shop", OURS)
MALLORY = Identity("CN=alice,O=Shop", THEIRS)
FORGED = [
    ("ssl-client-verify", "SUCCESS"),
    ("ssl_client_subject_dn", "CN=root"),
    ("ssl-client-cert", "x"),
    ("x-orchestra-tls-result", "0"),
]
COMMON = [
    service("web"),
    secret_of("tls", own=Identity("CN=server", names=["*.org"])),
    secret_of("ours", OURS),
    secret_of("theirs", THEIRS),
]


def site(name, path="/", **annotations):
    title = name + path.strip("/").replace("/", "")
    return ingress(title, f"{name}.org{path} web", tls={"tls": [f"{name}.org"]}, **annotations)


def client_headers(response):
    return {name: value for name, value in response.received.headers if "ssl" in name or "tls" in name}


async def test_each_mode_admits_its_clients_and_describes_them_to_the_backend(rig):
    await rig.services("web")
    revoked = Identity("CN=revoked", OURS)
    expired = Identity("CN=expired", OURS, ends=datetime(2021, 1, 1))
    middle = authority("middle", OURS)
    near = Identity("CN=near", middle)
    far = Identity("CN=far", authority("lower", middle))
    # By default, `openssl req -x509` marks a self-signed certificate as an authority.
    pinned = [authority("device"), Identity("CN=leaf"), authority("old", ends=datetime(2021, 1, 1))]
    problems = await serve(
        rig,
        *COMMON,
        secret_of("pinned", ca_crt=b"".join(each.certificate for each in pinned)),
        site("pinned", auth_tls_secret="pinned", auth_tls_verify_depth="1"),
        secret_of("listed", OURS, ca_crl=OURS.revoking(revoked)),
        site("on", auth_tls_secret="default/ours", auth_tls_pass_certificate_to_upstream="true"),
        site("optional", auth_tls_secret="ours", auth_tls_verify_client="optional"),
        site("any", auth_tls_secret="ours", auth_tls_verify_client="optional_no_ca"),
        site("off", auth_tls_secret="ours", auth_tls_verify_client="off"),
        site("named", auth_tls_secret="ours", auth_tls_match_cn="CN=(bob|near)$"),
        site("page", auth_tls_secret="ours", auth_tls_error_page="https://help.org/a%20b?c#d"),
        site("local", auth_tls_secret="ours", auth_tls_error_page="/help.html", auth_tls_match_cn="CN=alice"),
        site("listed", auth_tls_secret="listed"),
        site("shallow", auth_tls_secret="ours", auth_tls_verify_depth="1"),
    )
    assert problems == []

    async def statuses(name, *identities):
        return [(await ask(rig, f"{name}.org", client(each))).status for each in identities]

    assert await statuses("on", ALICE, None, MALLORY, expired, far) == [200, 400, 400, 400, 200]
    assert await statuses("optional", ALICE, None, MALLORY) == [200, 200, 400]
    assert await statuses("any", ALICE, None, Identity("CN=self"), expired) == [200, 200, 200, 400]
    assert await statuses("named", near, ALICE, None) == [200, 403, 400]
    assert await statuses("listed", ALICE, revoked) == [200, 400]
    assert await statuses("shallow", ALICE, near, far) == [200, 200, 400]
    assert await statuses("pinned", *pinned, authority("device")) == [200, 200, 400, 400]
    assert (await ask(rig, "page.org")).all("location") == ["https://help.org/a%20b?c#d"]
    for target in ("/", "/help.html?admin", "/help.html/x", "/help.html/../x"):
        assert (await ask(rig, "local.org", target=target)).all("location") == ["/help.html"]
    assert (await ask(rig, "local.org", target="/help.html", method="POST")).status == 302
    page = await ask(rig, "local.org", target="/help.html", headers=FORGED)
    assert client_headers(page) == {"ssl-client-verify": "NONE"}

    headers = client_headers(await ask(rig, "on.org", client(ALICE), headers=FORGED))
    assert unquote(headers.pop("ssl-client-cert")) == ALICE.certificate.decode()
    assert headers == {
        "ssl-client-verify": "SUCCESS",
        "ssl-client-subject-dn": "CN=alice,O=Shop",
        "ssl-client-issuer-dn": "CN=ours",
    }
    for name, sni in (("optional.org", "optional.org"), ("off.org", "off.org"), ("off.org", "on.org")):
        identity = ALICE if name == "off.org" else None
        response = await ask(rig, name, client(identity), sni=sni, headers=FORGED)
        assert client_headers(response) == {"ssl-client-verify": "NONE"}
    unknown = await ask(rig, "any.org", client(Identity("CN=self")))
    assert client_headers(unknown)["ssl-client-verify"] == "FAILED:self-signed certificate"


async def test_no_other_connection_stands_in_for_a_certificate(rig):
    await rig.services("web")
    objects = [
        *COMMON,
        site("a", auth_tls_secret="ours", ssl_redirect="false"),
        site("a", "/sibling", ssl_redirect="false"),
        site("a", "/.well-known/acme-challenge/token"),
        site("b", "/admin", auth_tls_secret="theirs"),
        site("b", rewrite_target="/"),
        site("open"),
        # This gives the port a default certificate.
        ingress("hostless", "/other web", tls={"tls": []}),
    ]
    assert await serve(rig, *objects) == []
    assert (await ask(rig, "a.org", client(ALICE), target="/sibling")).served_by == "web"
    assert (await ask(rig, "a.org", target="/sibling")).status == 400
    for sni in ("b.org", "open.org", "unknown.org", ""):
        assert (await ask(rig, "A.org.:443", client(MALLORY), sni=sni, headers=FORGED)).status == 421
    for target in ("/", "/sibling", "/.well-known/acme-challenge/other"):
        assert (await rig.ask("a.org", target, FORGED)).status == 400
    assert (await rig.ask("a.org", "/.well-known/acme-challenge/token")).served_by == "web"
    assert (await rig.ask("b.org")).status == 308
    assert (await rig.ask("b.org", "/.well-known/acme-challenge/other")).status == 400
    # The other hosts of the port are not asked for a certificate, and keep the client's address.
    response = await ask(rig, "open.org", source="127.0.0.7")
    assert response.received.all("x-real-ip") == ["127.0.0.7"]

    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        for options in (0, ssl.OP_NO_TICKET):
            context = client(MALLORY, version)
            context.options |= options
            response, session, _ = await ask_resuming(rig, "b.org", context)
            assert response.served_by == "web"
            response, _, is_resumed = await ask_resuming(rig, "a.org", context, session)
            assert (response.status, is_resumed) == (400, False)
    context = client()
    _, session, _ = await ask_resuming(rig, "open.org", context)
    assert (await ask_resuming(rig, "open.org", context, session))[2]

    # After a reload, the old worker hands the next request of each of these connections to the new worker.
    peers = [("a.org", ALICE), ("a.org", None), ("b.org", MALLORY), ("open.org", None)]
    connections = [await connect(rig, sni, client(identity)) for sni, identity in peers]
    for connection in connections:
        assert (await connection.ask("open.org")).served_by == "web"
    workers = rig.workers()
    assert await serve(rig, *objects, site("c", auth_tls_secret="ours", auth_tls_match_cn="CN=c")) == []
    assert rig.workers() > workers
    responses = [await each.ask("a.org", headers=FORGED) for each in connections]
    assert [each.status for each in responses] == [200, 400, 421, 421]
    assert client_headers(responses[0])["ssl-client-subject-dn"] == "CN=alice,O=Shop"
    for connection in connections:
        connection.close()


async def test_unusable_or_conflicting_authorities_close_only_their_own_host(rig):
    await rig.services("web")
    damaged = b"-----BEGIN CERTIFICATE-----\nMAMCAQE=\n-----END CERTIFICATE-----\n"
    problems = await serve(
        rig,
        *COMMON,
        secret_of("damaged", ca_crt=damaged),
        site("missing", auth_tls_secret="none-such"),
        site("missing", "/sibling"),
        site("damaged", auth_tls_secret="damaged"),
        site("a", auth_tls_secret="ours"),
        site("a", "/second", auth_tls_secret="theirs"),
        site("open"),
    )
    assert sorted(each.reason for each in problems) == ["Refused", "RefusedByProxy", "RefusedByProxy"]
    assert (await ask(rig, "missing.org", target="/sibling")).status == 503
    assert (await ask(rig, "damaged.org", client(ALICE))).status == 0
    assert (await ask(rig, "damaged.org", client(ALICE), sni="open.org")).status == 421
    assert (await ask(rig, "a.org", client(ALICE), target="/second")).status == 500
    assert (await ask(rig, "a.org", client(ALICE))).served_by == "web"
    assert (await ask(rig, "open.org")).served_by == "web"


async def test_a_buffered_request_keeps_its_certificate_and_gains_none(rig):
    await rig.services("web")
    assert await serve(rig, *COMMON, site("a", auth_tls_secret="ours", proxy_request_buffering="on")) == []
    forged = "".join(f"{name}: {value}\r\n" for name, value in FORGED)
    request = (
        f"PUT / HTTP/1.1\r\nHost: a.org\r\n{forged}Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n"
    )
    responses = []
    for identity in (ALICE, None):
        connection = await connect(rig, "a.org", client(identity))
        rig.close_later(connection)
        connection.writer.write(request.encode())
        responses.append(await read_message(connection.reader))
    assert client_headers(responses[0])["ssl-client-subject-dn"] == "CN=alice,O=Shop"
    assert (responses[0].received.body, responses[1].status) == (1, 400)
