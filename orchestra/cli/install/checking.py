"""Runs `orchestra service check`, which tests this machine's node."""

import asyncio
import json
import os
import signal
from collections.abc import Callable
from pathlib import Path

from orchestra.cli.session import Session
from orchestra.hosts.node_check.running import AgentFlags, check_node
from orchestra.hosts.services.environment import read_environment
from orchestra.hosts.services.flag_file import parse_entries
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, SERVICE_ENVIRONMENT, ServiceLayout


def check_agent(session: Session, layout: ServiceLayout, routing_limitations: Callable[[], list[str]]) -> int:
    """Prints the node's limitations, and returns the exit code. Raises: OrchestraError, OSError."""
    options = session.options
    flags = {name: value for _, name, value in parse_entries(layout.config.read_bytes())}
    data_dir = Path("/", str(flags.get("data-dir") or DATA_DIRS[AGENT]))
    manifest_dir = Path("/", str(flags.get("manifest-dir") or data_dir / "manifests"))
    # The check has to find the programs that the agent finds, and no others.
    os.environ.update(SERVICE_ENVIRONMENT | read_environment(layout.environment))
    # These signals then act like Ctrl-C, after which the check removes its pod.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))
    local_master = str(flags.get("local-master") or "")
    agent = AgentFlags(data_dir, manifest_dir, local_master, ignores_images=flags.get("images") == "ignore")
    report = asyncio.run(check_node(agent, routing_limitations, options.timeout, int(options.keep_image)))
    if options.json:
        session.print_line(json.dumps(report._asdict()))
    elif report.limitations:
        session.print_line("\n".join(f"limitation: {each}" for each in report.limitations))
    else:
        session.print_line("a pod with an image has written to a volume, and reached a Service by its name")
    return 0
