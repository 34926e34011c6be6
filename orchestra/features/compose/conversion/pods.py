"""Converts the keys of Compose services that concern their whole pod, and assembles the pod's template.

`configure_pod` runs before the volumes are added, and `assemble_pod` afterwards.
"""

import math
import re
from ipaddress import ip_address
from typing import Final

from orchestra.features.compose.conversion.builds import image_name
from orchestra.features.compose.conversion.container.substituted import add_hidden, container_words, hide
from orchestra.features.compose.conversion.containers import add_variables, private_variables
from orchestra.features.compose.conversion.context import DUMP_KEYS, Context
from orchestra.features.compose.conversion.groups import Group, Member, Restart, referenced_service
from orchestra.features.compose.conversion.labels import (
    CONTAINERS,
    ContainerOrigin,
    dns_name,
    format_containers,
)
from orchestra.features.compose.conversion.networks import shared_networks
from orchestra.features.compose.units import duration_seconds
from orchestra.objects import names
from orchestra.objects.pods.dns import NAMESERVERS_MAX, is_hostname
from orchestra.objects.pods.docker_options import ContainerOptions, format_options
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.volumes import backups
from orchestra.pb import core

# Docker's default for `stop_grace_period`.
_GRACE_PERIOD: Final = "10s"
# A startup probe that fails too often restarts the container, which a health check never does.
_PROBE_FAILURES_MAX: Final = 2**31 - 1


def configure_pod(context: Context, group: Group) -> None:
    spec = group.template.spec
    spec.enableServiceLinks = False
    spec.automountServiceAccountToken = False
    spec.terminationGracePeriodSeconds = max(
        max(0, math.ceil(duration_seconds(member.service.get("stop_grace_period", _GRACE_PERIOD))))
        for member in group.members
    )
    if group.leader.service.get("network_mode") == "host":
        spec.hostNetwork = True
    for member in group.members:
        _set_metadata(context, group, member)
        _set_namespaces(context, group, member)
        _set_hostname(context, group, member)
        _add_extra_hosts(context, group, member)
        _set_dns(context, group, member)


def _set_metadata(context: Context, group: Group, member: Member) -> None:
    metadata = group.template.metadata
    # Docker's socket also shows the labels that are left out here, from `add_details`.
    labels = {
        key: value
        for key, value in member.service.get("labels", {}).items()
        if names.qualified_name(key) is None and context.is_public(member.path("labels"), key)
    }
    context.add_user_labels(metadata, labels, member.path("labels"))
    for key, value in member.service.get("annotations", {}).items():
        if context.accepts_key(key, member.path("annotations")):
            metadata.annotations[key] = value
    _hide_dump_command(context, group, member)
    dumping = [
        each
        for each in group.members
        if backups.COMMAND in {**each.service.get("labels", {}), **each.service.get("annotations", {})}
    ]
    if len(group.members) > 1 and member in dumping:
        metadata.annotations[backups.CONTAINER] = member.container.name
        if member is not dumping[0]:
            context.error(
                member.path("labels"),
                f"shares a pod with {dumping[0].name}, so only one of them can have {backups.COMMAND}",
            )


def _hide_dump_command(context: Context, group: Group, member: Member) -> None:
    """Sets a command for backups into which a variable was substituted."""
    for section, given in (
        ("labels", member.service.get("labels", {})),
        ("annotations", member.service.get("annotations", {})),
    ):
        for key in DUMP_KEYS:
            path = member.path(section, key)
            if not (given.get(key) and context.project.is_substituted(*path)):
                continue
            if key == backups.COMMAND and not re.match(r'\s*\[\s*"', given[key]):
                group.template.metadata.annotations[key] = f'eval "${hide(member.hidden, given[key])}"'
            else:
                context.error(path, f"can have a variable only as a shell command in {backups.COMMAND}")


def _set_namespaces(context: Context, group: Group, member: Member) -> None:
    spec = group.template.spec
    for key, mode in (("pid", member.service.get("pid", "")), ("ipc", member.service.get("ipc", ""))):
        path = member.path(key)
        other = referenced_service(context, mode)
        if mode == "host":
            setattr(spec, f"host{key.upper()}", True)
            if len(group.members) > 1:
                context.info(path, f"applies to all services in the pod of {group.leader.name}")
        elif any(each.name == other for each in group.members):
            # The containers of a pod always share their IPC namespace.
            if key == "pid":
                spec.shareProcessNamespace = True
        elif other is not None:
            context.error(path, f"needs both services in one pod: add `network_mode: service:{other}`")
        elif ":" in mode:
            context.error(path, f"{mode} is not in this project, so its namespace cannot be shared")
        elif mode not in ("", "private", "shareable"):
            context.warn(path, "is not applied: the pod has a namespace of its own")
    if spec.hostPID:
        spec.ClearField("shareProcessNamespace")


