"""The flags of `orchestra master` for authentication, joining, per-client limits and the audit log."""

import os
from dataclasses import replace
from pathlib import Path
from typing import Any

from orchestra.base.addresses import host_port, is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.flags import INSECURE, Flag
from orchestra.master.settings import MasterSettings, host_of, is_wildcard
from orchestra.security.access.filters.audit import LEVELS, AuditSettings
from orchestra.security.access.keyring import key_file
from orchestra.security.auth.limits import CallerLimits
from orchestra.security.auth.tokens import JOIN_VARIABLE, JoinString, is_join_string, parse_join_string

_SECRET_CHARS_MIN = 16
_DEFAULT_LIMITS = CallerLimits()
_DEFAULT_AUDIT = AuditSettings()

FLAGS = (
    INSECURE,
    Flag(
        "token",
        "With --initial-cluster: a secret that all masters of the new cluster share. With --join HOST:PORT: "
        "a join string, whose addresses are then ignored.",
    ),
    Flag(
        "key-file",
        "The file with this master's private key and the cluster's signing and encryption keys "
        f"(default: {key_file.NAME} in the data directory).",
    ),
    Flag(
        "tls-san", "Additional DNS names and IP addresses for the master's serving certificate.", type="list"
    ),
    Flag(
        "trust-local",
        "Let root and the master's own system user connect from this machine without credentials.",
        type="bool",
        default=True,
    ),
    Flag(
        "caller-requests",
        "The maximum requests per second of each user; 0 for no limit.",
        type="int",
        default=_DEFAULT_LIMITS.requests_per_second,
    ),
    Flag(
        "caller-streams",
        "The maximum number of open watches and streams of each user; 0 for no limit.",
        type="int",
        default=_DEFAULT_LIMITS.streams,
    ),
    Flag(
        "caller-objects",
        "The maximum number of objects of one kind in a namespace, and of replicas of one workload; 0 for no "
        "limit. A cluster-admin may exceed it.",
        type="int",
        default=_DEFAULT_LIMITS.objects,
    ),
    Flag(
        "audit-level",
        "What the audit log records. none: nothing. changes: refused requests, writes, "
        "commands in pods, reads of Secrets and downloads of backups. metadata: every request "
        "that requires a permission. request: as metadata, plus the content of written objects "
        "other than Secrets.",
        default=_DEFAULT_AUDIT.level,
        choices=LEVELS,
    ),
    Flag("audit-log-path", "The audit log (default: audit.log in the data directory)."),
    Flag(
        "audit-log-maxsize",
        "The size in MiB at which the audit log is rotated.",
        type="int",
        default=_DEFAULT_AUDIT.bytes_max >> 20,
    ),
    Flag(
        "audit-log-maxbackup",
        "How many rotated audit logs are kept.",
        type="int",
        # `files` includes the current log, which the flag does not count.
        default=_DEFAULT_AUDIT.files - 1,
    ),
)


def check_join(flag_values: list[str]) -> None:
    """Raises UsageError if --join has a damaged join string, so that it is not mistaken for an address."""
    text = ",".join(flag_values)
    # In a join string, "@" precedes the masters' addresses. A plain address has no "@".
    if is_join_string(text) or "@" in text:
        parse_join_string(text)


