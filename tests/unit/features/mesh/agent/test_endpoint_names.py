"""DNS names as the endpoints of members."""

from ipaddress import ip_address

import pytest

from orchestra.objects.network.sites import parse_endpoint
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh import files
from orchestra_agent.features.mesh.endpoint_names import EndpointNames, best_addresses, with_addresses

NAME = "home.example.org"
MESH = pb.Mesh(
    cidr="10.95.0.0/16",
    members=[
        {"name": "pi", "local_address": "192.168.1.11", "endpoints": [f"{NAME}:4000", "192.0.2.9:7072"]}
    ],
)


def ips(text):
    return [ip_address(each) for each in text.split()]


def test_the_syntax_of_an_endpoint():
    assert parse_endpoint("Home.Example.org.") == f"{NAME}:7072"
    assert parse_endpoint(f"{NAME}:4000") == f"{NAME}:4000"
    assert parse_endpoint("2001:db8::1") == "[2001:db8::1]:7072"
    for text in (
        "home",
        "1.2.3",
        "1.2.3.256",
        f"{NAME}:0",
        f"https://{NAME}",
        "a b.org",
        f"{'a' * 64}.org",
        f"[{NAME}]",
    ):
        with pytest.raises(ValueError, match=r"must|does not appear"):
            parse_endpoint(text)


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ("2001:db8::1 198.51.100.2", "198.51.100.2 2001:db8::1"),
        ("0.0.0.0 :: 127.0.0.1", "198.51.100.1"),
        ("192.168.1.11", "198.51.100.1 192.168.1.11"),
        ("192.0.2.3 192.0.2.2 192.0.2.1", "192.0.2.1 192.0.2.2"),
    ],
    ids=["both families", "blocked", "split DNS", "many"],
)
def test_which_answers_replace_the_last_good_address(found, expected):
    assert best_addresses(ips(found), before=ips("198.51.100.1")) == ips(expected)


def test_public_addresses_come_first_and_private_ones_last():
    resolved = with_addresses(MESH, {NAME: ips("2001:db8::1 192.168.1.11 10.95.0.2")})
    assert resolved.members[0].endpoints == [
        "[2001:db8::1]:4000", f"{NAME}:4000", "192.0.2.9:7072", "192.168.1.11:7072",
    ]  # fmt: skip


@pytest.mark.parametrize("saved", [b"", b"[1]", b'{"a": 1}', b'{"home.example.org": ["x"]}'])
async def test_a_damaged_file_is_ignored(tmp_path, saved):
    files.write(tmp_path, "endpoint-names", saved)
    assert await EndpointNames(tmp_path, lambda: None).resolved(MESH) == MESH
