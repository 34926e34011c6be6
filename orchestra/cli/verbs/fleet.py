"""`orchestra fleet` launches, upgrades and removes a cluster on machines that it reaches over SSH.

This module has only the flags and the help of its subcommands.
"""

from orchestra.cli.command import Command
from orchestra.cli.daemons.backup_flags import S3_FLAGS
from orchestra.cli.flags import Flag
from orchestra.cli.verbs import fleet_commands as do

_COMMON = (
    Flag("filename", "The inventory: Orchestra's or Ansible's (default: the context's hosts).", "f"),
    Flag("ssh-config", "The file for ssh -F (default: ~/.ssh/config)."),
    Flag("sudo-password-stdin", "Read the password for sudo from standard input.", shape="bool"),
    Flag("timeout", "How long each step may take on a host.", shape="duration", default=300.0),
)
_DRY_RUN = Flag("dry-run", "Only say what would be done.", shape="bool")
_SETTLE = Flag("settle", "How long a restarted host must stay healthy.", shape="duration", default=10.0)
_FORCE = Flag("force", "Let a drain also end pods that no controller replaces.", shape="bool")
_DELETE_DATA = Flag("delete-data", "Also delete the persistent volumes in the agent's folder.", shape="bool")
_SOURCE = "a wheel or a checkout of Orchestra (default: the one that runs this command)."
_LAUNCH = (
    *_COMMON,
    _DRY_RUN,
    _SETTLE,
    Flag("fix", "Mend what is safe to mend, and reboot the hosts that need it.", shape="bool"),
    Flag("release", f"What new hosts get: {_SOURCE}"),
)

COMMANDS = (
    Command(
        "fleet", "Launch a cluster on machines over SSH, and upgrade, extend or remove it.",
        "SUBCOMMAND [options]",
        examples="""
        # Three machines, each a master and a node
        orchestra fleet up pi@pi1 pi@pi2 pi@pi3
        # Later, with a newer Orchestra on this computer
        orchestra fleet upgrade
        """,
        commands=(
            Command("fleet up", "Check hosts, install Orchestra on them, and write the context.",
                    "(-f FILE | [USER@]HOST...) [options]",
                    (*_LAUNCH,
                     Flag("masters", "How many masters (default: 3, or 1 of fewer hosts).", shape="int"),
                     Flag("restore", "Begin from this backup, with its images and volumes: FILE, FOLDER or s3://."),
                     Flag("key-file", "The keys of the backup (default: FILE.keys)."), *S3_FLAGS),
                    "orchestra fleet up -f fleet.yaml --dry-run", do.up),
            Command("fleet status", "Show each host's release and health.", "[options]", _COMMON,
                    "orchestra fleet status", do.status),
            Command("fleet upgrade", "Upgrade one host at a time, and go back if one is not healthy.",
                    "[HOST...] [options]",
                    (*_COMMON, _DRY_RUN, _SETTLE, _FORCE, Flag("to", f"The new release: {_SOURCE}"),
                     Flag("drain", "Move each host's pods away first. Else they run on.", shape="bool")),
                    "orchestra fleet upgrade --drain", do.upgrade),
            Command("fleet add", "Add hosts.", "[USER@]HOST... [options]",
                    (*_LAUNCH, Flag("roles", "agent (the default), master, or master,agent.", shape="list")),
                    "orchestra fleet add pi@pi4", do.add),
            Command("fleet remove", "Move hosts' pods away, and uninstall Orchestra there.",
                    "HOST... [options]",
                    (*_COMMON, _DELETE_DATA,
                     Flag("force", "Also if it is gone, or has volumes or pods without a controller.",
                          shape="bool")),
                    "orchestra fleet remove pi4", do.remove),
            Command("fleet reboot", "Drain and reboot one host at a time.", "(HOST... | --all) [options]",
                    (*_COMMON, _SETTLE, _FORCE, Flag("all", "Every host.", shape="bool")),
                    "orchestra fleet reboot --all", do.reboot),
            Command("fleet reset", "End the cluster, and uninstall Orchestra on all hosts.", "[options]",
                    (*_COMMON, _DELETE_DATA, Flag("yes", "Do not ask.", shape="bool"),
                     Flag("force", "Also if the cluster has more machines than these.", shape="bool")),
                    "orchestra fleet reset", do.reset),
            Command("fleet run", "Run a command on all hosts. A single word is a shell script.",
                    "[HOST...] [options] -- COMMAND", (*_COMMON, Flag("sudo", "As root.", shape="bool")),
                    "orchestra fleet run --sudo -- apt-get update", do.run, takes_command=True),
        ),
    ),
)  # fmt: skip
