"""What the agent tells the announcer in netd."""

from typing import NamedTuple

from orchestra_agent.features.load_balancers.sites import OtherSites


class AnnouncerSettings(NamedTuple):
    """The node's state, under the names that `Announcer` has for it."""

    address: str
    can_serve: bool
    is_healthy: bool
    pool: str | None
    other_sites: OtherSites
