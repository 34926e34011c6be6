"""Turns what ssh and sudo say into a sentence with a remedy."""

import re

from orchestra.hosts.fleet.inventory.hosts import Host

_LINE_LENGTH_MAX = 300
_OF_SSH = (
    (
        "IDENTIFICATION HAS CHANGED",
        "the host key of {host} has changed: if the machine was installed anew, run `{forget}`",
    ),
    (
        "Host key verification failed",
        "the host key of {host} or of its jump host is not known: run `ssh {login}` once, and check the key",
    ),
    (
        "Too many authentication failures",
        "{host} refuses the first keys of your agent: set IdentityFile and IdentitiesOnly in ~/.ssh/config",
    ),
    (
        r"Permission denied \(",
        "{host} refuses the login ({said}): check the user, then run `ssh-copy-id {login}`, "
        "or `ssh-add` if your key has a passphrase",
    ),
    ("Could not resolve", "cannot find {host} ({said}): check the name, or write its address"),
    ("Connection refused", "{host} refuses the connection: start its SSH server, or check the port"),
    (
        "timed out|No route to host|is unreachable|Host is down",
        "{host} does not answer: check that it is switched on and on the network",
    ),
    ("Bad configuration|command-line|user config file", "ssh refuses its settings for {host}: {said}"),
)
_OF_SUDO = (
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
    """Returns the last lines of a host's output, without characters that a terminal would act on."""
    lines = [line.rstrip()[:_LINE_LENGTH_MAX] for line in text.strip().splitlines()[-count:]]
    return "\n".join("".join(each if each.isprintable() else " " for each in line) for line in lines)


def wants_password(said: str) -> bool:
    """Whether sudo failed because the password was missing or wrong. The second wording is sudo-rs's."""
    return bool(re.search("a password is required|authentication is required|incorrect password", said))


def explain(host: Host, said: str) -> str:
    """Returns a sentence that says why no script starts on a host, given ssh's output in `said`."""
    login = (f"-p {host.port} " if host.port else "") + str(Host(host.target, host.user))
    known_as = re.search(r"Host key for ([\w.:\[\]-]+) has changed", said)
    forget = f"ssh-keygen -R '{known_as[1] if known_as else host.target}'"
    for pattern, sentence in (*_OF_SUDO, *_OF_SSH):
        if lines := [line for line in said.splitlines() if re.search(pattern, line)]:
            line = last_lines(lines[-1], 1).removeprefix("ssh: ").rstrip(".")
            return sentence.format(host=host, login=login, forget=forget, said=line)
    reason = last_lines(said, 2).replace("\n", " ") or "the connection was closed"
    return f"cannot run commands on {host} ({reason}): see what `ssh -v {login} true` says"