def _set_hostname(context: Context, group: Group, member: Member) -> None:
    spec = group.template.spec
    wanted = member.service.get("hostname")
    path = member.path("hostname")
    if wanted is None:
        return
    if member is not group.leader:
        context.warn(path, f"is not applied: the container has the host name of {group.leader.name}")
    elif not spec.hostNetwork:
        # With the host's network, the name is a Docker option.
        # A StatefulSet overwrites `spec.hostname`, but not this field.
        spec.hostnameOverride = wanted.lower() if is_hostname(wanted.lower()) else dns_name(wanted)
        if spec.hostnameOverride != wanted:
            context.info(path, f"`hostname` prints {spec.hostnameOverride}, and both names resolve")


def _plain_address(text: str) -> str:
    """Returns an IP address as Kubernetes takes it, so not IPv4-mapped. Raises: ValueError."""
    address = ip_address(text)
    return str(getattr(address, "ipv4_mapped", None) or address)


def _add_extra_hosts(context: Context, group: Group, member: Member) -> None:
    aliases = group.template.spec.hostAliases
    for index, entry in enumerate(member.service.get("extra_hosts", ())):
        path = member.path("extra_hosts", index)
        hosts, _, address = entry.partition("=")
        if address == "host-gateway":
            member.options.setdefault("hostGateway", []).extend(hosts.split())
            continue
        try:
            ip = _plain_address(address.strip("[]"))
        except ValueError:
            context.error(path, f"{address} is not an IP address")
            continue
        for host in hosts.lower().split():
            if names.dns_subdomain(host) is not None:
                context.warn(path, "is left out: Kubernetes allows only letters, digits, '-' and '.' here")
                continue
            alias = next((each for each in aliases if each.ip == ip), None) or aliases.add(ip=ip)
            if host not in alias.hostnames:
                alias.hostnames.append(host)


def _set_dns(context: Context, group: Group, member: Member) -> None:
    spec = group.template.spec
    service = member.service
    for domain in service.get("dns_search", ()):
        if domain in ("", ".") or domain.lower() in spec.dnsConfig.searches:
            continue
        if names.search_domain(domain.lower()) is None:
            spec.dnsConfig.searches.append(domain.lower())
        else:
            context.warn(member.path("dns_search"), f'"{domain}" is left out, since it is no domain name')
    for option in service.get("dns_opt", ()):
        name, _, value = option.partition(":")
        if name and (name, value) != ("ndots", "0"):
            # That is Docker's default. Here it would keep musl from finding services through the search list.
            spec.dnsConfig.options.add(name=name, value=value or None)
    if not service.get("dns") or spec.dnsConfig.nameservers:
        return
    path = member.path("dns")
    servers = []
    for server in dict.fromkeys(service["dns"]):
        try:
            servers.append(_plain_address(server))
        except ValueError:
            context.error(path, f'"{server}" is not an IP address')
    # Docker answers for the project's names itself, and forwards only other names to these servers.
    needs_cluster_dns = len(context.services) > len(group.members) or bool(shared_networks(context, group))
    if spec.hostNetwork or not needs_cluster_dns:
        spec.dnsPolicy = "None"
        spec.dnsConfig.nameservers.extend(servers[:NAMESERVERS_MAX])
        if len(servers) > NAMESERVERS_MAX:
            context.warn(path, f"only the first {NAMESERVERS_MAX} servers are used")
    else:
        spec.dnsConfig.nameservers.extend(servers[: NAMESERVERS_MAX - 1])
        context.warn(
            path,
            "these servers are only a fallback: the cluster's DNS comes first, since it knows the other "
            "services, and it forwards to the node's resolvers",
        )


def assemble_pod(context: Context, group: Group) -> None:
    """Adds the finished containers and their Docker options to the pod's template."""
    spec = group.template.spec
    options = {member.container.name: member.options for member in group.members}
    early = _early_members(context, group)
    for member in group.members:
        container = member.container
        add_hidden(context, group, container, member.hidden, member.path())
        _add_pre_start_containers(context, group, member, options)
        if container.lifecycle.stopSignal:
            # Kubernetes accepts a stop signal only in a pod that names its operating system.
            spec.os.name = "linux"
        if member.name in early:
            if early[member.name]:
                container.restartPolicy = "Always"
                if member.retries:
                    context.warn(
                        member.path("restart"),
                        "the number of restarts is not limited, because a service in its pod waits for it",
                    )
            elif member.retries:
                container.restartPolicy = "OnFailure"
            spec.initContainers.append(container)
            continue
        if member.restart != group.pod_restart:
            container.restartPolicy = member.restart.policy
        spec.containers.append(container)
    annotations = group.template.metadata.annotations
    annotations[DOCKER_OPTIONS] = format_options(options)
    annotations[CONTAINERS] = format_containers(
        {
            member.container.name: ContainerOrigin(member.name, image_name(context.project, member.name))
            for member in group.members
        }
    )


