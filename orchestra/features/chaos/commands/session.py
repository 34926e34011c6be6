"""What the subcommands of `orchestra chaos` share: the connection, signals, and the confirmation."""

import asyncio
import signal
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from orchestra.aio.signals import on_signals
from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.addresses import is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.session import Session
from orchestra.client import Client
from orchestra.client.contexts import load_config
from orchestra.features.chaos.engine.injector import Injector, PlannedFault
from orchestra.features.chaos.engine.survey import read_masters
from orchestra.features.chaos.model.specs import DURATION_MS_MAX


class Chaos(NamedTuple):
    session: Session
    client: Client
    injector: Injector

    async def confirm(self, faults: Sequence[tuple[str, PlannedFault]]) -> None:
        """Shows what would happen to real machines, and asks. Each fault comes with its description.

        Raises: UsageError without a terminal; OrchestraError if the user declines.
        """
        session = self.session
        warnings = dict.fromkeys(f"Warning: {text}" for _, each in faults for text in each.preview.warnings)
        self.injector.is_confirmed = session.options.yes
        if all(each.preview.local for _, each in faults):
            session.warn_all(warnings)
            return
        session.warn(f"This affects real machines of the cluster {_cluster_name(session)}:")
        session.warn_all([*(f"  {description}" for description, _ in faults), *warnings])
        if session.options.yes:
            return
        if not is_terminal(0):
            raise UsageError("there is no terminal to ask for a confirmation: add --yes")
        session.err.write("Continue? [y/N] ")
        session.err.flush()
        if (await in_daemon_thread(sys.stdin.readline)).strip().lower() not in ("y", "yes"):
            raise OrchestraError("not confirmed, so nothing was injected")
        self.injector.is_confirmed = True


def _cluster_name(session: Session) -> str:
    config = load_config()
    server = session.settings.server
    name = session.options.context or config.current
    is_of_context = name in config.contexts and config.contexts[name].server == server
    return f'"{name}" at {server}' if is_of_context else f"at {server}"


def with_all_masters(given: str, advertised: Sequence[str]) -> str:
    """Adds the masters' advertised addresses to the user's server addresses.

    Through a tunnel, a master's loopback address may belong to another cluster on the user's machine.
    """
    addresses = given.split(",")
    is_on_masters_machine = any(is_loopback(each) and each in advertised for each in addresses)
    addresses += [each for each in advertised if each and (is_on_masters_machine or not is_loopback(each))]
    return ",".join(dict.fromkeys(addresses))


@asynccontextmanager
async def connect(session: Session) -> AsyncIterator[Chaos]:
    """Connects to all masters, since a fault may hit the one in use. The block's end undoes active faults."""
    # This fails first for a user who is no administrator.
    await session.client.faults.list()
    masters = await read_masters(session.client)
    target = with_all_masters(session.client.target, [each.api_address for each in masters])
    task = asyncio.current_task()
    assert task is not None
    # `nohup` ignores SIGHUP.
    is_hangup_ignored = hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    options = session.options
    with on_signals(("SIGTERM",) if is_hangup_ignored else ("SIGTERM", "SIGHUP"), task.cancel):
        async with (
            Client(
                target, credentials=session.credentials, deadline_seconds=options.request_timeout or None
            ) as client,
            Injector(
                client,
                session.warn,
                allow_quorum_loss=getattr(options, "allow_quorum_loss", False),
                allow_data_loss=getattr(options, "allow_data_loss", False),
            ) as injector,
        ):
            yield Chaos(session, client, injector)


def check_durations(seconds_by_flag: Mapping[str, float]) -> None:
    """Rejects durations that no fault can have. Raises: UsageError."""
    for flag, seconds in seconds_by_flag.items():
        if not 1 <= seconds * 1000 <= DURATION_MS_MAX:
            raise UsageError(f"--{flag} must be from 1ms to 1h")
