"""Implements `orchestra master`, which runs a master until it is stopped.

Its flags may also come from environment variables and from a file, which SIGHUP reloads.
"""

import asyncio
import os
from functools import partial
from typing import TYPE_CHECKING

from orchestra.base.errors import UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.command import Command
from orchestra.cli.daemons.flag_sources import FlagSources
from orchestra.cli.daemons.master_flags import FLAGS, RELOADABLE, settings_of
from orchestra.cli.daemons.reloading import DaemonConfiguration
from orchestra.cli.session import Session

if TYPE_CHECKING:
    from orchestra.aio.actor import Factory
    from orchestra.master.parts import MasterParts
    from orchestra_agent.features.chaos.injector import FaultInjector

# The exit code after --follow-address has stopped the master: EX_TEMPFAIL of sysexits.h. It is not 0, so that
# a service manager that restarts only after failures starts the master again too.
_ADDRESS_CHANGED = 75


def run_master_command(session: Session) -> int:
    """Runs a master until it is stopped. Returns the exit code."""
    if session.arguments:
        raise UsageError(f"master takes no arguments, got {session.arguments[0]!r}")
    environment = dict(os.environ)
    sources = FlagSources("master", FLAGS, session.options, session.given_flags)
    config = DaemonConfiguration(sources, settings_of, RELOADABLE)
    from orchestra.aio.lifetime import run_restarting
    from orchestra.aio.supervisor import Escalation
    from orchestra.base.system import private_paths
    from orchestra.master.run import run_master

    initial_settings = config.live.value
    if initial_settings.join and is_terminal(descriptor=0):
        from orchestra.cli.daemons.master_question import confirm_join

        confirm_join(session, initial_settings)
    own_paths = (initial_settings.data_dir, initial_settings.key_file, initial_settings.audit.path)
    private_paths.record(*filter(None, own_paths))
    accept_faults = partial(_accept_faults, with_parent=config.options.with_parent)

    async def main(stop: asyncio.Event, escalation: Escalation) -> int:
        async with config.reloading() as reloader:
            if not initial_settings.follows_address:
                await run_master(config.live, stop, [reloader], accept_faults, escalation)
                return 0
            from orchestra.aio.waiting import spawn_restarting
            from orchestra.cli.daemons.address_following import stop_when_address_changes

            addresses = config.options.advertise, initial_settings.advertise
            watcher = spawn_restarting(partial(stop_when_address_changes, *addresses, stop), "address")
            try:
                await run_master(config.live, stop, [reloader], accept_faults, escalation)
                return _ADDRESS_CHANGED if watcher.done() else 0
            finally:
                watcher.cancel()

    return run_restarting(main, environment, with_parent=config.options.with_parent)


def _accept_faults(parts: "MasterParts", *, with_parent: bool) -> None:
    """Lets a master be the target of faults. That takes code of the agent, which `master` may not import."""
    from orchestra.aio.actor import OnDemand
    from orchestra.aio.rpc.native.sockets import Dialling
    from orchestra.base.addresses import host_and_port, host_port, is_loopback

    settings = parts.live.value
    is_local = with_parent and is_loopback(settings.listen)
    if is_local and settings.peer_listen.startswith("127."):
        Dialling.loopback_source = host_and_port(settings.peer_listen)[0]

    def load() -> "Factory[FaultInjector]":
        from orchestra_agent.features.chaos.injector import Contact, FaultInjector

        def contact() -> Contact:
            port = parts.port or host_and_port(settings.listen)[1]
            own = settings.api_address(port) or host_port("127.0.0.1", port)
            ports = [host_and_port(each)[1] for each in (settings.peer_listen, settings.etcd_listen) if each]
            return Contact(
                masters=[own, *parts.backend.addresses()],
                tls=parts.backend.gate.keys.dial_tls(own),
                ports=list(filter(None, (port, *ports))),
                addresses=() if is_local else parts.network.own_addresses(),
            )

        return partial(FaultInjector, settings.data_dir, settings.name, contact, is_local=is_local)

    async def execute(command: bytes) -> bytes:
        return await (await injector.get()).execute(command)

    injector = OnDemand(load)
    # An earlier run may have left faults to undo.
    if any(settings.data_dir.glob("faults/*")):
        injector.needed.set()
    parts.supervisor.start("faults", injector)
    parts.services.faults.execute_here = execute


COMMANDS = (
    Command(
        name="master",
        summary="Run a master: the API, the store, the scheduler and the controllers.",
        usage="[options]",
        flags=FLAGS,
        examples="""
    # A master that agents on other machines can reach
    orchestra master --listen 10.0.0.1:7070 --data-dir /var/lib/orchestra

    # The first of three masters. Run the other two likewise, each with its own --name and --listen
    orchestra master --name m1 --listen 10.0.0.1:7070 --token "$SECRET" \\
      --initial-cluster m1=10.0.0.1:7071,m2=10.0.0.2:7071,m3=10.0.0.3:7071

    # Another master for a running cluster, with the string of `orchestra token create --role master`
    orchestra master --data-dir /var/lib/orchestra --join "$STRING"

    # With an etcd cluster as the store
    orchestra master --name m1 --listen 10.0.0.1:7070 --store etcd://10.0.0.1:2379,10.0.0.2:2379

    # With an etcd cluster that uses TLS and authentication
    orchestra master --listen 10.0.0.1:7070 --store https://10.0.0.1:2379,https://10.0.0.2:2379 \\
      --etcd-cafile ca.crt --etcd-user orchestra --etcd-password-file password
    """,
        run_standalone=run_master_command,
    ),
)
