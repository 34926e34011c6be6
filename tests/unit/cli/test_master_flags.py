"""What a master's flags come to, and what is said of a combination that makes no sense."""

from pathlib import Path

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import parse
from orchestra.master.settings import MasterSettings
from orchestra.security.pki.certificates import authority_certificate
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra.store.kv.etcd_access import OPEN_ACCESS

THREE = "--initial-cluster=m1=10.0.0.1:7071,m2=10.0.0.2:7071,m3=10.0.0.3:7071"


def read(*words: str) -> MasterSettings:
    parsed = parse(FLAGS, words)
    return settings_of(parsed.options, parsed.given_flags)


def test_a_master_without_flags_is_alone_on_this_machine() -> None:
    settings = read()
    assert (settings.name, settings.listen, str(settings.data_dir)) == (
        "m1", "127.0.0.1:7070", "orchestra-master",
    )  # fmt: skip
    assert (settings.peer_listen, settings.peer_advertise, settings.join, settings.etcd) == ("", "", (), ())
    assert settings.initial_cluster == {}
    assert settings.api_address(7070) == "127.0.0.1:7070"


def test_only_a_given_flag_asks_for_fast_failover() -> None:
    assert (read().node_eviction_grace_ms, read().node_lease_ms) == (None, None)
    given = read("--node-eviction-grace=0s", "--node-lease=30s")
    assert (given.node_eviction_grace_ms, given.node_lease_ms) == (0, 30_000)


@pytest.mark.parametrize(
    ("words", "listen", "advertise"),
    [
        ([THREE], "10.0.0.1:7071", "10.0.0.1:7071"),
        ([THREE, "--name=m2", "--listen=10.0.0.2:7070"], "10.0.0.2:7071", "10.0.0.2:7071"),
        (
            [THREE, "--peer-listen=0.0.0.0:7071", "--listen=0.0.0.0:7070", "--advertise=10.0.0.1:7070"],
            "0.0.0.0:7071",
            "10.0.0.1:7071",
        ),
        (["--peer-listen=10.0.0.9:7071"], "10.0.0.9:7071", "10.0.0.9:7071"),
        (
            ["--join=a:7070", "--peer-listen=[::]:9", "--listen=[::]:7070", "--advertise=m4.example:7070"],
            "[::]:9",
            "m4.example:9",
        ),
    ],
)
def test_where_peers_are_sent(words: list[str], listen: str, advertise: str) -> None:
    settings = read(*words)
    assert (settings.peer_listen, settings.peer_advertise) == (listen, advertise)


def test_where_clients_are_sent() -> None:
    assert read("--listen=10.0.0.1:0").api_address(4711) == "10.0.0.1:4711"
    assert read("--listen=0.0.0.0:7070").api_address(7070) == ""
    assert read("--listen=0.0.0.0:7070", "--advertise=pi:80").api_address(7070) == "pi:80"
    settings = read("--listen=0.0.0.0:7070", "--advertise=pi:80", "--etcd-listen=0.0.0.0:2379")
    assert settings.etcd_address(2379) == "pi:2379"
    assert read("--etcd-listen=10.0.0.1:0").etcd_address(99) == "10.0.0.1:99"


def test_a_store_that_is_etcds() -> None:
    assert read("--store=etcd://a:1,b:2").etcd == ("a:1", "b:2")
    assert read("--store=etcd://a:1,etcd://b:2").etcd == ("a:1", "b:2")


