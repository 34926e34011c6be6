"""Implements `orchestra drain`, which cordons nodes and evicts their pods, for maintenance.

It works like `kubectl drain`, and also waits for the pods' volumes and replacements.
"""

from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, Flag
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.cli.verbs.cordon import find_nodes, set_unschedulable
from orchestra.features.maintenance.commands.draining import DrainOptions, drain

_REPLACEMENT_WAIT_SECONDS = 60.0


def _replacement_wait_seconds(session: Session) -> float | None:
    """Returns how long to wait for the replacement pods, which `DrainOptions` calls `patience_seconds`.

    None means that only --timeout limits the wait. Without --wait-for-replacements, the command continues
    after at most a minute or half of --timeout, so that replacements that never get ready do not block it.
    """
    flags = session.options
    if "wait-for-replacements" in session.given_flags:
        return None if flags.wait_for_replacements else 0
    return min(_REPLACEMENT_WAIT_SECONDS, flags.timeout / 2 or _REPLACEMENT_WAIT_SECONDS)


def _drain_options(session: Session) -> DrainOptions:
    flags = session.options
    # Do not wait for a pod whose deletionTimestamp is more than this far in the past. 0 turns that off.
    overdue_ns = flags.skip_wait_for_delete_timeout * NS_PER_SECOND
    return DrainOptions(
        force=flags.force,
        ignore_daemonsets=flags.ignore_daemonsets,
        delete_emptydir_data=flags.delete_emptydir_data,
        disable_eviction=flags.disable_eviction,
        pod_selector=flags.pod_selector,
        grace_seconds=flags.grace_period if flags.grace_period >= 0 else None,
        timeout_seconds=flags.timeout or None,
        skip_deleted_before_ns=session.now_ns() - overdue_ns if overdue_ns > 0 else 0,
        dry_run="" if flags.dry_run == "none" else flags.dry_run,
        patience_seconds=_replacement_wait_seconds(session),
    )


async def _drain(session: Session) -> int:
    changes = ChangePrinter(session)
    found = await find_nodes(session, verb="drain")
    # If any of the nodes could not be read, the command fails before it changes anything.
    found.raise_failures()
    # All nodes are cordoned first, so that no pod moves to a node that is drained next.
    for node in found.objects:
        await set_unschedulable(session, changes, node, unschedulable=True)
    for node in found.objects:
        await drain(session.client, node.metadata.name, _drain_options(session), changes.line, session.warn)
        changes.line(f"node/{node.metadata.name} drained")
    return 0


COMMANDS = (
    Command(
        "drain",
        "Prepare a node for maintenance: mark it as unschedulable, evict its pods as fast as their "
        "disruption budgets allow, and wait until their volumes have moved and their replacements are ready. "
        "The machine can then be switched off. The applications that cannot move are named first. "
        "orchestra uncordon makes the node schedulable again.",
        "NODE... [options]",
        (
            Flag(
                "delete-emptydir-data",
                "Also delete pods with emptyDir volumes, whose data is lost.",
                type="bool",
            ),
            Flag(
                "disable-eviction",
                "Delete the pods directly, which ignores disruption budgets.",
                type="bool",
            ),
            DRY_RUN,
            Flag(
                "force",
                "Also delete pods without a controller, which are not replaced. Do not wait for a mirrored "
                "volume whose second copy cannot catch up.",
                type="bool",
            ),
            Flag(
                "grace-period",
                "How many seconds each pod gets to stop. A negative value means the pod's own setting.",
                type="int",
                default=-1,
                bits=64,
            ),
            Flag(
                "ignore-daemonsets",
                "Continue even if the node has DaemonSet pods. They keep running.",
                type="bool",
            ),
            Flag("pod-selector", "Delete only pods whose labels match."),
            Flag("selector", "Drain the nodes whose labels match.", short="l"),
            Flag(
                "skip-wait-for-delete-timeout",
                "Do not wait for pods whose deletionTimestamp is more than this many seconds in the past. 0 "
                "waits for all.",
                type="int",
            ),
            Flag("timeout", "How long to wait for each node. 0 means no limit.", type="duration"),
            Flag(
                "wait-for-replacements",
                "If true, fail unless the replacement pods are ready within --timeout. If false, do not wait "
                "for them. Without the flag, wait up to a minute, or half of --timeout if that is less, and "
                "then continue with a warning. Pods that fit no node are not waited for.",
                type="bool",
            ),
        ),
        """
        # Before the machine is switched off
        orchestra drain pi-kitchen --ignore-daemonsets
        # Also pods without a controller, and pods with data on the node
        orchestra drain pi-kitchen --force --delete-emptydir-data
        """,
        _drain,
    ),
)
