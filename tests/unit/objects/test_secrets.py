"""Validation of Secrets, whose values never appear in errors."""

import pytest

from orchestra.objects.codec import from_manifest
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create, validate_update
from orchestra.objects.manifests import load_documents
from orchestra.pb import core

HIDDEN = "hunter2"


def secret(type_: str = "Opaque", **data: bytes) -> core.Secret:
    made = core.Secret(type=type_, data={key.replace("_", "-"): value for key, value in data.items()})
    made.metadata.name, made.metadata.namespace = "s", "default"
    return made


@pytest.mark.parametrize(
    ("type_", "data", "missing"),
    [
        ("Opaque", {}, []),
        ("example.com/own", {}, []),
        ("kubernetes.io/tls", {}, ["data[tls.crt]", "data[tls.key]"]),
        ("kubernetes.io/tls", {"tls.crt": b""}, ["data[tls.key]"]),
        ("kubernetes.io/basic-auth", {}, ["data[username]", "data[password]"]),
        ("kubernetes.io/basic-auth", {"password": b""}, []),
        ("kubernetes.io/ssh-auth", {"ssh-privatekey": b""}, ["data[ssh-privatekey]"]),
        ("kubernetes.io/ssh-auth", {"ssh-privatekey": b"x"}, []),
        ("kubernetes.io/dockerconfigjson", {}, ["data[.dockerconfigjson]"]),
        ("kubernetes.io/dockerconfigjson", {".dockerconfigjson": b'{"auths":{}}'}, []),
        ("kubernetes.io/dockerconfigjson", {".dockerconfigjson": b"hunter2"}, ["data[.dockerconfigjson]"]),
        ("kubernetes.io/dockercfg", {".dockercfg": b"\xff\xfe"}, ["data[.dockercfg]"]),
        (
            "kubernetes.io/service-account-token",
            {},
            ["metadata.annotations[kubernetes.io/service-account.name]"],
        ),
    ],
)
def test_type_requires_keys(type_: str, data: dict[str, bytes], missing: list[str]) -> None:
    made = secret(type_)
    for key, value in data.items():
        made.data[key] = value
    found = validate_create(made)
    assert [violation.path for violation in found] == missing
    assert HIDDEN not in str(found)


def test_type_is_immutable_and_error_shows_no_value() -> None:
    old, new = secret(k=HIDDEN.encode()), secret("example.com/own", k=b"other-hunter2")
    (found,) = validate_update(new, old)
    assert (found.path, HIDDEN in found.message) == ("type", False)
    old.immutable = new.immutable = True
    new.type = "Opaque"
    (found,) = validate_update(new, old)
    assert (found.path, HIDDEN in found.message) == ("data", False)


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        (
            {"data": {"password": HIDDEN}},
            "data[password]: expected a string in base64, got a string: plain text goes under stringData",
        ),
        ({"data": HIDDEN}, "data: expected an object, got a string"),
        (
            {"data": {"password": 4711}},
            "data[password]: expected a string in base64, got a number: plain text goes under stringData",
        ),
        ({"stringData": {"pin": 4711}}, "stringData[pin]: expected a string, got a number: put it in quotes"),
        ({"stringData": {"on": True}}, "stringData[on]: expected a string, got a boolean: put it in quotes"),
        ({"stringData": [HIDDEN]}, "stringData: expected an object, got a list"),
    ],
)
def test_error_does_not_contain_value(fields: dict[str, object], said: str) -> None:
    _, violations = from_manifest({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, **fields})
    assert [str(violation) for violation in violations] == [said]


def test_manifest_error_does_not_contain_value() -> None:
    text = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData:\n  pin: 0815\n  word: yes\n"
    found = load_documents(text.encode(), "s.yaml")
    assert [str(problem) for problem in found.problems] == [
        "s.yaml:5: stringData[pin]: expected a string, got a number: put it in quotes",
        "s.yaml:6: stringData[word]: expected a string, got a boolean: put it in quotes",
    ]


def test_string_data_is_moved_to_data() -> None:
    made = secret(a=b"1", b=b"2")
    made.stringData["b"] = "3"
    set_defaults(made)
    assert (dict(made.data), dict(made.stringData)) == ({"a": b"1", "b": b"3"}, {})
