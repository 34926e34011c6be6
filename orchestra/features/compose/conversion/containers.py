"""Converts the keys of a Compose service that concern its process: command, variables, limits and privileges.

What a Kubernetes container has no field for goes into the service's Docker options (see
`orchestra.objects.pods.docker_options`).
"""

import math
import re
import shlex
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from orchestra.features.compose.conversion.container.substituted import (
    container_words,
    handler_words,
    hide,
    literal,
)
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.files import add_secret
from orchestra.features.compose.conversion.gpus import set_gpus
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.conversion.labels import digest
from orchestra.features.compose.conversion.unapplied import refuse
from orchestra.features.compose.model import Service
from orchestra.features.compose.model.common import Hook
from orchestra.features.compose.project import KeyPath
from orchestra.objects import names
from orchestra.objects.pods.capabilities import CAPABILITIES, normalize_capability
from orchestra.objects.pods.docker_options import InvalidOptions, check_options
from orchestra.objects.pods.signals import SIGNALS
from orchestra.objects.quantity import quantity_of_bytes, quantity_of_milli
from orchestra.pb import core

_SECRET_NAME: Final = re.compile(
    r"PASS|PWD|SECRET|TOKEN|KEY|CREDENTIAL|PRIVATE|SALT|PEPPER|AUTH|DSN|_PW\b", re.I
)
# A URL such as postgres://user:password@db, or a connection string with a password.
_SECRET_VALUE: Final = re.compile(r"://[^/\s:@]*:[^/\s@]+@|(password|pwd)=", re.I)
# Docker's default for `cpu_period`, in microseconds.
_CPU_PERIOD: Final = 100_000


def configure_container(context: Context, group: Group, member: Member) -> None:
    service = member.service
    container = member.container
    _set_command(context, member)
    _set_environment(context, group, member)
    _set_pull_policy(context, member)
    _set_resources(context, member)
    set_gpus(context, member)
    _set_security(context, member)
    _set_lifecycle(context, member)
    if "working_dir" in service:
        container.workingDir = service["working_dir"]
    if service.get("tty"):
        container.tty = True
    if service.get("stdin_open"):
        container.stdin = True


def _set_command(context: Context, member: Member) -> None:
    container = member.container
    entrypoint = member.service.get("entrypoint")
    if entrypoint in ([], [""]):
        member.options["ignoreEntrypoint"] = True
    elif entrypoint:
        container.command.extend(
            container_words(context, member.hidden, entrypoint, member.path("entrypoint"))
        )
    # With `command: []`, Docker's engine also uses the image's CMD, unless there is an `entrypoint`.
    command = member.service.get("command") or ()
    container.args.extend(container_words(context, member.hidden, command, member.path("command")))


def _set_environment(context: Context, group: Group, member: Member) -> None:
    variables = member.service.get("environment", {})
    path = member.path("environment")
    add_variables(context, group, member.container, variables, path, private_variables(context, member))


def private_variables(context: Context, member: Member) -> set[str]:
    """Returns the names of a service's variables whose values are not written in its YAML."""
    project = context.project
    variables = member.service.get("environment", {})
    substituted = {name for name in variables if project.is_substituted(*member.path("environment", name))}
    return substituted.union(project.env_file_variables.get(member.name, ()))


def add_variables(
    context: Context,
    group: Group,
    container: core.Container,
    variables: Mapping[str, str | None],
    path: KeyPath,
    private: Collection[str],
) -> None:
    """Gives a container its variables. Those that look secret or are in `private` go into a Secret."""
    secret_values: dict[str, bytes] = {}
    for name, value in sorted(variables.items()):
        if value is None:
            continue
        if names.env_var_name(name) is not None:
            context.warn((*path, name), "is left out: a variable's name must be printable ASCII without '='")
        elif name in private or looks_secret(name, value):
            # A Secret's key has fewer characters than a variable's name.
            key = name if names.config_key(name) is None else f"ORCHESTRA_VALUE_{digest(name)}"
            secret_values[key] = value.encode(errors="surrogateescape")
            if key != name:
                container.env.add(name=name, value=f"$({key})")
        else:
            container.env.add(name=name, value=literal(value) or None)
    if secret_values:
        secret = add_secret(context, f"{container.name}-env", secret_values, path, group.label)
        container.envFrom.add().secretRef.localObjectReference.name = secret


