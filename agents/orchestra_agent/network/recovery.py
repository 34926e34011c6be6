"""Notices when a machine may have been fixed, so that a node without a pod network tries again to get one.

An attempt creates devices and rules for a moment, which disturbs the node's Services. So it is made when the
obstacle may have gone, and otherwise only at growing intervals. A node never gives up a pod network in this
way, so its pods cannot move back and forth.
"""

import asyncio
import contextlib
from typing import Final

from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra_agent.network import prerequisites
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import iptables, nftables

log = get_logger("agent.network")

# How often the machine is looked at, which is also the shortest time between two attempts.
POLL_SECONDS: Final = 3.0
# The first and the longest wait for an attempt without any sign of a fix, such as a new kernel module.
FIRST_RETRY_SECONDS: Final = 30.0
RETRY_SECONDS_MAX: Final = 600.0


async def wait_for_nft() -> None:
    """Returns when the program nft is installed."""
    while not nftables.find_program():  # noqa: ASYNC110
        await asyncio.sleep(POLL_SECONDS)


async def wait_for_change(layout: NetworkLayout, seconds: float) -> None:
    """Returns when the firewall or the overlap with `layout` has changed, or after `seconds`."""
    rules_changed = asyncio.Event()

    def on_notification(notification: bytes) -> None:
        if nftables.is_foreign_change(notification):
            rules_changed.set()

    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(
                netlink.notifications(
                    netlink.NETFILTER,
                    nftables.NOTIFICATION_GROUP,
                    on_notification,
                    make_socket=netns.pod_network_socket,
                )
            )
        except OSError as error:
            # A kernel without nftables may be the very obstacle.
            log.debug("cannot watch the firewall", why=error)
        before = await asyncio.to_thread(_polled_state, layout)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    await asyncio.sleep(POLL_SECONDS)
                    if rules_changed.is_set() or await asyncio.to_thread(_polled_state, layout) != before:
                        return


def _polled_state(layout: NetworkLayout) -> tuple[str, bytes]:
    """Returns the state of the possible obstacles that send no notification from nftables. Blocks."""
    try:
        legacy_rules = b"".join(iptables.legacy_fingerprint(each.version) for each in layout.families)
        return prerequisites.check_overlap(layout), legacy_rules
    except OSError as error:
        return str(error), b""
