"""The problems that `orchestra mesh status`, doctor and the dashboard report."""

from orchestra.features.diagnosis.control.checks.nodes import mesh_problem
from orchestra.features.mesh.model.status import mesh_data
from orchestra.pb.mesh_v1_pb2 import NodeState, Path
from tests.unit.features.mesh.control.machines import HOME, VM, cluster_of_sites, settle


def set_path(first, second, kind):
    for machine, other in ((first, second), (second, first)):
        paths = [each for each in machine.state.paths if each.member != other.name]
        del machine.state.paths[:]
        machine.state.paths.extend([*paths, Path(member=other.name, kind=kind, carries_pods=True)])


async def findings(cluster):
    return {each.reason: f"{each.message}. {each.advice}" for each in (await cluster.status()).findings}


async def test_a_broken_path_names_the_port_at_its_public_end():
    async with cluster_of_sites() as cluster:
        vm, pi1, pi2 = await cluster.vm_and_pis()
        set_path(vm, pi1, Path.KIND_NAT)
        set_path(vm, pi2, Path.KIND_NAT)
        assert await findings(cluster) == {}
        set_path(vm, pi2, Path.KIND_NONE)
        assert (
            f"pi2 and vm. allow packets from pi2 to UDP port 7072 at {VM} (vm)"
            in (await findings(cluster))["PathDown"]
        )
        set_path(vm, pi1, Path.KIND_NONE)
        ((reason, text),) = (await findings(cluster)).items()
        assert reason == "SiteUnreachable"
        assert 'the sites "pi1" and "vm" cannot reach each other' in text
        assert f"(2 paths are down). allow incoming UDP port 7072 at {VM} (vm)" in text


async def test_nodes_that_do_not_answer_or_cannot_encrypt_are_shown_as_such():
    async with cluster_of_sites() as cluster:
        vm, pi1, pi2 = await cluster.vm_and_pis()
        broken = await cluster.join("pi3", "192.168.1.13/24", "home", source=HOME)
        set_path(vm, pi1, Path.KIND_NONE)
        set_path(vm, broken, Path.KIND_NONE)
        broken.state = NodeState(error="no module")
        pi2.state = None
        await pi1.disconnect()
        await settle()
        status = await cluster.status()
        statuses = [each["status"] for each in mesh_data(status)["members"]]
        assert statuses == ["NotConnected", "NoAnswer", "Failed", "Ready"]
        found = [(each.reason, each.node, each.is_failure) for each in status.findings]
        assert found == [
            ("NoWireGuard", "pi3", True),
            ("MemberOffline", "pi1", True),
            ("NoAnswer", "pi2", False),
        ]
        assert [mesh_problem(each).is_fatal for each in status.findings] == [True, False, False]


async def test_two_sites_behind_nat_are_told_which_port_to_forward():
    async with cluster_of_sites("192.168.1.2") as cluster:
        pi = await cluster.join("pi", "192.168.1.11/24", "home")
        desk = await cluster.join("desk", "10.1.0.7/24", "office", source=HOME)
        set_path(pi, desk, Path.KIND_NAT)
        found = await findings(cluster)
        assert list(found) == ["MasterWithoutAgent", "NoPublicMember"]
        assert (
            "192.168.1.2 has no agent on its machine, so desk cannot reach it" in found["MasterWithoutAgent"]
        )
        await cluster.join("m1", "192.168.1.2/24", "home")
        set_path(pi, desk, Path.KIND_NONE)
        ((reason, text),) = (await findings(cluster)).items()
        assert reason == "SiteUnreachable"
        assert (
            'forward UDP port 7072 from the public address of the site "default" to 192.168.1.11 (pi)' in text
        )
