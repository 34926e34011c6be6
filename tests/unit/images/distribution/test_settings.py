"""The registries file, Docker's credentials, and proxies."""

import json
import os

import pytest
from yarl import URL

from orchestra.images.distribution.endpoints import Login
from orchestra.images.distribution.logins import logins_in
from orchestra.images.distribution.proxies import proxy_for
from orchestra.images.distribution.registries import load_registries
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference

MIRRORS = """
mirrors:
  docker.io: {endpoint: ["http://a.test:5", b.test/v2/hub/], rewrite: {"^library/(.*)": "copy/$1"}}
  plain.test: {endpoint: ["http://plain.test"]}
  "*": {endpoint: [all.test]}
"""


def places(tmp_path, text, name="r.test/a"):
    (tmp_path / "r.yaml").write_text(text)
    found = load_registries(tmp_path / "r.yaml").places(parse_reference(name).qualified())
    return " ".join(f"{each.url}/{place.repository}" for place in found for each in place.endpoints)


@pytest.mark.parametrize(
    ("text", "name", "urls"),
    [
        (
            MIRRORS,
            "a",
            "http://a.test:5/v2/copy/a https://b.test/v2/hub/copy/a https://registry-1.docker.io/v2/library/a",
        ),
        (MIRRORS, "plain.test/a", "http://plain.test/v2/a"),
        (MIRRORS, "r.test/a", "https://all.test/v2/a https://r.test/v2/a"),
        (MIRRORS + "disable-default-registry-endpoint: true", "r.test/a", "https://all.test/v2/a"),
        ("", "localhost:5/a", "https://localhost:5/v2/a http://localhost:5/v2/a"),
    ],
)
def test_mirrors_come_before_the_registry(tmp_path, text, name, urls):
    assert places(tmp_path, text, name) == urls


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (
            "mirrors: {a: {endpoints: []}}",
            "mirrors: a: unknown field 'endpoints'; known are endpoint, rewrite",
        ),
        ("mirrors: {a: {endpoint: b}}", "'endpoint' has to be a list"),
        ("mirrors: {a: {endpoint: ['ftp://b']}}", "is not like https://"),
        ("mirrors: {a: {endpoint: ['http://u:sesame@b']}}", "belong under configs"),
        ("mirrors: {a: {rewrite: {a: $2}}}", "invalid group"),
        ("mirrors: {a: {rewrite: {'a{99999999999}': b}}}", "too large"),
        ("configs: {r.test: {tls: {ca_file: none}}}", "tls: .*No such file"),
        ("configs: {a: {auth: {auth: sesame}}}", "base64"),
        ("configs: {a: {auth: {password: *sesame}}}", "not YAML"),
    ],
)
def test_errors_name_the_place_and_no_password(tmp_path, text, why):
    with pytest.raises(FormatError, match=f"r.yaml:(1:)? .*{why}") as raised:
        places(tmp_path, text)
    assert "sesame" not in str(raised.value)


@pytest.mark.parametrize(
    ("key", "host", "matches"),
    [
        ("https://index.docker.io/v1/", "docker.io", True),
        ("*.r.test", "eu.r.test", True),
        ("r.test/team", "r.test", True),
        ("[::1]:5", "[::1]:5", True),
        ("*.test", "eu.r.test", False),
        ("r.test", "r.test:5", False),
        ("r.test", "r.test.other.test", False),
        ("r.test/te", "r.test", False),
    ],
)
def test_a_login_is_for_its_registry_only(key, host, matches):
    for config in ({"auths": {key: {"auth": "dTpwOnE="}}}, {key: {"username": "u", "password": "p:q"}}):
        assert logins_in(json.dumps(config).encode(), host, "team/web") == [Login("u", "p:q")] * matches


_SERVERS = "a.test x.a.test xa.test x.a.test:80 xn--bcher-kva.test 192.0.2.1 192.0.2.200:80 [2001:db8::1]"
# By NO_PROXY: the servers that Go reaches directly.
EXEMPT = {
    "": "",
    "b.test,*": _SERVERS,
    " b.test , A.Test,,": "a.test x.a.test x.a.test:80",
    ".a.test": "x.a.test x.a.test:80",
    "*.a.test": "x.a.test x.a.test:80",
    "a.test:80": "x.a.test:80",
    "a.test:": "a.test x.a.test x.a.test:80",
    "bücher.test": "xn--bcher-kva.test",
    "192.0.2.1,192.0.2.200:443": "192.0.2.1",
    "::ffff:192.0.2.200": "192.0.2.200:80",
    "192.0.2.77/25": "192.0.2.1",
    "2001:db8::/32": "[2001:db8::1]",
    "2001:DB8:0::1": "[2001:db8::1]",
    "[2001:db8::1]:443": "[2001:db8::1]",
    "*a.test,a.test b.test,a.test;b.test,https://a.test,*:443,:443,.,.2.1,192.0.2.*,[2001:db8::1]": "",
    "192.0.2.0/255.255.255.0,192.0.2.0/33": "",
}


@pytest.mark.parametrize("no_proxy", EXEMPT)
def test_no_proxy_is_read_as_by_go(monkeypatch, no_proxy):
    monkeypatch.setattr(os, "environ", {"https_proxy": "p.test:3128", "no_proxy": no_proxy})
    urls = {each: URL(f"https://{each}") for each in _SERVERS.split()}
    direct = [each for each, url in urls.items() if not proxy_for("https", url.raw_host, url.port)]
    assert direct == EXEMPT[no_proxy].split()


@pytest.mark.parametrize(
    ("variables", "host", "expected"),
    [
        ({"HTTPS_PROXY": "u:p@upper:1", "https_proxy": "lower"}, "a.test", "http://u:p@upper:1"),
        ({"HTTPS_PROXY": "", "https_proxy": "socks5h://lower"}, "a.test", "socks5h://lower"),
        ({"https_proxy": "p", "NO_PROXY": "b.test", "no_proxy": "a.test"}, "a.test", "http://p"),
        ({"HTTP_PROXY": "p", "ALL_PROXY": "p", "Https_Proxy": "p"}, "a.test", None),
        *(
            ({"HTTPS_PROXY": "p"}, each, None)
            for each in ("localhost", "127.8.0.1", "::1", "::ffff:127.0.0.1")
        ),
    ],
)
def test_the_variable_in_upper_case_comes_first(monkeypatch, variables, host, expected):
    monkeypatch.setattr(os, "environ", variables)
    assert proxy_for("https", host, 443) == expected


def test_only_the_last_place_lacks_a_fallback(tmp_path):
    (tmp_path / "r.yaml").write_text("mirrors: {r.test: {endpoint: [a.test, b.test]}}")
    places = load_registries(tmp_path / "r.yaml").places(parse_reference("r.test/a"))
    assert [each.endpoints[0].has_fallback for each in places] == [True, True, False]


def test_a_password_may_be_digits(tmp_path):
    (tmp_path / "r.yaml").write_text("configs: {r.test: {auth: {username: no, password: 012345}}}")
    (place,) = load_registries(tmp_path / "r.yaml").places(parse_reference("r.test/a").qualified())
    assert place.endpoints[0].login == Login("no", "012345")
