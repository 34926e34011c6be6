"""`orchestra drain` marks nodes as unschedulable and evicts their pods, for maintenance."""

from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, Flag
from orchestra.cli.resources.changes import Changes
from orchestra.cli.session import Session
from orchestra.cli.verbs.cordon import mark, nodes_named
from orchestra.client.waiting.draining import DrainOptions, drain

_PATIENCE_SECONDS = 60.0


def _patience_seconds(session: Session) -> float | None:
    """Returns how long the drain waits for replacements; None means that only --timeout limits it.

    Without --wait-for-replacements the wait is short, so that it neither hangs a script nor uses up
    --timeout.
    """
    flags = session.options
    if "wait-for-replacements" in session.given:
        return None if flags.wait_for_replacements else 0
    return min(_PATIENCE_SECONDS, flags.timeout / 2 or _PATIENCE_SECONDS)


def _options(session: Session, changes: Changes) -> DrainOptions:
    flags = session.options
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
        dry_run="client" if changes.client_only else "server" if changes.server_only else "",
        patience_seconds=_patience_seconds(session),
    )


async def _drain(session: Session) -> int:
    changes = Changes(session)
    found = await nodes_named(session, "drain")
    found.raise_failures()
    # All first, so that no pod moves to a node that is drained next.
    for node in found.objects:
        await mark(session, changes, node, unschedulable=True)
    for node in found.objects:
        await drain(
            session.client, node.metadata.name, _options(session, changes), changes.line, session.warn
        )
        changes.line(f"node/{node.metadata.name} drained")
    return 0


COMMANDS = (
    Command(
        "drain",
        "Prepare a node for maintenance: mark it as unschedulable, evict its pods as fast as their "
        "disruption budgets allow, and wait until their replacements are ready on other nodes. "
        "orchestra uncordon makes the node schedulable again.",
        "NODE... [options]",
        (
            Flag(
                "delete-emptydir-data",
                "Also delete pods with emptyDir volumes, and the data in these.",
                shape="bool",
            ),
            Flag("disable-eviction", "Delete the pods without regard to budgets.", shape="bool"),
            DRY_RUN,
            Flag("force", "Also delete pods without a controller, which are not replaced.", shape="bool"),
            Flag(
                "grace-period",
                "Seconds that pods have to end; negative: their own setting.",
                shape="int",
                default=-1,
                bits=64,
            ),
            Flag(
                "ignore-daemonsets", "Go on although pods of DaemonSets are there. They stay.", shape="bool"
            ),
            Flag("pod-selector", "Delete only pods whose labels match."),
            Flag("selector", "The nodes whose labels match.", "l"),
            Flag(
                "skip-wait-for-delete-timeout",
                "Do not wait for pods that should have been gone this many seconds ago; 0: wait for all.",
                shape="int",
            ),
            Flag("timeout", "How long to wait for each node; 0: without a limit.", shape="duration"),
            Flag(
                "wait-for-replacements",
                "true: fail unless replacements are ready within --timeout; false: do not wait for them. "
                "Without the flag: wait up to a minute. Pods with nowhere to go are never waited for.",
                shape="bool",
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
