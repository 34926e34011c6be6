"""Flags from the command line, from variables and from a file."""

import json
from pathlib import Path

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.daemons import agent, agent_flags, master_flags
from orchestra.cli.daemons.flag_sources import FlagSources, check_values
from orchestra.cli.flags import GLOBAL_FLAGS, parse
from orchestra.hosts.services.flag_file import parse_entries
from orchestra.objects.syntax.tree import Unreadable

ROLES = {"agent": agent, "master": master_flags}
SECRET = "s3cr" * 8
JOIN = f"orc1.abcdefgh.{SECRET}.{'a' * 53}@127.0.0.1:1"
PAGE = (Path(__file__).parents[3] / "docs/reference/configuration.md").read_text()


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def sources(role, text, *line, **variables):
    if text is not None:
        Path("f").write_text(text)
        line = ("--config=f", *line)
    parsed = parse((*ROLES[role].FLAGS, *GLOBAL_FLAGS), line)
    return FlagSources(role, ROLES[role].FLAGS, parsed.options, parsed.given_flags, variables)


def settings(role, text, *line, **variables):
    merged = sources(role, text, *line, **variables).read()
    with merged.annotating_errors():
        return ROLES[role].settings_of(merged.options, set(merged.origins))


def test_the_flags_that_backups_save_mean_the_same_as_a_file_and_have_no_secret():
    line = (
        "--backup-to=/mnt/b",
        "--node-lease=1m30.5s",
        "--tls-san=a,b",
        "--auto-reboot",
        "--audit-level=none",
    )
    private = (
        "--name=m7",
        f"--token={SECRET}",
        f"--node-provider=cloud {SECRET}",
        f"--s3-endpoint=https://a:{SECRET}@b",
        f"--acme-directory=https://ca.example/acme/{SECRET}/directory",
    )
    text = sources("master", None, *line, *private).read().portable(master_flags.FLAGS)
    assert (SECRET in text, '# acme-directory: "https://ca.example/' in text) == (False, True)
    assert vars(sources("master", text).read().options) | {"config": ""} == vars(
        sources("master", None, *line).read().options
    )


def test_the_documented_file_means_what_the_flags_mean():
    line = """--name pi-kitchen --data-dir /var/lib/orchestra-agent --master 10.0.0.1:7070,10.0.0.2:7070
        --labels place=kitchen,firmware=1.10 --reserved cpu=500m,memory=256Mi --shutdown-grace-period 45
        --eviction-hard memory.available<100Mi,nodefs.available<10%"""
    assert settings("agent", PAGE.split("```")[1].removeprefix("yaml")) == settings(
        "agent", None, *line.split()
    )
    assert all(f"`{key}`" in PAGE for role in ROLES.values() for key in role.RELOADABLE)


@pytest.mark.parametrize("role", ROLES)
def test_every_flag_is_a_key(role):
    values = {
        flag.name: flag.default_value for flag in ROLES[role].FLAGS if flag.name not in ("config", "reset")
    }
    check_values(ROLES[role].FLAGS, values, "here")
    merged = sources(role, json.dumps(values, indent="\t")).read()
    assert {name: merged.value(name) for name in values} == values
    assert set(merged.origins) == {"config", *(name for name in values if values[name] not in ("", []))}


def test_flag_over_variable_over_file():
    Path("g").write_text("name: file\ndata-dir: file\naddress: file")
    texts = {"CONFIG": "g", "NAME": "variable", "DATA_DIR": "variable", "ADDRESS": "", "LABLES": "a=b"}
    given = sources("agent", None, "--name=flag", **{f"ORCHESTRA_AGENT_{key}": texts[key] for key in texts})
    merged = given.read()
    assert [merged.value(name) for name in ("name", "data-dir", "address")] == ["flag", "variable", "file"]
    assert merged.overridden == ("name", "data-dir")
    assert "did you mean $ORCHESTRA_AGENT_LABELS?" in given.warnings[0]


def test_the_join_string_of_the_highest_source_counts(monkeypatch):
    assert settings("master", f"name: m2\njoin: {JOIN},127.0.0.1:2").join == ("127.0.0.1:1", "127.0.0.1:2")
    assert settings("agent", f"join: {JOIN}", f"--token={JOIN}2").masters == ("127.0.0.1:12",)
    monkeypatch.setenv("ORCHESTRA_JOIN", JOIN + "3")
    assert settings("agent", f"join: {JOIN}", ORCHESTRA_JOIN=JOIN + "3").masters == ("127.0.0.1:13",)


@pytest.mark.parametrize(
    ("role", "text", "message"),
    [
        ("agent", "v: 1\ndataDir: x", 'f:2: unknown key "dataDir", did you mean "data-dir"'),
        ("agent", f"join: {JOIN[:60]}", "f:1: join: the join string is incomplete"),
        ("agent", f"name: {JOIN}", "f:1: name: "),
        ("master", f"join: {JOIN[:60]}", "f:1: join: the join string is incomplete"),
        ("master", f"peer-listen: a:1\njoin: {SECRET}", "f:2: --join: "),
        ("master", f"{{token:{SECRET}}}", "f:1: unknown key: "),
        ("master", f"token: @{SECRET}", "f:1: not YAML"),
        ("master", "\nlearner: yes", "f:2: --learner needs --join"),
    ],
)
def test_an_error_has_its_line_and_no_secret(role, text, message):
    with pytest.raises(UsageError, match=f"^{message}") as caught:
        settings(role, text)
    assert "s3cr" not in str(caught.value)


@pytest.mark.parametrize(
    "line", ["v: 2", "\ta: b", "---", "a: [[b]]", "a: \0", "a: *s3cr", "a: !s3cr", "a: 'b's3cr", "a: &a [*a]"]
)
def test_what_is_no_setting_is_refused(line):
    with pytest.raises(Unreadable) as caught:
        parse_entries(f"v: 1\n{line}")
    assert caught.value.line == 2
    assert "s3cr" not in caught.value.message


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"reset": True}, "only the command line"),
        ({"config": "x"}, "another one"),
        ({"name": ["a"]}, "a single value"),
        ({"master": {"a": 1}}, "not a map"),
        ({"runtime": "docker"}, "must be one of"),
        ({"capacity": {"cpu": "lots"}}, "capacity cpu"),
        ({"labels": {"a": "b c"}}, "not valid"),
        ({"labels": {"node-restriction.kubernetes.io/a": "b"}}, "cannot give itself"),
        ({"labels": {"orchestra.dev/exposure": "private"}}, "no effect on the kind Node"),
    ],
)
def test_values_are_checked_without_a_file(values, message):
    with pytest.raises(UsageError, match=f"^host pi1: .*{message}"):
        check_values(agent_flags.FLAGS, values, "host pi1")


@pytest.mark.parametrize(("path", "message"), [("missing", "No such file"), (".", "a regular file")])
def test_a_file_that_cannot_be_read_is_refused(path, message):
    with pytest.raises(UsageError, match=message):
        settings("agent", None, "--config", path)
