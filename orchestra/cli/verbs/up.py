"""Implements `orchestra up`, which runs a whole cluster on this machine, until Ctrl-C or in the background.

It starts a child process for each master and each agent, applies the manifests of -f, and prints how to reach
the applications. With -d, the masters and agents are children of a background process instead, and the
command returns. With --watch, it also builds an image from a folder of source code and runs it as a
Deployment, and does so again whenever a file in the folder is saved.
"""

import asyncio
import os
import time
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.aio.lifetime import run_until_stopped
from orchestra.aio.waiting import first_of
from orchestra.base import log as logging
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import FILENAME, KUSTOMIZE, RECURSIVE, Flag
from orchestra.cli.invocation import FAILED, INTERRUPTED
from orchestra.cli.local import cluster_flags
from orchestra.cli.local.applications import Applications, Deployable
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.local.report import print_instructions, print_objects
from orchestra.cli.local.starting import announce_start, finish_start
from orchestra.cli.local.supervising import record_cluster, run_and_report
from orchestra.cli.no_cluster import down_command, own_command
from orchestra.cli.session import Session
from orchestra.features.dashboard.commands.relay import sign_in_link
from orchestra.features.ingress.hosts.haproxy_provider import HAProxyProvider
from orchestra.features.ingress.hosts.localhost_ingresses import LocalhostIngresses
from orchestra.features.published_ports.commands import port_lines
from orchestra.features.registry.commands.building_flags import BASE, BUILDER, INCLUDE, PYTHON
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from orchestra.hosts.local.records import ClusterRecord, default_data_dir, find_record, has_cluster
from orchestra.hosts.local.running import keep_running
from orchestra.hosts.services.installed import installed_roles

if TYPE_CHECKING:
    from orchestra.client import Client


def _run_up(session: Session) -> int:
    """Checks the flags, starts the cluster, and returns the exit code. Without -d it waits for Ctrl-C."""
    options = session.options
    if options.masters > 0 and options.masters % 2 == 0:
        session.warn(
            f"warning: {options.masters} masters tolerate no more failures than {options.masters - 1}: use "
            "an odd number"
        )
    _check_watch_flags(session)
    applications = _read_applications(session)
    if options.fix:
        _install_nft(session)
    if installed_roles():
        session.warn(
            "warning: Orchestra is installed on this machine, and `up` runs a second, separate cluster. "
            "To deploy to the installed one, use `orchestra apply -f FILE`"
        )
    logging.configure(options.v)
    return run_until_stopped(
        partial(_run_detached if options.detach else _run_cluster, session, applications)
    )


def _read_applications(session: Session) -> Deployable:
    """Reads the files of -f, which are manifests or a Compose project."""
    if not session.options.filename:
        return Applications(session)
    from orchestra.cli.resources.files import ComposeFileGiven

    try:
        return Applications(session)
    except ComposeFileGiven as given:
        from orchestra.features.compose.commands.file_verbs import ComposeApplication

        return ComposeApplication(session, given)


def _install_nft(session: Session) -> None:
    """Installs nft, the program that the pod network needs, if it is missing. Raises: OrchestraError."""
    from orchestra.hosts.doctor.host import missing_nft_problems
    from orchestra.hosts.doctor.local_machine import apply_fix, local_facts
    from orchestra.hosts.doctor.purpose import MachinePurpose

    if os.geteuid():
        raise UsageError("only root can install packages: run this as root, or without --fix")
    # The default MachinePurpose says that the machine will run both a master and an agent.
    purpose = MachinePurpose()
    for problem in missing_nft_problems(local_facts(purpose)):
        if not problem.fix:
            raise OrchestraError(
                "there is no apt-get, dnf or apk here: install the package nftables yourself"
            )
        session.warn("installing the package nftables")
        try:
            apply_fix(problem)
        except OrchestraError as error:
            raise OrchestraError(f"cannot install the package nftables: {error}") from None


def _check_watch_flags(session: Session) -> None:
    options = session.options
    if not options.watch:
        if session.trailing_arguments or any(
            each in session.given_flags for each in ("base", "builder", "include", "python", "app-port")
        ):
            raise UsageError(
                "a command, --base, --builder, --include, --python and --app-port go with --watch FOLDER"
            )
        return
    if options.detach:
        raise UsageError("--watch shows the application's output in this terminal, so -d cannot be used")
    folder = Path(options.watch).resolve()
    if not folder.is_dir():
        from orchestra.base.examples import shipped_example

        hint = ": get it with `orchestra examples --copy`" if shipped_example(options.watch) else ""
        raise UsageError(f"--watch: {options.watch} is not a folder{hint}")
    if not options.agents or options.images == "ignore":
        raise UsageError("--watch needs a node that runs images: not --agents=0 or --images=ignore")
    if options.data_dir and Path(options.data_dir).resolve().is_relative_to(folder):
        raise UsageError(
            "--data-dir has the cluster's private keys and logs: put it outside of the watched folder"
        )
    if not 0 < options.app_port < 65536:
        raise UsageError("--app-port must be between 1 and 65535")


