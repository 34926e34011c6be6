"""Carries out `orchestra install`: installs or repairs this machine's master and agent.

Every step starts from what it finds, so running the command again finishes an interrupted installation,
starts what has stopped, and keeps the settings. `Launch` has the steps of `orchestra fleet up`, which need a
master among the hosts. A machine that is only a node takes the steps in `joining.py` instead.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

from orchestra.base.addresses import API_PORT
from orchestra.base.errors import OrchestraError, Unauthorized
from orchestra.base.versions import REPORTED_VERSION
from orchestra.hosts.doctor.edge import web_port_problems
from orchestra.hosts.doctor.firewalls import masters_ports_advice
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.fleet import removal, too_old
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.kept.volumes import announce_kept_volumes, manifest_path, read_manifest
from orchestra.hosts.fleet.launch import Launch
from orchestra.hosts.fleet.plans import is_older
from orchestra.hosts.fleet.remote import LOCAL_HEAD, RemoteHost
from orchestra.hosts.fleet.rolling_changes import copy_upgrade
from orchestra.hosts.install import joining
from orchestra.hosts.install.machine import first_line_of_settings, refuse_foreign_data, repair_release
from orchestra.hosts.install.plan import InstallRequest, desired_host, is_beside_a_master, unfinished_join
from orchestra.hosts.services.layout import AGENT, MASTER, ROLES
from orchestra.security.auth.tokens import JoinString, parse_join_string

_NOT_DONE = "the installation is not complete: fix the error above, and run this again"


class Installer:
    """One run of `orchestra install`. `launch.fleet` has this machine as its only host."""

    def __init__(
        self, launch: Launch, request: InstallRequest, confirm: Callable[[str], Awaitable[None]]
    ) -> None:
        """`confirm` gets a consequence, and raises OrchestraError unless the user accepts it."""
        self._confirm = confirm
        self._launch = launch
        self._request = request
        (self._machine,) = launch.fleet.remotes
        stored = unfinished_join(self._machine.installed)
        self._join: JoinString | None = request.join or (parse_join_string(stored) if stored else None)

    async def run(self) -> None:
        """Returns when the machine's master votes and its node has run a pod. Raises: OrchestraError."""
        launch = self._launch
        machine = self._machine
        was_installed = bool(machine.installed.roles)
        await self._check_upgrade()
        if too_old.old_version(machine):
            await self._switch_if_stopped()
        roles = await self._roles()
        machine.host = desired_host(machine.host, machine.installed, self._request, roles)
        machine.requested_flags = self._request.flags_by_role
        if not machine.address:
            raise OrchestraError("this machine has no IP address: connect it to a network first")
        if MASTER in roles - {*machine.installed.roles} and ("tcp", API_PORT) in machine.facts.ports:
            raise OrchestraError(
                f"{machine.facts.ports['tcp', API_PORT] or 'another program'} has TCP port {API_PORT}, "
                "which the master needs: stop it. If it is a cluster of `orchestra up`, run `orchestra down`"
            )
        is_new_master = MASTER in roles - {*machine.installed.roles}
        if is_new_master and self._join and not is_beside_a_master(machine.facts, self._join.masters):
            await self._confirm(
                "No master is on this machine's private network, so it may be at another site. As a master, "
                "it gets every Secret and key of the cluster. To make it only a node, use the string of "
                "`orchestra token create` without --role."
            )
        for role in sorted(roles - {*machine.installed.roles}):
            refuse_foreign_data(role, str(machine.desired_settings(role)["data-dir"]))
        machine.show_step("checking")
        has_fixed = await launch.check_machines(fix=self._request.fix)
        self._stop_if_failed()
        if not machine.host.agent.get("proxy-ports"):
            for problem in web_port_problems(machine.facts):
                machine.show_note(f"warning: {problem}")
        if was_installed:
            await self._repair_services(has_fixed=has_fixed)
        if self._join is not None:
            await self._join_cluster(self._join, undo_on_failure=not was_installed)
        if MASTER in roles:
            await launch.install()
        else:
            await self._keep_node_running()
        self._stop_if_failed()
        if self._request.upgrade:
            await self._upgrade()
        await launch.check_hosts()
        self._stop_if_failed()

    def _stop_if_failed(self) -> None:
        # The steps of `Launch` print a host's error, and record it instead of raising it.
        if self._machine.failure:
            raise OrchestraError(_NOT_DONE)

    async def _check_upgrade(self) -> None:
        installed = self._machine.installed.release
        running = await self._launch.bundles.release()
        if self._request.upgrade and installed and is_older(running, than=installed):
            raise OrchestraError(
                f"this machine runs {installed}, and --upgrade does not go back to {running}"
            )

    async def _switch_if_stopped(self) -> None:
        """With --upgrade, gives a stopped machine of a too old release the new one. Otherwise it refuses."""
        machines = [self._machine]
        if not self._request.upgrade:
            too_old.refuse_old_hosts(machines, too_old.LOCAL_STEPS)
        await too_old.refuse_running_old_hosts(machines, too_old.LOCAL_STEPS)
        await too_old.switch_stopped_hosts(self._launch.fleet, self._launch.bundles, machines)
        self._stop_if_failed()

    async def _roles(self) -> frozenset[str]:
        """Returns the roles that the machine is to have. It validates the join string, if there is one."""
        installed = self._machine.installed
        roles = set(installed.roles)
        if self._join is not None:
            await joining.check_same_cluster(self._machine, self._join)
            roles.add(AGENT)
            try:
                if not joining.is_invited(self._machine):
                    roles.add(await joining.role_of_token(self._join))
            except Unauthorized as error:
                # The command may be repeated after the token has expired.
                if not installed.roles:
                    raise OrchestraError(f"the cluster refuses the join string: {error}") from None
        elif not roles or (MASTER in roles and first_line_of_settings(MASTER) == LOCAL_HEAD):
            # A master that `orchestra fleet` has installed without an agent stays without one.
            roles = set(ROLES)
        return frozenset(roles)

    async def _repair_services(self, *, has_fixed: bool) -> None:
        """Restores the program, and the definitions that start the services at boot."""
        machine = self._machine
        is_replaced = await repair_release(self._launch.bundles, machine, may_downgrade=False)
        for role in machine.installed.roles:
            # An agent looks for some of what a fix has installed only when it starts.
            if is_replaced or (has_fixed and role == AGENT):
                await machine.restart(role)
            else:
                await machine.run_orchestra("service", "install", role, "--program", releases.PROGRAM)

    async def _join_cluster(self, join: JoinString, *, undo_on_failure: bool) -> None:
        machine = self._machine
        if machine.installed.has_joined(MASTER):
            return
        closed_ports = joining.firewall_advice(machine)
        for line in closed_ports:
            machine.show_note(f"warning: {line}")
        await self._launch.prepare(machine)
        try:
            if MASTER in machine.host.roles:
                await joining.join_as_master(self._launch, machine, join)
            else:
                await announce_kept_volumes(machine)
                await joining.start_node(self._launch, machine, join)
        except OrchestraError as error:
            if not undo_on_failure:
                raise
            # Otherwise the next attempt could have neither another name nor another cluster.
            await removal.uninstall(machine, delete_data=False)
            advice = ""
            if MASTER in machine.host.roles:
                peer_port = masters_ports_advice([MachinePurpose().peer_port])
                advice = "".join(f"\n{line}" for line in closed_ports) + (
                    f"\nMasters must reach each other in both directions: {peer_port}."
                    "\nIf `orchestra member list` on a master shows it as a learner, remove it there."
                )
            raise OrchestraError(f"this machine has not joined: {error}{advice}") from error

    async def _keep_node_running(self) -> None:
        """Repairs a machine that is only a node, and applies its changed settings."""
        machine = self._machine
        if self._join is None:
            # This updates HAProxy.
            await self._launch.prepare(machine)
            is_changed = machine.desired_settings(AGENT) != machine.installed.settings[AGENT]
            if is_changed or machine.has_new_variables or not await machine.pid(AGENT):
                await joining.start_node(self._launch, machine, join=None)
            else:
                await joining.wait_until_node_is_ready(machine)
        volumes, _ = await read_manifest(machine)
        if volumes:
            machine.show_note(
                "has volumes of an earlier installation. If they are from another cluster, copy "
                f"{manifest_path(machine)} to a master, and run `orchestra create -f` with it"
            )

    async def _upgrade(self) -> None:
        """Switches the machine to the running Orchestra, and back if it is not healthy then."""
        machine = self._machine
        installed = machine.installed
        release = await copy_upgrade(self._launch.bundles, machine)
        if not release:
            machine.show_step(f"runs {installed.release} already")
            return
        if MASTER in installed.roles:
            await self._launch.changes.upgrade({machine: release})
        else:
            await self._upgrade_node(release, former=installed.fallback or installed.release)

    async def _upgrade_node(self, release: str, former: str) -> None:
        """Upgrades a machine that is only a node. It lacks the credentials to watch its pods."""
        machine = self._machine
        await machine.set_fallback(former)
        try:
            await _restart_agent_with(machine, release)
            pid = await machine.pid(AGENT)
            await joining.wait_until_node_is_ready(machine, version=REPORTED_VERSION)
            await asyncio.sleep(self._launch.changes.settle_seconds)
            if not pid or await machine.pid(AGENT) != pid:
                raise OrchestraError("its agent has crashed: see `orchestra service logs agent`")
        except OrchestraError as error:
            await _restart_agent_with(machine, former)
            await machine.set_fallback("")
            raise OrchestraError(f"this machine is back on {former}: {error}") from error
        await machine.set_fallback("")
        await releases.prune(machine.shell)
        machine.show_step(f"runs {release}")


async def _restart_agent_with(machine: RemoteHost, release: str) -> None:
    machine.show_step(f"restarting its agent with {release}")
    await releases.switch(machine.shell, release)
    machine.installed = replace(machine.installed, release=release)
    await machine.restart(AGENT)