def _early_members(context: Context, group: Group) -> dict[str, bool]:
    """Returns the members that others in the pod wait for, which become init containers.

    The value is True for a sidecar, which keeps running, and False for a member that runs to completion. The
    condition service_started needs neither, since a pod's containers are started in their order.
    """
    members = {member.name: member for member in group.members}
    early: dict[str, bool] = {}
    waits: list[tuple[Member, str]] = []
    # In reverse, so that the dependencies of an init container become init containers too.
    for member in reversed(group.members):
        for name, dependency in member.service.get("depends_on", {}).items():
            if name not in members:
                continue
            if dependency["condition"] == "service_completed_successfully":
                early[name] = False
                waits.append((member, name))
            elif dependency["condition"] == "service_healthy" and _health_command(context, members[name]):
                early.setdefault(name, True)
                waits.append((member, name))
            elif dependency["condition"] == "service_healthy":
                context.warn(
                    member.path("depends_on", name),
                    f"waits only for the start of {name}: within one pod, waiting for its health needs its "
                    "`healthcheck.test` in this file",
                )
            if member.name in early:
                early.setdefault(name, True)
    # A pod ends when its regular containers have ended, which must not stop a long-running sidecar.
    regular = [member.restart for member in group.members if member.name not in early]
    if max(regular, default=Restart.NEVER) < group.restart or not regular:
        for member, name in waits:
            context.warn(
                member.path("depends_on", name),
                f"waits only for the start of {name}: within one pod, waiting needs the same "
                "`restart` for both",
            )
        return {}
    for name in {name for _, name in waits if early[name]}:
        probe = members[name].container.startupProbe
        probe.handler.exec.command[:] = _health_command(context, members[name])
        probe.periodSeconds = 2
        probe.timeoutSeconds = math.ceil(members[name].options.get("healthcheck", {}).get("timeout") or 30)
        probe.failureThreshold = _PROBE_FAILURES_MAX
    return early


def _health_command(context: Context, member: Member) -> list[str]:
    """Returns the command of a service's health check, or [] if it has none or it is unknown."""
    facts = context.target.images.get(member.container.image)
    test = member.options.get("healthcheck", {}).get("test") or list(facts.health_test if facts else ())
    match test:
        case ["CMD", *command]:
            return command
        case ["CMD-SHELL", script, *_]:
            return ["/bin/sh", "-c", script]
    return []


def _add_pre_start_containers(
    context: Context, group: Group, member: Member, options: dict[str, ContainerOptions]
) -> None:
    """Adds an init container for each step of `pre_start`, and its entry in `options`."""
    for index, hook in enumerate(member.service.get("pre_start", ())):
        path = member.path("pre_start", index)
        name = context.service_names.allocate(
            f"{member.name} {index}", f"{member.name}-pre-start-{index + 1}"
        )
        hidden: dict[str, bytes] = {}
        step = core.Container(
            name=name,
            image=hook.get("image", member.container.image),
            imagePullPolicy="IfNotPresent" if "image" in hook else member.container.imagePullPolicy,
            args=container_words(context, hidden, hook.get("command") or (), (*path, "command")),
            workingDir=hook.get("working_dir", member.service.get("working_dir")),
            volumeMounts=member.container.volumeMounts,
        )
        if hook.get("privileged"):
            step.securityContext.privileged = True
        else:
            step.securityContext.seccompProfile.type = "RuntimeDefault"
        variables = {**member.service.get("environment", {}), **hook.get("environment", {})}
        private = private_variables(context, member)
        private.update(key for key in variables if context.project.is_substituted(*path, "environment", key))
        add_variables(context, group, step, variables, (*path, "environment"), private)
        add_hidden(context, group, step, hidden, path)
        group.template.spec.initContainers.append(step)
        options[name] = ContainerOptions(healthcheck={"test": ["NONE"]})
        user = hook.get("user", "" if "image" in hook else member.service.get("user", ""))
        if user:
            options[name]["user"] = user
        if "populate" in member.options and "image" not in hook:
            options[name]["populate"] = member.options["populate"]
        if group.replicas > 1 and not hook.get("per_replica"):
            context.warn(path, "runs before each replica, and not once for the whole service")
