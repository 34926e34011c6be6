"""Runs `orchestra service guard`, which blocks plaintext to other nodes until the agent has its tunnels."""

import os

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.environment import read_environment
from orchestra.hosts.services.layout import SERVICE_ENVIRONMENT, ServiceLayout
from orchestra_agent.network.netfilter import nftables


def guard_agent(layout: ServiceLayout) -> str:
    """Loads the rules that the agent has saved, and returns a message. Raises: OrchestraError, OSError."""
    # This has to find the nft that the agent finds.
    os.environ.update(SERVICE_ENVIRONMENT | read_environment(layout.environment))
    if not layout.guard_rules.exists():
        return "this node encrypts no traffic, so there is nothing to block"
    try:
        nftables.commit_here([layout.guard_rules.read_text()])
    except OSError as error:
        raise OrchestraError(
            f"cannot block plaintext to other nodes until the agent starts: {error}"
        ) from None
    return "traffic that needs encryption is dropped unless it takes a tunnel"