def apply_join_string(options: Any, given_flags: set[str]) -> JoinString | None:
    """Returns the join string, if there is one, and sets defaults in `options` that suit a joining master.

    Raises: OrchestraError.
    """
    from_join_flag = ",".join(options.join)
    # The environment variable keeps the token out of the process list.
    from_variable = "" if options.initial_cluster else os.environ.get(JOIN_VARIABLE, "")
    # --join may hold plain addresses, and --token a shared secret, so they count only if they look like a
    # join string. ORCHESTRA_JOIN is the fallback even if it does not look like one. A typo in it then causes
    # a parse error, whereas ignoring the value would make this master start a new cluster.
    text = next(filter(is_join_string, (from_join_flag, options.token, from_variable)), from_variable)
    if not text:
        return None
    join = parse_join_string(text)
    if text == from_join_flag or not options.join:
        options.join = list(join.masters)
    if not options.join:
        raise UsageError("the join string names no master: give it as --token, with --join HOST:PORT")
    if "name" not in given_flags:
        options.name = os.uname().nodename.split(".")[0].lower()
    if "listen" not in given_flags and not all(map(is_loopback, options.join)):
        options.listen = options.listen.replace("127.0.0.1", "0.0.0.0")
    port = options.listen.rpartition(":")[2]
    if port.isdecimal() and int(port):
        # By default, the peer port is the one after the API's.
        options.peer_listen = options.peer_listen or f"{host_of(options.listen)}:{int(port) + 1}"
        # `advertise` is the API address that others connect to, so it cannot be a wildcard such as 0.0.0.0.
        if is_wildcard(options.listen) and not options.advertise:
            options.advertise = host_port(_own_host(options.join), int(port))
    return join


def _own_host(masters: list[str]) -> str:
    """Returns the local address from which this machine reaches the masters."""
    from orchestra_agent.node.address import source_address

    host = source_address(masters)
    if not host:
        raise OrchestraError(
            f"this machine has no route to {','.join(masters)}: check its network, or set --advertise"
        )
    return host


def with_security(settings: MasterSettings, options: Any, join: JoinString | None) -> MasterSettings:
    """Returns the settings with these flags applied. Raises: UsageError."""
    secret = "" if join else options.token
    if options.insecure and (join or secret):
        raise UsageError("--insecure is for an open cluster, which takes no join string and no --token")
    if secret and not settings.initial_cluster:
        raise UsageError(
            "--token takes the string of `orchestra token create --role master`, or goes with "
            "--initial-cluster"
        )
    if 0 < len(secret) < _SECRET_CHARS_MIN:
        raise UsageError(
            f"--token needs at least {_SECRET_CHARS_MIN} characters: make one with `openssl rand -hex 16`"
        )
    # Imported late, because it loads `cryptography.x509`, which is slow to import.
    from orchestra.security.pki.certificates import alternative_name

    for name in options.tls_san:
        if alternative_name(name) is None:
            raise UsageError(
                f'--tls-san takes IP addresses and DNS names in ASCII, without a port; got "{name}"'
            )
    limits = CallerLimits(options.caller_requests, options.caller_streams, options.caller_objects)
    if min(limits) < 0:
        raise UsageError("--caller-requests, --caller-streams and --caller-objects must not be negative")
    if min(options.audit_log_maxsize, options.audit_log_maxbackup) < 1 or options.audit_log_maxbackup > 1000:
        raise UsageError(
            "--audit-log-maxsize must be at least 1, and --audit-log-maxbackup between 1 and 1000"
        )
    if options.audit_log_path and not Path(options.audit_log_path).parent.is_dir():
        raise UsageError(f"--audit-log-path: there is no directory {Path(options.audit_log_path).parent}")

    def file_path(flag_value: str, default_name: str) -> Path | None:
        if flag_value:
            return Path(flag_value)
        # None means no file. By default, a master with an external etcd writes no audit log, and keeps its
        # keys in etcd.
        return None if settings.etcd else settings.data_dir / default_name

    return replace(
        settings,
        insecure=options.insecure,
        key_file=file_path(options.key_file, key_file.NAME),
        join_string=join,
        # The masters that --initial-cluster lists authenticate each other with this at their first start.
        founding_token=secret,
        tls_names=tuple(options.tls_san),
        trusts_local=options.trust_local,
        caller_limits=limits,
        audit=AuditSettings(
            file_path(options.audit_log_path, "audit.log"),
            options.audit_level,
            options.audit_log_maxsize << 20,
            options.audit_log_maxbackup + 1,
        ),
    )