def looks_secret(name: str, value: str) -> bool:
    """Guesses whether a variable holds a password or another secret."""
    if _SECRET_VALUE.search(value):
        return True
    # By convention, a variable such as POSTGRES_PASSWORD_FILE has the path of the secret.
    return bool(value and _SECRET_NAME.search(name)) and not name.upper().endswith("_FILE")


def _set_pull_policy(context: Context, member: Member) -> None:
    # Kubernetes' default for the tag `latest` is Always, where Compose runs the image that it has.
    pull_policy = "IfNotPresent"
    policy = member.service.get("pull_policy", "missing")
    if policy == "always":
        pull_policy = "Always"
    elif policy == "never" and "build" not in member.service:
        # A built image is in the cluster's registry, from which the node has to pull it.
        pull_policy = "Never"
    elif policy not in ("missing", "if_not_present", "build", "never"):
        pull_policy = "Always"
        context.info(member.path("pull_policy"), "the registry is asked for a newer image at each `up`")
    if "@" in member.container.image:
        deployed = context.deployed_container(member.name)
        present = None if deployed is None else (deployed[0].image, deployed[0].imagePullPolicy)
        # `up` has applied the policy. The container must start offline, and on a node that lacks the image.
        if present != (member.container.image, pull_policy):
            pull_policy = "IfNotPresent"
    member.container.imagePullPolicy = pull_policy


def memory_limit_of(service: Service) -> int:
    """Returns a service's limit in bytes. It has none unless the result is positive."""
    limits = service.get("deploy", {}).get("resources", {}).get("limits", {})
    return int(limits.get("memory") or service.get("mem_limit") or 0)


def _set_resources(context: Context, member: Member) -> None:
    service = member.service
    resources = service.get("deploy", {}).get("resources", {})
    limits = resources.get("limits", {})
    reservations = resources.get("reservations", {})
    quota_cpus = service.get("cpu_quota", 0) / (service.get("cpu_period") or _CPU_PERIOD)
    cpu_limit = math.ceil(round(1000 * (limits.get("cpus") or service.get("cpus") or quota_cpus), 3))
    cpu_request = round(1000 * reservations.get("cpus", 0))
    memory_limit = memory_limit_of(service)
    memory_request = int(reservations.get("memory") or service.get("mem_reservation") or 0)
    if 0 < memory_limit < memory_request:
        key = "deploy" if reservations.get("memory") else "mem_reservation"
        context.error(member.path(key), "reserves more memory than the service's limit")
    if cpu_limit > 0:
        # Docker accepts a higher reservation.
        cpu_request = min(cpu_request, cpu_limit)
    for resource, limit, request, quantity in (
        ("cpu", cpu_limit, cpu_request, quantity_of_milli),
        ("memory", memory_limit, memory_request, quantity_of_bytes),
    ):
        if limit > 0:
            member.container.resources.limits[resource].string = str(quantity(limit))
        # Without a request, Kubernetes would reserve the whole limit. Docker reserves nothing, so that the
        # limits of a project may add up to more than the machine has.
        if limit > 0 or request > 0:
            member.container.resources.requests[resource].string = str(quantity(max(request, 0)))


def _set_security(context: Context, member: Member) -> None:
    service = member.service
    security = member.container.securityContext
    is_privileged = service.get("privileged", False)
    if service.get("read_only"):
        security.readOnlyRootFilesystem = True
    if is_privileged:
        # As in Docker, such a container has all capabilities and no seccomp filter.
        security.privileged = True
    else:
        security.seccompProfile.type = "RuntimeDefault"
        added = _capabilities(context, service.get("cap_add", []), member.path("cap_add"))
        dropped = _capabilities(context, service.get("cap_drop", []), member.path("cap_drop"))
        # Docker gives a capability that is in both lists, and Kubernetes drops it.
        dropped = [name for name in dropped if name not in added]
        if added or dropped:
            security.capabilities.add.extend(added)
            security.capabilities.drop.extend(dropped)
    for index, option in enumerate(service.get("security_opt", ())):
        path = member.path("security_opt", index)
        if re.fullmatch("systempaths[:=]unconfined", option):
            if not is_privileged:
                context.warn(path, "is not applied: only a privileged container sees all of /proc and /sys")
        elif problem := _apply_security_option(security, option):
            refuse(context, path, problem)


def _capabilities(context: Context, texts: Sequence[str], path: KeyPath) -> list[str]:
    capabilities = [normalize_capability(text) for text in texts]
    for index, name in enumerate(capabilities):
        if name != "ALL" and name not in CAPABILITIES:
            context.error((*path, index), f"{texts[index]} is not a Linux capability")
    return list(dict.fromkeys(capabilities))


