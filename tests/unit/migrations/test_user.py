"""The migrations of the files on a user's computer."""

import pytest
import yaml

from orchestra.cli.kubeconfig.files import Entries, Origin, read_orchestra_entries, with_entries


@pytest.mark.parametrize(
    ("name", "server", "origin"),
    [
        ("orchestra", "127.0.0.1:7070", Origin(local_master="127.0.0.1:7070")),
        ("orchestra-127.0.0.1-7171", "127.0.0.1:7171", Origin(local_master="127.0.0.1:7171")),
        ("orchestra-my-home", "10.0.0.1:7070", Origin(context="my-home")),
        ("orchestra", "10.0.0.1:7070", Origin()),
        ("my-own", "127.0.0.1:7070", Origin()),
    ],
)
def test_kubeconfig_entries_without_an_origin_get_it_from_their_name(tmp_path, name, server, origin):
    content = with_entries(None, Entries(name, {"server": f"https://{server}"}, {"token": "t"}))
    del content["clusters"][0]["cluster"]["extensions"][-1]
    (tmp_path / "config").write_text(yaml.safe_dump(content))
    assert [each.origin for each in read_orchestra_entries(str(tmp_path / "config"))] == [origin]
