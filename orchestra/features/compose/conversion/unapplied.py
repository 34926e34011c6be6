"""Reports the keys of a Compose project that the conversion does not apply.

A protection is an error, because the project would be less safe than its file says. Other keys are warnings.
A value that changes nothing a user could observe gets no note, such as `logging.driver: json-file`.
tests/unit/features/compose/conversion/test_keys.py lists those keys, and fails for any key of the model that
is neither converted, reported nor listed.
"""

import re
from collections.abc import Mapping
from typing import Final

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.model import Network, Service
from orchestra.features.compose.model.deploy import Deploy
from orchestra.features.compose.project import KeyPath

_NO_REAL_TIME: Final = "containers get no real-time CPU budget"
_OWN_ADDRESSES: Final = "pods get their addresses from the cluster, so reach services by their names"
_ONE_INTERFACE: Final = "a pod has one network interface, which the node sets up"
# Each table has the reason why a key is not applied, whatever its value.
_SERVICE_KEYS: Final = {
    "blkio_config": "nodes do not limit block I/O",
    "cgroup_parent": "the node chooses the container's control group",
    "cpu_rt_period": _NO_REAL_TIME,
    "cpu_rt_runtime": _NO_REAL_TIME,
    "credential_spec": "it is for Windows containers",
    "mac_address": _ONE_INTERFACE,
    "oom_kill_disable": "a container that exceeds its memory limit is always killed",
    "storage_opt": "the size of a container's writable layer is not limited",
}
_ATTACHMENT_KEYS: Final = {
    "ipv4_address": _OWN_ADDRESSES,
    "ipv6_address": _OWN_ADDRESSES,
    "link_local_ips": _OWN_ADDRESSES,
    "mac_address": _ONE_INTERFACE,
    "interface_name": _ONE_INTERFACE,
    "driver_opts": _ONE_INTERFACE,
}
_RESERVATION_KEYS: Final = {
    "generic_resources": "nodes have none of Swarm's generic resources",
}
_RESTART_KEYS: Final = {
    "delay": "the wait before a restart grows with each failure",
    "window": "every failure counts towards max_attempts",
}
_STOPS_AT_FAILURE: Final = (
    "an update stops at a pod that is not healthy, and `orchestra rollout undo` goes back"
)
_FILE_KEYS: Final = {
    "driver": "Docker's plugins are not available",
    "driver_opts": "Docker's plugins are not available",
    "template_driver": "the content is used as it is",
}
_DEFAULT_NETWORK_OPTIONS: Final = (
    ("enable_icc", "true"),
    ("enable_ip_masquerade", "true"),
    ("enable_ipv6", "false"),
)
# As Go reads a boolean, in lower case.
_FALSE: Final = ("false", "f", "0")
# NAME=VALUE of the options that close or encrypt a network.
_RESTRICTING_NETWORK_OPTION: Final = re.compile(
    rf"(enable_icc|enable_ip_masquerade)=({'|'.join(_FALSE)})|gateway_mode_ipv[46]=isolated"
    rf"|(encrypted|inhibit_ipv4)=(?!({'|'.join(_FALSE)})$).*",
    re.IGNORECASE,
)
# The options of a bridge network that are applied, or that make no difference here.
_HARMLESS_NETWORK_OPTION: Final = re.compile(
    r"com\.docker\.network\.(bridge\.(host_binding_ipv4|name)|driver\.mtu)"
)


def report_unapplied(context: Context) -> None:
    model = context.project.model
    for name, service in context.services.items():
        _report_service(context, service, ("services", name))
    for name, network in model.get("networks", {}).items():
        _report_network(context, network, ("networks", name))
    for section, definitions in (
        ("secrets", model.get("secrets", {})),
        ("configs", model.get("configs", {})),
    ):
        for name, definition in definitions.items():
            _report_keys(context, definition, _FILE_KEYS, (section, name))


def _warn(context: Context, path: KeyPath, reason: str) -> None:
    context.warn(path, f"is not applied: {reason}")


def refuse(context: Context, path: KeyPath, reason: str) -> None:
    """Reports a protection that cannot be applied."""
    context.error(path, f"cannot be applied: {reason}. Remove it to run without this protection")


def _report_keys(
    context: Context, section: Mapping[str, object], reasons: Mapping[str, str], path: KeyPath
) -> None:
    for key, reason in reasons.items():
        if section.get(key) not in (None, "0s"):
            _warn(context, (*path, key), reason)


