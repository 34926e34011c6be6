"""Translates the error output of ssh and sudo into a message with a remedy."""

import re

from orchestra.hosts.fleet.inventory.hosts import InventoryHost

_LINE_LENGTH_MAX = 300
# Each entry is a pattern for a line of ssh's output, and the template of the message. The first entry that
# matches is used. {host} is the InventoryHost, and {line} the matching line. {login} has ssh's arguments,
# such as `-p 2222 me@host`. {forget} is the command that removes the host's key from known_hosts.
_SSH_MESSAGES = (
    (
        "IDENTIFICATION HAS CHANGED",
        "the host key of {host} has changed: if the machine was reinstalled, run `{forget}`",
    ),
    (
        "Host key verification failed",
        "the host key of {host} or of its jump host is not known: run `ssh {login}` once, and check the key",
    ),
    (
        # ssh has offered the keys in ssh-agent one by one, and the server has given up before the right one.
        "Too many authentication failures",
        "{host} refuses the first keys of your agent: set IdentityFile and IdentitiesOnly in ~/.ssh/config",
    ),
    (
        r"Permission denied \(",
        "{host} refuses the login ({line}): check the user, then run `ssh-copy-id {login}`, "
        "or `ssh-add` if your key has a passphrase",
    ),
    ("Could not resolve", "cannot find {host} ({line}): check the name, or write its address"),
    ("Connection refused", "{host} refuses the connection: start its SSH server, or check the port"),
    (
        "timed out|No route to host|is unreachable|Host is down",
        "{host} does not answer: check that it is switched on and on the network",
    ),
    ("Bad configuration|command-line|user config file", "ssh refuses its settings for {host}: {line}"),
)
# The same for the output of sudo, and of its Rust rewrite sudo-rs.
_SUDO_MESSAGES = (
    ("sudo: (command )?not found", "{host} has no sudo: install it, or log in as root"),
    (
        "not in the sudoers|not allowed to|may not run sudo|afraid I can't",
        "sudo on {host} does not let this user become root: allow that in sudoers, or log in as root",
    ),
    (
        "must have a tty",
        'sudo on {host} wants a terminal: remove "requiretty" from sudoers, or log in as root',
    ),
)


def last_lines(text: str, count: int) -> str:
    """Returns the last lines of a host's output, shortened, and without control characters."""
    lines = [line.rstrip()[:_LINE_LENGTH_MAX] for line in text.strip().splitlines()[-count:]]
    return "\n".join("".join(each if each.isprintable() else " " for each in line) for line in lines)


def wants_password(output: str) -> bool:
    """Whether sudo's output shows that the password was missing or wrong. It also knows sudo-rs's wording."""
    return bool(re.search("a password is required|authentication is required|incorrect password", output))


def explain_ssh_failure(host: InventoryHost, output: str) -> str:
    """Returns a message that explains why no script can start on a host, given the output of ssh and sudo."""
    # This copy of the host has no port, so its string is [USER@]TARGET.
    destination = str(InventoryHost(host.target, host.user))
    login = (f"-p {host.port} " if host.port else "") + destination
    known_hosts_name = re.search(r"Host key for ([\w.:\[\]-]+) has changed", output)
    forget = f"ssh-keygen -R '{known_hosts_name[1] if known_hosts_name else host.target}'"
    for pattern, template in (*_SUDO_MESSAGES, *_SSH_MESSAGES):
        if lines := [line for line in output.splitlines() if re.search(pattern, line)]:
            line = last_lines(lines[-1], 1).removeprefix("ssh: ").rstrip(".")
            return template.format(host=host, login=login, forget=forget, line=line)
    reason = last_lines(output, 2).replace("\n", " ") or "the connection was closed"
    return f"cannot run commands on {host} ({reason}): see what `ssh -v {login} true` says"