async def _run_detached(session: Session, applications: Deployable, stop: asyncio.Event) -> int:
    """Starts the cluster in the background unless it runs, and deploys the applications."""
    from orchestra.cli.local.detached import start_detached
    from orchestra.cli.local.stored_applications import wait_for_stored_applications
    from orchestra.client import Client, Credentials

    options = session.options
    progress = ProgressPrinter(time.monotonic())
    data_dir = Path(options.data_dir).resolve() if options.data_dir else default_data_dir()
    has_run_before = has_cluster(data_dir)

    async def bring_up() -> None:
        flags = cluster_flags.given_flags(session)
        cluster, _ = await start_detached(
            data_dir, flags, progress, defaults=applications.cluster_defaults, verbosity=options.v
        )
        async with (
            Client(cluster.server, credentials=Credentials()) as client,
            aclosing(HAProxyProvider(progress.say)) as haproxy,
        ):
            # With -f, the user may be about to repair a stored application, so only the new ones count.
            if has_run_before and not applications.are_given:
                await wait_for_stored_applications(client, progress, options.timeout)
            await _deploy_and_report(session, client, cluster, progress, haproxy, applications)

    try:
        await first_of(stop.wait(), bring_up())
    except UsageError:
        raise
    except OrchestraError as error:
        progress.clear()
        session.warn_all(format_error(error))
    else:
        if not stop.is_set():
            return 0
        progress.clear()
    cluster = find_record(data_dir)
    if cluster is not None and cluster.is_running:
        server = "" if cluster.listens_at(session.settings.server) else f" --server={cluster.server}"
        session.warn(
            f"The cluster keeps running. `{own_command()} status{server}` shows its state, and "
            f"`{down_command(data_dir)}` stops it."
        )
    return INTERRUPTED if stop.is_set() else FAILED


async def _run_cluster(session: Session, applications: Deployable, stop: asyncio.Event) -> int:
    """Runs the cluster in the foreground, until `stop` is set."""
    options = session.options
    progress = ProgressPrinter(time.monotonic())
    started_at = time.time()
    data_dir = Path(options.data_dir) if options.data_dir else None
    given = cluster_flags.given_flags(session)
    flags = {**applications.cluster_defaults, **given}
    if data_dir is not None and data_dir.resolve() == default_data_dir():
        data_dir = default_data_dir()
        flags = {**(cluster_flags.saved_flags(data_dir) or applications.cluster_defaults), **given}
    cluster = cluster_flags.create_cluster(flags, data_dir, verbosity=options.v, report=progress.say)

    async def bring_up(record: ClusterRecord, haproxy: HAProxyProvider) -> None:
        from orchestra.client import Client, Credentials

        # Empty credentials suffice: a master trusts local processes that run as the same OS user as it does.
        async with Client(cluster.server, credentials=Credentials()) as client:
            await wait_for_nodes(client, cluster, progress.show)
            await finish_start(client, record, progress)
            await _deploy_and_report(session, client, record, progress, haproxy, applications)

    async def work() -> None:
        record = record_cluster(cluster, flags, started_at, is_detached=False)
        announce_start(flags, cluster.data_dir, progress, given=given)
        async with aclosing(HAProxyProvider(progress.say)) as haproxy:
            await keep_running(
                cluster,
                stop,
                bring_up=partial(bring_up, record, haproxy),
                maintain=partial(_maintain, session, cluster, progress, haproxy),
            )

    return await run_and_report(cluster, progress, work)


