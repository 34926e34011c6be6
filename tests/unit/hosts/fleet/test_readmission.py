"""`orchestra fleet up` invites the members of the mesh again whose nodes are not ready."""

import io

from orchestra.features.mesh.hosts.joining import FleetMesh
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import Installation
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.ssh.shell import CommandFailed, ScriptResult


class Machines:
    """Stands in for the hosts at the other end of SSH. No node is registered, and the disk of pi1 is full."""

    def __init__(self):
        self.accepted = []

    def shell(self, host):
        return Shell(self, host)


class Shell:
    default_seconds = 120.0

    def __init__(self, machines, host):
        self.machines = machines
        self.host = host

    async def run(self, script, program, *words, **options):
        if self.host.name == "pi1":
            raise CommandFailed(self.host, ScriptResult(1, "", "error: No space left on device"))
        if words[:2] == ("mesh", "accept"):
            self.machines.accepted.append(self.host.name)
        return ScriptResult(0, '{"items": []}', "")


async def test_one_failure_does_not_keep_the_other_hosts_from_their_invitations():
    roles = {"pi1": ["agent"], "pi2": ["agent"], "vm": ["master"]}
    hosts = [InventoryHost(name, name=name, roles=frozenset(each)) for name, each in roles.items()]
    machines = Machines()
    out = io.StringIO()
    fleet = FleetOperation(hosts, machines, FleetProgress(out), timeout_seconds=60)
    for remote in fleet.remotes:
        remote.facts = MachineFacts(address="192.168.1.11", is_in_mesh=True)
        remote.installed = Installation(settings={role: {} for role in roles[remote.name]})
    await FleetMesh(fleet).readmit_agents()
    assert machines.accepted == ["pi2"]
    assert "pi1  warning: it gets no new invitation: No space left on device" in out.getvalue()
    assert fleet.working == fleet.remotes
