"""Runs a GitOps stack on three masters and three nodes, and checks that Orchestra's use of resources levels off.

Flux and Argo CD install cert-manager, CloudNativePG, the Prometheus operator, KEDA, a CSI driver and two
applications. Then come load, CronJobs, Helm upgrades, short-lived namespaces, reboots and killed masters. The
cluster runs in a network with no way out. The exit status is 1 if any step has failed.
"""

import argparse
import os
import shlex
import shutil
import signal
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from scripts.installer.programs import TOOLS, search_path
from scripts.official.cluster import NotStarted, Terminated, cluster, raise_on_sigterm
from scripts.soak_test import git_server, gitops, images, machines, manifests, report
from scripts.soak_test.journal import PATIENCE_SECONDS, Journal, eventually
from scripts.soak_test.long_run import LongRun
from scripts.soak_test.stack import Stack

_INSIDE = "ORCHESTRA_SOAK_INSIDE"
_STAGES = ("install", "check", "quiet", "run", "report")
_INSTALL_SECONDS = 2 * PATIENCE_SECONDS
# How long the statuses of a stack that has just become healthy may still change.
_SETTLING_SECONDS = 60


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("./scripts/soak", description=__doc__)
    parser.add_argument(
        "--manifests",
        type=Path,
        metavar="FOLDER",
        help="the other projects' manifests; without this option, the script lists them",
    )
    parser.add_argument("--minutes", type=float, default=120, help="how long the load runs (default: 120)")
    parser.add_argument("--output", type=Path, help="a new folder for the samples, the plots and the logs")
    parser.add_argument("--stages", nargs="*", choices=_STAGES, default=_STAGES, help="default: all")
    parser.add_argument(
        "--hold",
        action="store_true",
        help="keep the cluster until Ctrl-C; `OUTPUT/enter COMMAND` runs a command such as kubectl in its network",
    )
    parser.add_argument("--attach", action="store_true", help="use the cluster that is held in --output")
    options = parser.parse_args()
    missing = manifests.why_incomplete(options.manifests)
    if missing and "install" in options.stages:
        parser.error(f"the stage `install` needs these in the folder of --manifests:\n{missing}")
    if options.attach and not (options.output and (options.output / "enter").exists()):
        parser.error("--attach needs the --output of a cluster that is running")
    if not options.attach and options.output and any(options.output.glob("*")):
        parser.error(f"{options.output} is not empty")
    return options


def _check(stack: Stack) -> None:
    checks = {
        "Flux is in sync": partial(gitops.check_flux, stack),
        "Argo CD is in sync": partial(gitops.check_argo, stack),
        **stack.checks(),
    }
    deadline = time.monotonic() + _INSTALL_SECONDS
    for name, check in checks.items():
        stack.journal.step(name, partial(eventually, check, deadline - time.monotonic()))


def _check_quiet(stack: Stack) -> None:
    time.sleep(_SETTLING_SECONDS)
    stack.journal.step("the cluster is quiet", partial(gitops.check_quiet, stack))


def _run_stages(options: argparse.Namespace, output: Path) -> int:
    journal = Journal(output / "steps.jsonl")
    stack = Stack(output, journal)
    if "install" in options.stages:
        stack.install(options.manifests)
    if "check" in options.stages:
        _check(stack)
        journal.step("KEDA scales up and down", stack.scale_workers)
        journal.step("both tools repair drift", partial(gitops.repair_drift, stack))
    if "quiet" in options.stages:
        _check_quiet(stack)
    if "run" in options.stages:
        LongRun(stack, 60 * options.minutes).run()
        _check(stack)
        if "quiet" in options.stages:
            _check_quiet(stack)
    if "report" in options.stages:
        report.write(output, journal)
    print(f"soak: {len(journal.failures)} steps have failed; the results are in {output}")
    return 1 if journal.failures else 0


def _write_entrance(script: Path) -> None:
    """Writes a script that runs its arguments in this process's namespaces, as the cluster's administrator."""
    names = (_INSIDE, "PATH", "PYTHONPATH", "HOME", "KUBECONFIG", "ORCHESTRA_SERVER", "ORCHESTRA_TOOLS")
    environment = shlex.join(f"{name}={os.environ[name]}" for name in names)
    enter = f"nsenter --target={os.getpid()} --net --mount"
    script.write_text(f'#!/bin/sh\nexec {enter} env -i --chdir="$PWD" {environment} "$@"\n')
    script.chmod(0o755)


def _run_on_new_cluster(options: argparse.Namespace, output: Path) -> int:
    work = output / "work"
    logs = output / "logs"
    work.mkdir(parents=True)
    logs.mkdir()
    # The user's own contexts are not for this cluster, but the cache of tools is.
    os.environ["ORCHESTRA_TOOLS"] = str(TOOLS)
    os.environ["HOME"] = str(work)
    print(f"soak: the results go to {output}")
    new_cluster = cluster(
        work,
        logs,
        len(machines.MASTERS),
        # The stage `install` pushes the images.
        lambda _registry: None,
        nodes=len(machines.NODES),
        storage=images.STORAGE,
        run_program=partial(machines.running, work),
    )
    try:
        with new_cluster as kubeconfig, git_server.serving(work / "git"):
            os.environ["KUBECONFIG"] = str(kubeconfig)
            _write_entrance(output / "enter")
            status = _run_stages(options, output)
            if options.hold:
                print(
                    f"soak: process {os.getpid()} holds the cluster; try `{output}/enter kubectl get pods -A`"
                )
                signal.pause()
            return status
    finally:
        (output / "enter").unlink(missing_ok=True)
        shutil.rmtree(work, ignore_errors=True)


def main() -> int:
    """Starts itself again in the cluster's namespaces, and runs the stages there."""
    options = _options()
    if os.geteuid():
        sys.exit("soak: the nodes need root")
    if _INSIDE not in os.environ:
        kept = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        path = os.pathsep.join((str(Path(sys.executable).parent), search_path()))
        enter = (
            [str(options.output.resolve() / "enter")] if options.attach else ["unshare", "--net", "--mount"]
        )
        environment = {**kept, _INSIDE: "1", "PATH": path, "PYTHONUNBUFFERED": "1"}
        os.execvpe(enter[0], [*enter, *sys.orig_argv], environment)
    raise_on_sigterm()
    output = (options.output or Path(tempfile.mkdtemp(prefix="soak-"))).resolve()
    try:
        return _run_stages(options, output) if options.attach else _run_on_new_cluster(options, output)
    except NotStarted as error:
        sys.exit(f"soak: {error}; the logs are in {output}")
    except Terminated:
        return 143
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