async def _deploy_and_report(
    session: Session,
    client: "Client",
    cluster: ClusterRecord,
    progress: ProgressPrinter,
    haproxy: HAProxyProvider,
    applications: Deployable,
) -> None:
    """Deploys the applications on a cluster whose nodes are ready, and prints the state of the cluster."""
    localhost_ingresses = LocalhostIngresses(
        client, haproxy, progress.say, creates_ingresses=session.options.localhost
    )
    # Create the *.localhost Ingresses only after the applications are ready: an Ingress starts HAProxy, which
    # must not take a host port that an application needs.
    services = await applications.deploy(client, cluster, progress)
    await localhost_ingresses.create_for(services)
    url_lines = await localhost_ingresses.report_urls() if cluster.agents else []
    progress.clear()
    await print_objects(client, cluster, partial(port_lines, is_local=True))
    first_server = cluster.server.partition(",")[0]
    link = sign_in_link(f"http://{first_server}/dashboard/", (await client.create_session()).code)
    url_lines.append(f"to see it in a browser: {link}")
    print_instructions(cluster, url_lines)


async def _maintain(
    session: Session, cluster: LocalCluster, progress: ProgressPrinter, haproxy: HAProxyProvider
) -> None:
    """Runs once the cluster is up: provides HAProxy on demand, and watches the folder of --watch."""
    from orchestra.client import Client, Credentials

    async with Client(cluster.server, credentials=Credentials()) as client:
        if session.options.watch:
            localhost_ingresses = LocalhostIngresses(
                client, haproxy, progress.say, creates_ingresses=session.options.localhost
            )
            work = _run_watched_folder(session, cluster, progress, client, localhost_ingresses)
            await first_of(haproxy.run(client), work)
        else:
            await haproxy.run(client)


async def _run_watched_folder(
    session: Session,
    cluster: LocalCluster,
    progress: ProgressPrinter,
    client: "Client",
    localhost_ingresses: LocalhostIngresses,
) -> None:
    """Builds and deploys the folder of --watch, and does so again whenever one of its files changes."""
    from orchestra.features.registry.commands.push import workload_name
    from orchestra.features.registry.commands.registry_access import open_registry_access
    from orchestra.features.registry.commands.watched_folder import WatchCallbacks, WatchedApp, WatchedFolder

    options = session.options
    folder = Path(session.options.watch).resolve()
    app = WatchedApp(folder, workload_name(folder.name), options.include, options.app_port)
    output = WatchCallbacks(
        report=progress.say,
        # Prints the output of the application's container.
        write=session.write,
        failed=lambda error: progress.say("\n".join(format_error(error))),
    )
    open_registries = partial(open_registry_access, session, progress.say, cluster.server, client)
    await WatchedFolder(app, cluster, client, open_registries, output).run(localhost_ingresses.publish)


COMMANDS = (
    Command(
        name="up",
        summary="Run a whole cluster on this machine: until Ctrl-C, or with -d in the background.",
        usage="[-d] [[-f] FILE | -k DIRECTORY] [--watch FOLDER] [options] [-- COMMAND...]",
        flags=(
            FILENAME,
            KUSTOMIZE,
            RECURSIVE,
            Flag(
                "detach",
                "Return once the cluster and the applications are ready, and leave them running until "
                "`orchestra down`. If the cluster runs already, only apply the files of -f.",
                short="d",
                type="bool",
            ),
            Flag(
                "data-dir",
                "A directory for the cluster's state (default: with -d or a Compose file, "
                "~/.local/share/orchestra/cluster; otherwise a temporary one, removed at the end unless "
                "volumes have data).",
            ),
            Flag("timeout", "How long to wait for each application. 0 means two minutes.", type="duration"),
            *cluster_flags.FLAGS,
            Flag("fix", "As root: install nft, which the pod network needs, if it is missing.", type="bool"),
            Flag(
                "localhost",
                "Create Ingresses with host names such as web.localhost for the HTTP Services of -f and "
                "--watch.",
                type="bool",
                default=True,
            ),
            Flag(
                "watch",
                "A folder to run as an application, and to redeploy whenever a file in it is saved. The "
                "COMMAND after -- is the command of its container.",
            ),
            Flag("app-port", "The port on which the program of --watch listens.", type="int", default=8080),
            BASE,
            BUILDER,
            INCLUDE,
            PYTHON,
        ),
        examples="""
    # A cluster in the background. `orchestra status` shows it, and `orchestra down` stops it.
    orchestra up -d

    # A cluster that runs the web application until Ctrl-C
    orchestra up -f examples/web.yaml

    # A one-node cluster that runs a Compose project, and keeps its volumes for the next time
    orchestra up -f compose.yaml

    # A cluster that runs a folder, and redeploys it whenever you save a file
    orchestra up --watch examples/app

    # A cluster that survives the loss of a master
    orchestra up --masters 3

    # Five nodes, with state that is kept
    orchestra up --agents 5 --data-dir ./cluster
    """,
        run_standalone=_run_up,
        takes_command=True,
        takes_files=True,
    ),
)
