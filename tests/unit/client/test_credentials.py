import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.main import main
from orchestra.client.context_writing import config_text
from orchestra.client.contexts import Config, Context, load_config
from orchestra.client.credentials import Credentials, find_credentials

HOME = Context("a:1,b:1", authorities=b"home", token="t-home")
CONFIG = Config(
    "",
    "home",
    {"work": Context("w:1", authorities=b"work", token="t-work"), "open": Context("o:1"), "home": HOME},
)


@pytest.mark.parametrize(
    ("target", "environment", "token"),
    [
        ("b:1", {}, "t-home"),
        ("w:1", {}, "t-work"),
        ("o:1", {}, ""),
        ("moved:1", {}, "t-home"),
        ("127.0.0.1:7070", {}, ""),
        ("127.0.0.1:7070", {"ORCHESTRA_CONFIG": "named"}, "t-home"),
        ("a:1", {"ORCHESTRA_TOKEN": "t-env"}, "t-env"),
    ],
)
def test_the_address_chooses_the_context(target, environment, token):
    assert find_credentials(target, environment, CONFIG).token == token


@pytest.mark.parametrize("address", ["10.0.0.1:1", "127.0.0.1.example.com:1"])
def test_a_token_never_leaves_the_machine_in_plain_text(address):
    with pytest.raises(UsageError, match="need the cluster's authority"):
        Credentials(token="t").tls(address)


def test_a_token_file_is_read_for_each_call(tmp_path):
    credentials = Credentials(token_file=str(tmp_path / "token"))
    for token in "ab":
        (tmp_path / "token").write_text(token + "\n")
        assert credentials.metadata() == (("authorization", f"Bearer {token}"),)


def test_an_imported_context_keeps_its_secrets_to_itself(tmp_path, monkeypatch, capsys):
    own, given = tmp_path / "config.yaml", tmp_path / "ada.yaml"
    own.write_text("contexts: {ada: {server: 'x:1'}}")
    own.chmod(0o644)
    given.write_text(config_text(Config("", "ada", {"ada": HOME})), encoding="utf-16", newline="\r\n")
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(own))
    lines = (
        f"import {given}",
        f"import {given} --name new",
        "rename-context new home",
        "set-context --current -n shop",
        "view",
    )
    assert [main(["config", *line.split()]) for line in lines] == [1, 0, 0, 0, 0]
    assert "t-home" not in capsys.readouterr().out
    assert load_config()[1:] == ("home", {"ada": Context("x:1"), "home": HOME._replace(namespace="shop")})
    assert own.stat().st_mode & 0o777 == 0o600
