"""Generates the file that defines a system service: a systemd unit, an OpenRC init script or a cron file.

Without systemd, `orchestra service supervise` runs the role's process as its child, and restarts it when it
exits or hangs. The OpenRC script runs that command directly. The cron file runs `orchestra service start` at
boot, which in turn starts `orchestra service supervise`.

In this module, `program` is the absolute path of the `orchestra` executable that the service runs. The
service's command line is `PROGRAM ROLE --config CONFIG`.
"""

import re

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.layout import (
    OOM_SCORES,
    OPEN_FILES_MAX,
    START_SECONDS,
    STOP_SECONDS,
    WATCHDOG_SECONDS,
    ServiceLayout,
)

# The lines that only an agent's systemd unit has, in its sections [Unit] and [Service]. The agent creates no
# cgroups below its unit's cgroup, hence `Delegate=no`. If it put pods there, they would keep running while it
# restarts, and systemd may fail to start a unit whose cgroup still has child cgroups with processes.
_AGENT_UNIT_LINES = """\
# Units stop in reverse order, so pods terminate while their master, network and disks are still available.
After=orchestra-master.service remote-fs.target
"""
_AGENT_SERVICE_LINES = """\
# Pods outlive their agent, and the next agent adopts them. At shutdown, the agent stops them itself.
KillMode=process
# Pods' cgroups are outside this unit's cgroup. Inside it, they would keep the unit from restarting.
Delegate=no
"""


def check_program_path(program: str) -> None:
    """Raises OrchestraError if the path has characters that systemd, cron or a shell would interpret."""
    if not re.fullmatch(r"/[\w/.+@,:~-]+", program):
        raise OrchestraError(
            f"{program!r}: the path of a service's program may have only letters, digits and /._+@,:~-: "
            "make a link to it, and name that with --program"
        )


def program_in(text: str) -> str:
    """Returns the program that an init script or a cron file runs, or "" if it names none."""
    match = re.search(r"^(?:command=|@reboot root )(/\S+)", text, re.MULTILINE)
    return match[1] if match else ""


def _header(layout: ServiceLayout) -> str:
    return f"# Written by `orchestra service install {layout.role}`. Flags belong in {layout.config}."


def systemd_unit(layout: ServiceLayout, program: str) -> str:
    """Returns the text of a role's systemd unit.

    Source: systemd.service(5), systemd.kill(5), systemd.exec(5).
    """
    is_agent = layout.role == "agent"
    agent_unit_lines = _AGENT_UNIT_LINES if is_agent else ""
    agent_service_lines = _AGENT_SERVICE_LINES if is_agent else ""
    return f"""\
{_header(layout)}
# Changes made with `systemctl edit {layout.name}` survive the next install.
[Unit]
Description=Orchestra {layout.role}
Wants=network-online.target
After=network.target network-online.target
{agent_unit_lines}StartLimitIntervalSec=0

[Service]
Type=notify
EnvironmentFile=-{layout.environment}
ExecStart={" ".join(layout.command(program))}
# This uses the shell's built-in kill, because a minimal system has no /bin/kill.
ExecReload=/bin/sh -c 'kill -HUP "$$MAINPID"'
SyslogIdentifier={layout.name}
Restart=always
RestartSec=2
WatchdogSec={WATCHDOG_SECONDS}
TimeoutStartSec={START_SECONDS}
TimeoutStopSec={STOP_SECONDS}
{agent_service_lines}# When memory runs out, pods are killed first: each container has its own, higher score.
OOMScoreAdjust={OOM_SCORES[layout.role]}
OOMPolicy=continue
LimitNOFILE={OPEN_FILES_MAX}
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"""


def systemd_guard_unit(layout: ServiceLayout, program: str) -> str:
    """Returns the text of the unit that runs before the network is up. Source: systemd.special(7)."""
    return f"""\
{_header(layout)}
[Unit]
Description=Orchestra's block of plaintext to other nodes
DefaultDependencies=no
Wants=network-pre.target
Before=network-pre.target {layout.unit.name}
# nftables.service flushes all rules.
After=local-fs.target nftables.service

[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutStartSec={STOP_SECONDS}
ExecStart={program} service guard {layout.role}

[Install]
WantedBy=multi-user.target
"""


def openrc_guard_script(layout: ServiceLayout, program: str) -> str:
    """Returns the text of the init script that runs before the network is up."""
    return f"""\
#!/sbin/openrc-run
{_header(layout)}
description="Orchestra's block of plaintext to other nodes"

depend() {{
    need localmount
    after firewall
    before net
}}

start() {{
    {program} service guard {layout.role}
}}
"""


def openrc_script(layout: ServiceLayout, program: str) -> str:
    """Returns the text of a role's OpenRC init script. Source: openrc-run(8), supervise-daemon(8)."""
    # An agent starts after the master of the same machine, and so stops before it.
    after_master = " orchestra-master" if layout.role == "agent" else ""
    # `retry` below means: to stop the service, send SIGTERM, wait up to 3600 s, and then send SIGKILL.
    return f"""\
#!/sbin/openrc-run
{_header(layout)}
description="Orchestra {layout.role}"
supervisor=supervise-daemon
command={program}
command_args="service supervise {layout.role}"
respawn_delay=2
respawn_max=0
# OpenRC waits long, because `orchestra service supervise` itself kills a process that does not stop in time.
retry=TERM/3600/KILL/5
# Pods outlive their agent.
rc_cgroup_cleanup=NO
extra_started_commands=reload

depend() {{
    want cgroups
    use net dns
    after localmount netmount firewall{after_master}
}}

reload() {{
    "$command" service reload {layout.role}
}}
"""


def cron_file(layout: ServiceLayout, program: str) -> str:
    """Returns the text of the cron file that starts a role at boot. Source: crontab(5)."""
    guard = f"{program} service guard agent >/dev/null; " if layout.role == "agent" else ""
    return f"{_header(layout)}\n@reboot root {guard}{program} service start {layout.role} >/dev/null\n"