def _apply_security_option(security: core.SecurityContext, option: str) -> str:
    """Applies an entry of `security_opt`. Returns why that is impossible, or ""."""
    key, _, value = re.sub("[:=]", "=", option, count=1).partition("=")
    match key, value.lower() if key == "no-new-privileges" else value:
        case "no-new-privileges", "" | "true" | "1":
            if security.privileged:
                return "a privileged container can always gain privileges"
            security.allowPrivilegeEscalation = False
        case "seccomp", "unconfined":
            security.seccompProfile.type = "Unconfined"
        case "apparmor", "unconfined":
            security.appArmorProfile.type = "Unconfined"
        case (
            ("no-new-privileges", "false" | "0")
            | ("seccomp", "builtin")
            | ("apparmor", "docker-default" | "")
        ):
            pass
        case "label", "disable":
            # Containers get no SELinux label in any case.
            pass
        case "apparmor", _:
            security.appArmorProfile.type = "Localhost"
            security.appArmorProfile.localhostProfile = value
        case "seccomp", _:
            return "containers get the default seccomp profile, or none with seccomp=unconfined"
        case "label", _:
            return "containers get no SELinux label"
        case _:
            return "Orchestra does not know this option"
    return ""


def _set_lifecycle(context: Context, member: Member) -> None:
    service = member.service
    lifecycle = member.container.lifecycle
    if "stop_signal" in service:
        text = service["stop_signal"].upper()
        matches = [name for name, number in SIGNALS.items() if text in (name, name[3:], str(number))]
        if matches:
            lifecycle.stopSignal = matches[0]
        else:
            context.error(member.path("stop_signal"), "must be a signal, such as SIGINT")
    post_start = _hook_command(context, service.get("post_start", []), member, "post_start")
    if post_start:
        lifecycle.postStart.exec.command.extend(post_start)
    pre_stop = _hook_command(context, service.get("pre_stop", []), member, "pre_stop")
    if pre_stop:
        lifecycle.preStop.exec.command.extend(pre_stop)


def _hook_command(context: Context, hooks: Sequence[Hook], member: Member, key: str) -> list[str]:
    """Returns one command that runs all hooks in turn. A single plain hook needs no shell in the image."""
    _set_hook_user(context, hooks, member, key)
    steps = []
    # The paths of the values that become part of the script.
    parts: list[KeyPath] = []
    needs_shell = len(hooks) > 1
    for index, hook in enumerate(hooks):
        path = member.path(key, index)
        if hook.get("privileged") and not member.service.get("privileged"):
            context.warn((*path, "privileged"), "is not applied: the command has the container's privileges")
        variables = [
            f"{name}={value}" for name, value in hook.get("environment", {}).items() if value is not None
        ]
        prefix = f"cd {shlex.quote(hook['working_dir'])} && " if "working_dir" in hook else ""
        if variables:
            prefix += f"export {shlex.join(variables)} && "
        needs_shell = needs_shell or bool(prefix)
        parts += [(*path, "command", at) for at in range(len(hook.get("command") or ()))]
        parts += [
            (*path, "working_dir"),
            *((*path, "environment", name) for name in hook.get("environment", {})),
        ]
        steps.append(f"({prefix}exec {shlex.join(hook.get('command') or ())})")
    if not needs_shell:
        command = (hooks[0].get("command") or ()) if hooks else ()
        return handler_words(context, member.hidden, command, member.path(key, 0, "command"))
    script = " && ".join(steps)
    if any(context.project.is_substituted(*each) for each in parts):
        script = f'eval "${hide(member.hidden, script)}"'
    return ["/bin/sh", "-c", script]


def _set_hook_user(context: Context, hooks: Sequence[Hook], member: Member, key: str) -> None:
    """Gives the hooks their user. They become one command, so they need to have the same."""
    own = member.service.get("user", "")
    users = [hook.get("user") or own for hook in hooks]
    for index, user in enumerate(users):
        path = member.path(key, index, "user")
        if user == own:
            continue
        if len(set(users)) > 1:
            context.error(path, f"cannot be applied: give all commands of {key} the same user")
        else:
            try:
                check_options({"user": user}, "")
            except InvalidOptions as error:
                context.error(path, str(error).removeprefix(".user: "))
            member.options.setdefault("hookUsers", {})["preStop" if key == "pre_stop" else "postStart"] = user
