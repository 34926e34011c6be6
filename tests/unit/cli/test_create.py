"""create configmap, secret and service with --dry-run=client."""

import base64
import io
import json
import os
from pathlib import Path
from typing import Any

import pytest

from orchestra.cli.main import run
from orchestra.cli.resources.config_sources import content_hash
from orchestra.pb import core

HIDDEN = "hunter2"


async def typed(*words: str) -> tuple[int, str, str]:
    out, err = io.StringIO(), io.StringIO()
    code = await run([*words, "--dry-run=client", "-o", "json"], out=out, err=err)
    return code, out.getvalue(), err.getvalue()


async def made(*words: str) -> Any:
    code, out, err = await typed(*words)
    assert (code, err) == (0, "")
    return json.loads(out)


async def refused(*words: str) -> str:
    code, out, err = await typed(*words)
    assert (code, out) == (2, "")
    assert HIDDEN not in err
    return err


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf" / "a.conf").write_text("one\ntwo\n")
    (tmp_path / "conf" / "b.bin").write_bytes(b"\xff\x00")
    (tmp_path / "some.env").write_text("\ufeff# a comment\n\n  MODE=fast=yes\nFROM_OUTSIDE\nEMPTY=\r\n")
    return tmp_path


async def test_config_map_of_files_and_literals(folder: Path) -> None:
    found = await made(
        "create", "cm", "web", f"--from-file={folder}/conf", f"--from-file=other={folder}/conf/a.conf",
        "--from-literal=mode=a,b=c", "--from-literal", "empty=",
    )  # fmt: skip
    assert found == {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "web"},
        "data": {"a.conf": "one\ntwo\n", "other": "one\ntwo\n", "mode": "a,b=c", "empty": ""},
        "binaryData": {"b.bin": "/wA="},
    }
    assert (await made("create", "configmap", "web", "-n", "shop"))["metadata"]["namespace"] == "shop"


async def test_env_file(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FROM_OUTSIDE", "yes")
    found = await made("create", "configmap", "web", f"--from-env-file={folder}/some.env")
    assert found["data"] == {"MODE": "fast=yes", "FROM_OUTSIDE": "yes", "EMPTY": ""}


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
async def test_env_file_from_windows(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "some.env").write_bytes("# größe\r\nSIZE=größe\r\n".encode(encoding))
    found = await made("create", "configmap", "web", f"--from-env-file={tmp_path}/some.env")
    assert found["data"] == {"SIZE": "größe"}


async def test_file_with_an_invalid_key_name_is_refused(folder: Path) -> None:
    (folder / "conf" / "my file").write_text("")
    said = await refused("create", "cm", "web", f"--from-file={folder}/conf")
    assert f'"my file" in {folder}/conf is not a valid key name' in said
    assert "--from-file=KEY=FILE" in said
    found = await made("create", "cm", "web", f"--from-file=my-file={folder}/conf/my file")
    assert found["data"] == {"my-file": ""}


async def test_quoted_file_name_may_contain_a_comma(folder: Path) -> None:
    (folder / "a,b").write_text("1")
    found = await made("create", "cm", "web", f'--from-file="c={folder}/a,b",{folder}/conf/a.conf')
    assert found["data"] == {"c": "1", "a.conf": "one\ntwo\n"}
    assert "in double quotes" in await refused("create", "cm", "web", f'--from-file="{folder}/a,b')


async def test_special_files_in_a_folder_get_a_warning(folder: Path) -> None:
    """Except for the hidden folders of a mounted ConfigMap."""
    (folder / "conf" / "inner").mkdir()
    os.mkfifo(folder / "conf" / "pipe")
    (folder / "conf" / "..2026").mkdir()
    (folder / "conf" / "..data").symlink_to("..2026")
    (folder / "conf" / "..2026" / "c").write_text("3")
    (folder / "conf" / "c").symlink_to("..data/c")
    code, out, err = await typed("create", "cm", "web", f"--from-file={folder}/conf")
    assert (code, sorted(json.loads(out)["data"])) == (0, ["a.conf", "c"])
    assert err == (
        f"warning: {folder}/conf/inner is a directory: skipped\n"
        f"warning: {folder}/conf/pipe is a pipe: skipped\n"
    )


async def test_broken_link_in_a_folder_is_refused(tmp_path: Path) -> None:
    (tmp_path / "a.conf").symlink_to("gone")
    assert f'"{tmp_path}/a.conf" is a link to "gone"' in await refused(
        "create", "cm", "a", f"--from-file={tmp_path}"
    )


async def test_secrets(folder: Path) -> None:
    (folder / "password").write_text(HIDDEN)
    found = await made("create", "secret", "generic", "db", f"--from-file={folder}/password", "--type=a/b")
    assert (found["type"], found["data"]) == ("a/b", {"password": base64.b64encode(HIDDEN.encode()).decode()})
    found = await made(
        "create", "secret", "docker-registry", "hub", "--docker-username=u", "--docker-password=p",
        "--docker-email=e", "--append-hash",
    )  # fmt: skip
    assert found["type"] == "kubernetes.io/dockerconfigjson"
    assert len(found["metadata"]["name"]) == len("hub-") + 10
    said = base64.b64decode(found["data"][".dockerconfigjson"]).decode()
    entry = '{"username":"u","password":"p","email":"e","auth":"dTpw"}'
    assert said == f'{{"auths":{{"https://index.docker.io/v1/":{entry}}}}}'


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--from-literal=hunter2"], "invalid literal source, expected key=value"),
        (["--from-literal=a b=hunter2"], '"a b" is not a valid key name for a Secret: a valid config key'),
        (["--from-literal=a=hunter2", "--from-literal=a=1"], 'cannot add key "a", another key by that name'),
        (["--from-file=/nowhere/at/all"], "error reading /nowhere/at/all: no such file or directory"),
        (["--from-file=a=b=c"], "key names or file paths cannot contain '='"),
        (["--from-file==c"], "key name for file path c missing"),
        (["--from-file=c="], "file path for key name c missing"),
        (["--from-file=a=/tmp"], "cannot give a key name for a directory path"),
        (["--from-file=/dev/zero"], "/dev/zero is too long"),
        (["--from-env-file=x", "--from-literal=a=1"], "from-env-file cannot be combined with from-file or"),
        (["other"], "exactly one NAME is required, got 2"),
    ],
)
async def test_mistakes(words: list[str], said: str) -> None:
    assert said in await refused("create", "secret", "generic", "s", *words)


