"""The flags of `orchestra master`, and their conversion to MasterSettings.

The other `*_flags` modules contribute groups of flags. The "embedded" store is the one that the masters
replicate with Raft, as opposed to an external etcd.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from orchestra.aio.rpc.channel import check_address
from orchestra.base.errors import UsageError
from orchestra.cli.daemons import acme_flags, address_flags, network_flags, oidc_flags, security_flags
from orchestra.cli.daemons.address_flags import initial_cluster, reachable_address, valid_address
from orchestra.cli.daemons.etcd_flags import FLAGS as ETCD_FLAGS
from orchestra.cli.daemons.etcd_flags import etcd_settings
from orchestra.cli.daemons.flag_sources import CONFIG
from orchestra.cli.flags import METRICS_LISTEN, NODE_EVICTION_GRACE, NODE_LEASE, Flag
from orchestra.features.backups.commands import backup_flags
from orchestra.features.maintenance.commands import maintenance_flags
from orchestra.features.node_autoscaler import commands as autoscaler_flags
from orchestra.master.settings import HISTORY_SECONDS, PROGRESS_SECONDS, MasterSettings, host_of, is_wildcard
from orchestra.objects.names import dns_subdomain
from orchestra.store.kv.etcd_access import EtcdAccess

# The flags that only apply to the embedded store.
_EMBEDDED_ONLY = (
    "peer-listen",
    "initial-cluster",
    "join",
    "learner",
    "etcd-listen",
    "backup-to",
    "watch-progress-notify-interval",
)
# The flags whose values a running master reloads on SIGHUP.
RELOADABLE = (
    "audit-level",
    "audit-log-path",
    "audit-log-maxsize",
    "audit-log-maxbackup",
    "auto-reboot",
    "reboot-window",
    "rebalance-interval",
    "caller-requests",
    "caller-streams",
    "caller-objects",
    *oidc_flags.RELOADABLE,
)
DEFAULT_LISTEN = "127.0.0.1:7070"
DEFAULT_DATA_DIR = "./orchestra-master"

FLAGS = (
    CONFIG,
    Flag("name", "The name of this master, unique in the cluster.", default="m1"),
    Flag(
        "data-dir",
        "The directory of the store, and of the container images that are pushed to the cluster.",
        default=DEFAULT_DATA_DIR,
    ),
    Flag(
        "listen",
        "The address on which the API listens (HOST:PORT).",
        default=DEFAULT_LISTEN,
        check=check_address,
    ),
    Flag(
        "advertise",
        "The address at which agents, clients and other masters reach this master's API (HOST:PORT; default: "
        "--listen).",
        check=check_address,
    ),
    Flag(
        "follow-address",
        "When the machine loses the IP address of --advertise, exit, and at the next start advertise the "
        "machine's new address. For a master that restarts automatically, on a machine with DHCP.",
        type="bool",
    ),
    *address_flags.FLAGS,
    Flag(
        "peer-listen",
        "The address on which to listen for Raft traffic from other masters (HOST:PORT). A cluster with only "
        "one master needs none.",
        check=check_address,
    ),
    Flag(
        "initial-cluster",
        "The peer addresses of all masters of a new cluster, this one included "
        "(m1=HOST:PORT,m2=HOST:PORT,...). Give all masters the same list.",
        type="list",
        # In the --config file, the value may be a map: {m1: HOST:PORT} is read as m1=HOST:PORT.
        pair_separator="=",
        check=initial_cluster,
    ),
    Flag(
        "initial-cluster-token",
        "An identifier, not a secret, that tells apart clusters with the same --initial-cluster. Give all "
        "masters of one cluster the same text.",
    ),
    Flag(
        "join",
        "Join a running cluster: the string that `orchestra token create --role master` prints "
        "(default: $ORCHESTRA_JOIN), or the API addresses of its masters (HOST:PORT,...).",
        type="list",
        check=security_flags.check_join,
    ),
    Flag("learner", "With --join: stay a non-voting member until `orchestra member promote`.", type="bool"),
    Flag(
        "etcd-listen",
        "The address on which to serve etcd's v3 API (HOST:PORT; default: none).",
        check=check_address,
    ),
    Flag(
        "watch-progress-notify-interval",
        "How often idle watches of etcd's API get a progress notification, if they ask for it.",
        type="duration",
        default=PROGRESS_SECONDS,
    ),
    Flag(
        "history-interval",
        "How often the leader samples the usage of pods and nodes, for the dashboard's plots; 0: never.",
        type="duration",
        default=HISTORY_SECONDS,
    ),
    *network_flags.FLAGS,
    *acme_flags.FLAGS,
    METRICS_LISTEN,
    *backup_flags.FLAGS,
    *maintenance_flags.FLAGS,
    *autoscaler_flags.FLAGS,
    *ETCD_FLAGS,
    *security_flags.FLAGS,
    *oidc_flags.FLAGS,
    NODE_EVICTION_GRACE,
    NODE_LEASE,
    Flag(
        "node-ping-timeout",
        "How long a node's agent may take to answer a ping before this master closes its connection. Raise "
        "it for very slow nodes or networks, at the price of noticing a dead node later. It never shortens "
        "the automatic timeout, which is 2 to 5 seconds by the size of the cluster.",
        type="duration",
        default=0.0,
    ),
    Flag(
        "site-cut-timeout",
        "In a cluster of several sites: how long a site may be cut off from the masters before its nodes "
        "count as failed. Until then its pods keep running, its StatefulSet pods are not replaced, and its "
        "volumes do not fail over. 0 turns the wait off.",
        type="duration",
        default=900.0,
    ),
    Flag("with-parent", "Stop when standard input closes, as when the parent process exits.", type="bool"),
)


def settings_of(options: Any, given_flags: set[str]) -> MasterSettings:
    """Validates the flags, and returns the settings that they describe. Raises: UsageError."""
    # With a join string, this also changes defaults in `options`: for example, --name becomes the host name.
    join_string = security_flags.apply_join_string(options, given_flags)
    if options.follow_address:
        from orchestra.cli.daemons.address_following import present_address

        options.advertise = present_address(options.advertise)
    if options.node_eviction_grace < 0:
        raise UsageError("--node-eviction-grace must not be negative")
    if options.node_ping_timeout < 0:
        raise UsageError("--node-ping-timeout must not be negative")
    if not 0 <= options.site_cut_timeout <= 7 * 24 * 3600:
        raise UsageError("--site-cut-timeout must be between 0 and 168h")
    if "node-lease" in given_flags and options.node_lease < 1:
        raise UsageError("--node-lease must be at least 1s: agents could not renew a shorter one in time")
    if options.watch_progress_notify_interval <= 0:
        raise UsageError("--watch-progress-notify-interval must be more than 0, such as 10m")
    name_problem = dns_subdomain(options.name)
    if name_problem:
        raise UsageError(
            f'--name takes lower case letters, digits, "-" and ".", such as m1; got "{options.name}"'
        )
    etcd, etcd_access = _validated_etcd_settings(options, given_flags)
    initial = initial_cluster(options.initial_cluster)
    _check_flag_combination(options, given_flags, initial)
    peer_listen, peer_advertise = _peer_addresses(options, initial)
    if (peer_listen or etcd) and is_wildcard(options.listen) and not options.advertise:
        raise UsageError(
            f"--listen={options.listen} means all addresses of this machine: set --advertise HOST:PORT to "
            "the one for agents, clients and other masters"
        )
    if etcd and options.listen.endswith(":0") and not options.advertise:
        raise UsageError(
            "--listen needs a port with --store=etcd://...: other masters redirect clients to it"
        )
    settings = MasterSettings(
        name=options.name,
        data_dir=Path(options.data_dir),
        listen=valid_address("--listen", options.listen),
        node_eviction_grace_ms=int(options.node_eviction_grace * 1000)
        if "node-eviction-grace" in given_flags
        else None,
        node_lease_ms=int(options.node_lease * 1000) or None,
        site_cut_timeout_ms=int(options.site_cut_timeout * 1000),
        node_ping_timeout_ms=int(options.node_ping_timeout * 1000),
        advertise=reachable_address("--advertise", options.advertise) if options.advertise else "",
        follows_address=options.follow_address,
        peer_listen=peer_listen,
        peer_advertise=peer_advertise,
        initial_cluster=initial,
        initial_cluster_token=options.initial_cluster_token,
        join=tuple(reachable_address("--join", address) for address in options.join),
        learner=options.learner,
        etcd_listen=valid_address("--etcd-listen", options.etcd_listen) if options.etcd_listen else "",
        progress_seconds=options.watch_progress_notify_interval,
        metrics_listen=valid_address("--metrics-listen", options.metrics_listen)
        if options.metrics_listen
        else "",
        maintenance=maintenance_flags.maintenance_settings(options),
        node_autoscaler=autoscaler_flags.autoscaler_settings(options),
        etcd=etcd,
        etcd_access=etcd_access,
        ranges=network_flags.requested_ranges(options),
        acme=acme_flags.acme_settings(options),
        backups=backup_flags.backup_settings(options, given_flags),
        history_seconds=options.history_interval,
        authentication=oidc_flags.authentication_settings(options),
    )
    if settings.history_seconds and not 1 <= settings.history_seconds <= 300:
        raise UsageError("--history-interval must be 0, or between 1s and 5m")
    settings = security_flags.with_security(settings, options, join_string)
    return address_flags.with_addresses(settings, options.virtual_ip, options.cluster_address)


def _validated_etcd_settings(options: Any, given_flags: set[str]) -> tuple[tuple[str, ...], EtcdAccess]:
    """Returns the external etcd's addresses (none for the embedded store), and the credentials for it."""
    addresses, access = etcd_settings(options, given_flags)
    if addresses:
        for flag in _EMBEDDED_ONLY:
            if flag in given_flags:
                raise UsageError(
                    f"--{flag} is for the embedded store, and cannot be used with --store={options.store}"
                )
    for address in addresses:
        reachable_address("--store", address)
    return addresses, access


