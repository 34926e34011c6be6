"""What the services keep of an installation's variables."""

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from orchestra.hosts.services.environment import (
    environment_text,
    inherited_variables,
    parse_environment,
    with_changes,
    with_direct_hosts,
)


@given(st.text(min_size=1).filter(str.isprintable))
def test_a_value_is_read_as_it_was_written(value: str) -> None:
    assert parse_environment(environment_text("", {"https_proxy": value})) == {"https_proxy": value}


def test_a_change_keeps_the_lines_of_the_administrator() -> None:
    former = "# Ours.\nTZ = 'Europe/Oslo'\nHTTPS_PROXY=old\nSSL_CERT_FILE=/ca\n"
    changes = {"https_proxy": "new", "SSL_CERT_FILE": "", "ORCHESTRA_TOKEN": "secret"}
    text = environment_text(former, with_changes(parse_environment(former), changes))
    assert text == "# Ours.\nTZ = 'Europe/Oslo'\nhttps_proxy=\"new\"\n"


def test_the_cluster_is_reached_without_the_proxy() -> None:
    once = with_direct_hosts({"http_proxy": "gate", "no_proxy": "a, b"}, [".svc"])
    assert once["NO_PROXY"] == once["no_proxy"] == "a,b,.svc"
    assert with_direct_hosts(once, [".svc"]) == once
    assert with_direct_hosts({}, [".svc"]) == {}


def test_scripts_get_only_the_folders_with_needed_programs(tmp_path: Path) -> None:
    (tmp_path / "nft").touch(0o755)
    found = inherited_variables(
        {"PATH": f"/nowhere:{tmp_path}", "SSL_CERT_FILE": "ca", "ORCHESTRA_TOKEN": "x"}
    )
    assert found["PATH"].endswith(f":/bin:{tmp_path}")
    assert found["SSL_CERT_FILE"] == str(Path.cwd() / "ca")
    assert "ORCHESTRA_TOKEN" not in found
