"""Runs `orchestra service guard`, which blocks plaintext to other nodes until the agent has its tunnels."""

import os
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.environment import read_environment
from orchestra.hosts.services.flag_file import parse_entries
from orchestra.hosts.services.layout import AGENT, FLAG_VARIABLE_PREFIXES, SERVICE_ENVIRONMENT, ServiceLayout
from orchestra_agent.network.mesh.files import guard_path
from orchestra_agent.network.netfilter import nftables


def guard_agent(layout: ServiceLayout) -> str:
    """Loads the rules that the agent has saved, and returns a message. Raises: OrchestraError, OSError."""
    # This has to find the nft that the agent finds.
    os.environ.update(SERVICE_ENVIRONMENT | read_environment(layout.environment))
    flags = {name: value for _, name, value in parse_entries(layout.config.read_bytes())}

    def setting(flag: str) -> str:
        variable = FLAG_VARIABLE_PREFIXES[AGENT] + flag.upper().replace("-", "_")
        return str(os.environ.get(variable) or flags.get(flag) or "")

    # A service's working directory is the root.
    name = setting("name") or os.uname().nodename.split(".")[0].lower()
    saved = guard_path(Path("/", setting("data-dir") or f"orchestra-agent-{name}"))
    if not saved.exists():
        return "this node encrypts no traffic, so there is nothing to block"
    try:
        nftables.commit_here([saved.read_text()])
    except OSError as error:
        raise OrchestraError(
            f"cannot block plaintext to other nodes until the agent starts: {error}"
        ) from None
    return "traffic that needs encryption is dropped unless it takes a tunnel"
