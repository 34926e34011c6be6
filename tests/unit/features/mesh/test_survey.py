"""A fleet that needs no mesh neither waits for the survey of sites nor fails in it."""

import socket
from ipaddress import IPv4Network
from types import SimpleNamespace

from orchestra.features.mesh.hosts.status import path_problems, read_status
from orchestra.features.mesh.hosts.survey import survey_hosts
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shell import CommandFailed, ScriptResult


def host_at_home(name, address):
    facts = MachineFacts(address=address, networks=(IPv4Network("192.168.1.0/24"),), router_mac="home")
    # It has no method to run a script, so a probe would fail the test.
    shell = SimpleNamespace(destination=(f"{name}.local", 22))
    return RemoteHost(InventoryHost(name, name=name, roles=frozenset(["agent"])), shell, None, 1, facts)


async def test_the_hosts_of_one_lan_are_neither_resolved_nor_probed(monkeypatch):
    resolved = []
    monkeypatch.setattr(socket, "getaddrinfo", lambda name, *_: resolved.append(name) or [])
    hosts = [host_at_home("pi1", "192.168.1.11"), host_at_home("pi2", "192.168.1.12")]
    survey = await survey_hosts(SimpleNamespace(working=hosts))
    assert not survey.may_need_mesh
    assert resolved == []


async def test_masters_of_a_release_without_the_mesh_have_no_broken_paths():
    async def run_old_release(*_):
        refusal = 'error: unknown command "mesh" for "orchestra"\n'
        raise CommandFailed(InventoryHost("pi1"), ScriptResult(2, "", refusal))

    status = await read_status(SimpleNamespace(run=run_old_release))
    assert status["encryption"] == "off"
    assert path_problems(status, ["pi1"]) == {}