def _check_flag_combination(options: Any, given_flags: set[str], initial: Mapping[str, str]) -> None:
    if initial and options.join:
        raise UsageError(
            "--initial-cluster is for a new cluster and --join for a running one: use one of them"
        )
    if initial and options.name not in initial:
        raise UsageError(
            f"--initial-cluster names {', '.join(initial)}, not this master: its --name is {options.name}"
        )
    if options.initial_cluster_token and not initial:
        raise UsageError("--initial-cluster-token needs --initial-cluster")
    if options.join and not options.peer_listen:
        raise UsageError("--join needs --peer-listen HOST:PORT, the address for the other masters")
    if options.learner and not options.join:
        raise UsageError("--learner needs --join")


def _peer_addresses(options: Any, initial: Mapping[str, str]) -> tuple[str, str]:
    """Returns the peer address to listen on, and the one to advertise. A single master has "" for both."""
    own = initial.get(options.name, "")
    listen = options.peer_listen or own
    if not listen:
        return "", ""
    valid_address("--peer-listen", listen)
    if own:
        return listen, own
    if not is_wildcard(listen):
        return listen, listen
    if not options.advertise:
        raise UsageError(
            f"--peer-listen={listen} means all addresses of this machine: set --advertise HOST:PORT to the "
            "one for other masters (with the API's port)"
        )
    return listen, f"{host_of(options.advertise)}:{listen.rpartition(':')[2]}"