def _report_service(context: Context, service: Service, path: KeyPath) -> None:
    _report_keys(context, service, _SERVICE_KEYS, path)
    _report_deploy(context, service.get("deploy", {}), (*path, "deploy"))
    for key, attachment in service.get("networks", {}).items():
        _report_keys(context, attachment or {}, _ATTACHMENT_KEYS, (*path, "networks", key))
    if "provider" in service:
        context.error((*path, "provider"), "Docker's provider plugins are not available: give an `image`")
    if "models" in service:
        context.error((*path, "models"), "Docker Model Runner is not available: run the model as a service")
    runtime = service.get("runtime", "runc")
    if runtime not in ("runc", "nvidia", "crun", "youki", "io.containerd.runc.v2"):
        # It is probably a sandbox, and running without one would be less safe than the file asks for.
        context.error((*path, "runtime"), "nodes have only their own runtime, which isolates as runc does")
    if "develop" in service:
        context.info((*path, "develop"), "files are not watched: run `up` again after a change")
    if service.get("cgroup") == "host":
        _warn(context, (*path, "cgroup"), "the container sees only its own control group")
    isolation = service.get("isolation", "default")
    if isolation != "default":
        report = _warn if isolation == "process" else refuse
        report(context, (*path, "isolation"), "it is for Windows containers")
    if service.get("userns_mode", "host") != "host":
        refuse(context, (*path, "userns_mode"), "containers have the node's user ids")
    logging = service.get("logging", {})
    driver = logging.get("driver", "local")
    if driver not in ("json-file", "local"):
        # With other drivers, Docker too keeps a copy for `docker logs`.
        is_cached = str(logging.get("options", {}).get("cache-disabled", "false")).lower() in _FALSE
        report = _warn if driver != "none" and is_cached else refuse
        report(
            context, (*path, "logging"), "the node keeps the container's output, for `orchestra compose logs`"
        )


def _report_deploy(context: Context, deploy: Deploy, path: KeyPath) -> None:
    resources = deploy.get("resources", {})
    _report_keys(
        context, resources.get("reservations", {}), _RESERVATION_KEYS, (*path, "resources", "reservations")
    )
    _report_keys(context, deploy.get("restart_policy", {}), _RESTART_KEYS, (*path, "restart_policy"))
    _report_keys(context, deploy, {"rollback_config": _STOPS_AT_FAILURE}, path)
    update = deploy.get("update_config", {})
    reasons = dict.fromkeys(("monitor", "max_failure_ratio"), _STOPS_AT_FAILURE)
    if update.get("failure_action", "pause") != "pause":
        reasons["failure_action"] = _STOPS_AT_FAILURE
    _report_keys(context, update, reasons, (*path, "update_config"))
    if deploy.get("endpoint_mode") == "vip":
        context.info(
            (*path, "endpoint_mode"), "the service's name resolves to its pods, as in Docker Compose"
        )


def _report_network(context: Context, network: Network, path: KeyPath) -> None:
    driver = network.get("driver", "bridge")
    if driver in ("macvlan", "ipvlan"):
        _warn(
            context,
            (*path, "driver"),
            "pods get no address on your network. Use `ports`, `network_mode: host`, or a "
            "LoadBalancer Service",
        )
    elif driver in ("none", "null"):
        refuse(context, (*path, "driver"), "a service without a network has `network_mode: none`")
    elif driver not in ("bridge", "overlay", "default"):
        _warn(context, (*path, "driver"), "all pods are in the cluster's network")
    for option, value in network.get("driver_opts", {}).items():
        is_default = (option.rpartition(".")[2], value) in _DEFAULT_NETWORK_OPTIONS
        if _RESTRICTING_NETWORK_OPTION.fullmatch(f"{option.rpartition('.')[2]}={value}"):
            why = "a network can only be closed with `internal`, and encrypted with `orchestra mesh encrypt`"
            refuse(context, (*path, "driver_opts", option), why)
        elif not is_default and not _HARMLESS_NETWORK_OPTION.fullmatch(option):
            _warn(context, (*path, "driver_opts", option), "all pods are in the cluster's network")
    ipam = network.get("ipam", {})
    if ipam.keys() & {"config", "options"} or ipam.get("driver", "default") != "default":
        _warn(context, (*path, "ipam"), _OWN_ADDRESSES)
    if network.get("enable_ipv4") is False:
        _warn(context, (*path, "enable_ipv4"), "pods have the IP families of the cluster")
    has_ipv6 = any(":" in cidr for node in context.target.nodes for cidr in node.spec.podCIDRs)
    if network.get("enable_ipv6") and not has_ipv6:
        _warn(
            context,
            (*path, "enable_ipv6"),
            "pods have IPv6 addresses only in a cluster with an IPv6 pod range",
        )
