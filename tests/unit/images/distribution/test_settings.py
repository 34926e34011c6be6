"""The registries file, Docker's credentials, and proxies."""

import json

import pytest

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


def test_no_proxy_knows_domains_and_networks(monkeypatch):
    monkeypatch.setenv("https_proxy", "p.test:3128")
    monkeypatch.setenv("no_proxy", "a.test, *.b.test,192.0.2.0/25")
    direct, others = ["x.a.test", "x.b.test", "192.0.2.1", "127.0.0.1"], ["xa.test", "192.0.2.200"]
    assert [proxy_for("https", each, 443) for each in direct + others] == [None] * 4 + [
        "http://p.test:3128"
    ] * 2


def test_a_password_may_be_digits(tmp_path):
    (tmp_path / "r.yaml").write_text("configs: {r.test: {auth: {username: no, password: 012345}}}")
    (place,) = load_registries(tmp_path / "r.yaml").places(parse_reference("r.test/a").qualified())
    assert place.endpoints[0].login == Login("no", "012345")