async def test_other_mistakes(tmp_path: Path) -> None:
    assert "key and cert must be specified" in await refused("create", "secret", "tls", "s", "--cert=x")
    assert "is required" in await refused("create", "secret", "docker-registry", "s", "--docker-username=x")
    assert 'unknown command "gneric"' in await refused("create", "secret", "gneric", "s")
    assert 'unknown command "pod" for "orchestra create"' in await refused("create", "pod", "s")
    (tmp_path / "wrong.env").write_text(f"A=1\n={HIDDEN}\n")
    said = await refused("create", "secret", "generic", "s", f"--from-env-file={tmp_path}/wrong.env")
    assert "wrong.env:2: not a valid key name" in said


async def test_services() -> None:
    found = await made("create", "service", "nodeport", "web", "--tcp=80:http", "--node-port=30100")
    assert (found["spec"]["type"], found["spec"]["selector"]) == ("NodePort", {"app": "web"})
    port = {"name": "80-http", "port": 80, "targetPort": "http", "protocol": "TCP", "nodePort": 30100}
    assert found["spec"]["ports"] == [port]
    found = await made("create", "svc", "externalname", "web", "--external-name=example.com")
    assert found["spec"]["externalName"] == "example.com"
    assert (await made("create", "svc", "clusterip", "web", "--clusterip=None"))["spec"][
        "clusterIP"
    ] == "None"
    assert "at least one tcp port" in await refused("create", "svc", "clusterip", "web")


async def test_priority_class() -> None:
    found = await made("create", "pc", "high", "--value=1000", "--global-default", "--description=x y")
    assert (found["value"], found["globalDefault"], found["description"]) == (1000, True, "x y")


@pytest.mark.parametrize(
    ("obj", "expected"),
    [
        (core.ConfigMap(data={"one": ""}), "9g67k2htb6"),
        (core.ConfigMap(data={"two": "2", "one": "", "three": "3"}), "f5h7t85m9b"),
        (core.ConfigMap(data={"one": ""}, binaryData={"two": b""}), "698h7c7t9m"),
        (core.Secret(type="my-type", data={"one": b""}), "74bd68bm66"),
        (core.Secret(type="my-type", data={"two": b"2", "one": b"", "three": b"3"}), "dgcb6h9tmk"),
    ],
)
def test_appended_hash_equals_kubectls(obj: core.ConfigMap | core.Secret, expected: str) -> None:
    assert content_hash(obj) == expected
