"""On which node a project's new image is pulled, with the project's registry logins."""

from orchestra.features.compose.commands.node_images import NodeImages
from orchestra.features.compose.conversion.target import Target
from tests.unit.features.vpn.test_vpn_gateways import node


def test_a_public_vm_beside_a_home_comes_last_even_if_it_has_the_files():
    target = Target(nodes=[node("edge", "198.51.100.1"), node("pi", "10.0.0.2")], local_nodes=["edge"])
    images = NodeImages(deployed=None, target=target, progress=None)
    assert [each.metadata.name for each in images.nodes] == ["pi", "edge"]
