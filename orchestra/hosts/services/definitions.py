"""The texts that tell systemd, OpenRC and cron about a service."""

import re

from orchestra.base.errors import OrchestraError
from orchestra.hosts.services.layout import (
    OOM_SCORES,
    OPEN_FILES,
    START_SECONDS,
    STOP_SECONDS,
    WATCHDOG_SECONDS,
    Layout,
)

_AGENT_ORDER = """\
# Units stop in the reverse order: pods end while their master, their network and their disks are still there.
After=orchestra-master.service remote-fs.target
"""
_AGENT_PODS = """\
# Pods outlive their agent, and the next one takes them over. In a shutdown the agent ends them itself.
KillMode=process
# Their control groups stand beside systemd's. Below this unit they would keep it from starting again.
Delegate=no
"""


def check_program(program: str) -> None:
    """Refuses a path that systemd, cron or a shell would interpret. Raises: OrchestraError."""
    if not re.fullmatch(r"/[\w/.+@,:~-]+", program):
        raise OrchestraError(
            f"{program!r}: the path of a service's program may have only letters, digits and /._+@,:~-: "
            "make a link to it, and name that with --program"
        )


def program_in(text: str) -> str:
    """Returns the program that an init script or a cron file runs, or "" if it names none."""
    found = re.search(r"^(?:command=|@reboot root )(/\S+)", text, re.MULTILINE)
    return found[1] if found else ""


def _header(layout: Layout) -> str:
    return f"# Written by `orchestra service install {layout.role}`. Flags belong in {layout.config}."


def systemd_unit(layout: Layout, program: str) -> str:
    """Returns the text of a role's systemd unit.

    Source: systemd.service(5), systemd.kill(5), systemd.exec(5).
    """
    order, pods = (_AGENT_ORDER, _AGENT_PODS) if layout.role == "agent" else ("", "")
    return f"""\
{_header(layout)}
# Changes made with `systemctl edit {layout.name}` outlast the next install.
[Unit]
Description=Orchestra {layout.role}
Wants=network-online.target
After=network.target network-online.target
{order}StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={" ".join(layout.command(program))}
# The shell's kill: a minimal system has no /bin/kill.
ExecReload=/bin/sh -c 'kill -HUP "$$MAINPID"'
SyslogIdentifier={layout.name}
Restart=always
RestartSec=2
WatchdogSec={WATCHDOG_SECONDS}
TimeoutStartSec={START_SECONDS}
TimeoutStopSec={STOP_SECONDS}
{pods}# When memory runs out, pods go first: each container has a score of its own.
OOMScoreAdjust={OOM_SCORES[layout.role]}
OOMPolicy=continue
LimitNOFILE={OPEN_FILES}
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"""


def openrc_script(layout: Layout, program: str) -> str:
    """Returns the text of a role's OpenRC init script. Source: openrc-run(8), supervise-daemon(8)."""
    master = " orchestra-master" if layout.role == "agent" else ""
    return f"""\
#!/sbin/openrc-run
{_header(layout)}
description="Orchestra {layout.role}"
supervisor=supervise-daemon
command={program}
command_args="service supervise {layout.role}"
respawn_delay=2
respawn_max=0
# The command itself kills a process that does not stop in time.
retry=TERM/3600/KILL/5
# Pods outlive their agent.
rc_cgroup_cleanup=NO
extra_started_commands=reload

depend() {{
    want cgroups
    use net dns
    after localmount netmount firewall{master}
}}

reload() {{
    "$command" service reload {layout.role}
}}
"""


def cron_file(layout: Layout, program: str) -> str:
    """Returns the text of the cron file that starts a role at boot. Source: crontab(5)."""
    return f"{_header(layout)}\n@reboot root {program} service start {layout.role} >/dev/null\n"