def test_how_an_etcd_is_reached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert read("--store=etcd://a:1").etcd_access == OPEN_ACCESS
    settings = read("--store=https://a:1,https://b:2,c:3")
    assert (settings.etcd, settings.etcd_access.tls) == (("a:1", "b:2", "c:3"), True)
    file = tmp_path / "password"
    file.write_text(" a:b \n")
    by_file = read("--store=etcd://a:1", "--etcd-user=u", f"--etcd-password-file={file}").etcd_access
    assert (by_file.user, by_file.password, by_file.tls) == ("u", " a:b ", False)
    assert "a:b" not in repr(by_file)
    assert read("--store=etcd://a:1", "--etcd-user=u:p:q").etcd_access.password == "p:q"
    monkeypatch.setenv("ORCHESTRA_ETCD_PASSWORD", "v")
    assert read("--store=etcd://a:1", "--etcd-user=u").etcd_access.password == "v"
    assert read("--store=etcd://a:1").etcd_access == OPEN_ACCESS


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--name=M 1"], "--name takes lower case letters"),
        (["--node-eviction-grace=-1s"], "must not be negative"),
        (["--history-interval=-1s"], "--history-interval must be 0, or between 1s and 5m"),
        (["--listen=nowhere"], '--listen: "nowhere" is not an address'),
        (["--store=sqlite"], '--store is "embedded" or "etcd://HOST:PORT'),
        (["--store=etcd://"], "names no address"),
        (["--store=etcd://a:1", "--join=a:1"], "--join is for the embedded store"),
        (["--store=etcd://a:1", "--listen=0.0.0.0:7070"], "set --advertise HOST:PORT"),
        (["--store=https://a:1,http://b:2"], "mixes http:// and https://"),
        (["--store=http://a:1", "--etcd-cafile=ca"], "--etcd-cafile is for TLS: use --store=https://"),
        (["--store=https://a:1", "--etcd-certfile=c"], "--etcd-certfile and --etcd-keyfile need each other"),
        (["--store=https://a:1", "--etcd-cafile=/none/ca"], "/none/ca cannot be read: No such file"),
        (["--store=https://a:1", f"--etcd-cafile={__file__}"], "holds no certificate in PEM"),
        (["--store=etcd://a:1", "--etcd-user=u"], "--etcd-user=u has no password"),
        (["--store=etcd://a:1", "--etcd-user=u:p", f"--etcd-password-file={__file__}"], "use one of them"),
        (["--etcd-user=u:p"], "--etcd-user goes with --store=etcd://HOST:PORT"),
        (["--watch-progress-notify-interval=0"], "--watch-progress-notify-interval must be more than 0"),
        (["--store=etcd://a:1", "--watch-progress-notify-interval=1m"], "is for the embedded store"),
        ([THREE, "--name=m4"], "--initial-cluster names m1, m2, m3, not this master: its --name is m4"),
        (["--initial-cluster=m1"], 'NAME=HOST:PORT pairs, got "m1"'),
        (["--initial-cluster=m1=a:1,m1=b:1"], "names m1 twice"),
        (["--initial-cluster=m1=a:1,m2=a:1"], "gives m1 and m2 the same address a:1"),
        (["--initial-cluster=m1=0.0.0.0:1,m2=a:1"], "0.0.0.0:1 cannot be connected to"),
        (["--initial-cluster=m1=a:0,m2=b:1"], "a:0 has no port"),
        ([THREE, "--join=a:1"], "use one of them"),
        (["--join=a:1"], "--join needs --peer-listen HOST:PORT"),
        (["--join=a", "--peer-listen=b:1"], '--join: "a" is not an address'),
        (["--learner"], "--learner needs --join"),
        (["--initial-cluster-token=t"], "--initial-cluster-token needs --initial-cluster"),
        (["--peer-listen=0.0.0.0:7071"], "--peer-listen=0.0.0.0:7071 means all addresses of this machine"),
        (
            ["--peer-listen=10.0.0.1:7071", "--listen=0.0.0.0:7070"],
            "--listen=0.0.0.0:7070 means all addresses of this machine",
        ),
    ],
)
def test_what_makes_no_sense_is_said(words: list[str], said: str) -> None:
    with pytest.raises(UsageError) as error:
        read(*words)
    assert said in str(error.value)


def test_the_ca_file_of_etcd_may_have_comments_that_are_not_ascii(tmp_path: Path) -> None:
    key = new_key()
    bundle = "# Főtanúsítvány\n".encode() + authority_certificate(public_key_of(key), key)
    path = tmp_path / "ca.pem"
    path.write_bytes(bundle)
    assert read("--store=https://a:1", f"--etcd-cafile={path}").etcd_access.authorities == bundle
    path.write_bytes(b"\xff\xfe")
    with pytest.raises(UsageError, match="holds no certificate in PEM"):
        read("--store=https://a:1", f"--etcd-cafile={path}")
