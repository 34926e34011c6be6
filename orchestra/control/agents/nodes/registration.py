"""Validates the Register message with which an agent opens its session, and writes the agent's Node object.

Unlike a kubelet, an agent does not write its own Node: the leader does, from the agent's messages.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore, authors
from orchestra.apiserver.authors import writing_as
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import AlreadyExists, ApiError, Invalid, NotFound
from orchestra.base.log import get_logger
from orchestra.objects.exposure.entrances import PROXY_SOCKET_WORDS_MAX, PROXY_SOCKETS
from orchestra.objects.kinds import LEASE, NODE
from orchestra.objects.names import (
    DEVICE_RESOURCES,
    dns_subdomain,
    is_restricted_node_label,
    self_assigned_node_label,
)
from orchestra.objects.nodes import AGENT_LABELS, LEASE_NAMESPACE
from orchestra.objects.nodes.agent_failure import ACTORS_CRASHING, AGENT_FAILING
from orchestra.objects.nodes.disk_failure import DISK_FAILURE, FAILED_FOLDERS
from orchestra.objects.nodes.images import largest_images
from orchestra.objects.nodes.reboot_conditions import REBOOT_CONDITIONS
from orchestra.objects.pods.isolation import CDI_DEVICES, CDI_DEVICES_MAX, CDI_NAME, OLD_FILE_VIEW
from orchestra.objects.pods.network import OPEN_POD_PORTS, POD_NETWORK, POLICIES_ENFORCED, PORTS_CLOSED
from orchestra.objects.pods.resources import amount_of, is_extended
from orchestra.objects.pods.static_pods import STATIC_PODS_HIDDEN
from orchestra.objects.volumes import MIRRORS_SUPPORTED
from orchestra.objects.volumes.csi import CONTROLLER_MANAGED
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, meta

log = get_logger("agents")

LABEL_HOSTNAME: Final = "kubernetes.io/hostname"
LABEL_ARCH: Final = "kubernetes.io/arch"
LABEL_OS: Final = "kubernetes.io/os"
# Lists the extended resources that the agent has declared, so that they can be removed later.
ANNOTATION_RESOURCES: Final = "orchestra.dev/agent-resources"
# These conditions exist only while an agent's reports have them.
_PASSING_CONDITIONS: Final = {ACTORS_CRASHING, AGENT_FAILING, OLD_FILE_VIEW, OPEN_POD_PORTS, PORTS_CLOSED}
# The Node conditions that agents may set. Only the node lifecycle controller sets Ready.
AGENT_CONDITIONS: Final = (
    "MemoryPressure", "DiskPressure", "PIDPressure", "PodsIsolated", "LimitsEnforced", "NetworkUnavailable",
    POD_NETWORK, POLICIES_ENFORCED, MIRRORS_SUPPORTED, DISK_FAILURE, *REBOOT_CONDITIONS,
    *_PASSING_CONDITIONS,
)  # fmt: skip
_INSTANCE_CHARS_MAX: Final = 128
# How long admission webhooks may take each time that `write_node` writes the Node. It is short, because a
# webhook's pod may run on this very node, and be unreachable until the agent has registered.
WEBHOOK_BUDGET_SECONDS: Final = 1.0
# How long a refused agent waits before it registers again.
REFUSED_RETRY_MS: Final = 1000
# The wait if an administrator has to act, for example to rename one of two agents.
SLOW_RETRY_MS: Final = 10_000


# Sets a Node's site, and returns whether that has changed the Node.
WriteSite = Callable[[core.Node], bool]


def no_site(node: core.Node) -> bool:
    """The `WriteSite` of a node that gets no site."""
    return False


def refusal_reason(register: agent.Register, *, is_restricted: bool = False) -> str:
    """Returns the reason to refuse a registration, or "" if it is valid.

    `is_restricted` means that the agent has authenticated with a node certificate, and so has only a node's
    rights. It is then refused if it gives its node a label under node-restriction.kubernetes.io, or the label
    orchestra.dev/proxy. The proxy runs on the nodes with that label, so a compromised node could use the
    label to obtain the Ingresses' TLS keys.
    """
    if is_restricted:
        for key in register.labels:
            if label_error := self_assigned_node_label(key):
                return label_error
    problem = dns_subdomain(register.name)
    if problem:
        return f'the node name "{register.name[:64]}" is not valid: {problem}'
    if not 0 < len(register.instance) <= _INSTANCE_CHARS_MAX:
        return "the agent names no instance: it has to be new at each start of the agent"
    return ""


def drop_restricted_labels(register: agent.Register) -> dict[str, str]:
    """Removes the labels that a node may not give itself from a registration, and returns them.

    These are orchestra.dev/proxy and all labels that Kubernetes forbids a kubelet to set. Those for which
    `refusal_reason` does not refuse the agent, such as node-role.kubernetes.io/worker, are thus ignored.
    """
    dropped = {key: value for key, value in register.labels.items() if is_restricted_node_label(key)}
    for key in dropped:
        del register.labels[key]
    return dropped


async def report_ignored_labels(
    objects: ObjectStore, recorder: Recorder, name: str, ignored: Mapping[str, str]
) -> None:
    """Records an Event about the labels from `drop_restricted_labels`, except those that the Node has."""
    node = await objects.get(NODE, "", name)
    labels = node.metadata.labels
    missing = " ".join(f"{key}={value}" for key, value in sorted(ignored.items()) if labels.get(key) != value)
    if missing:
        message = f"A node cannot give itself these labels: run `orchestra label node {name} {missing}`"
        recorder.record(node, "Warning", "LabelsIgnored", message)


def node_of(register: agent.Register, write_site: WriteSite = no_site) -> core.Node:
    """Builds the Node object for an agent that registers for the first time."""
    node = core.Node(metadata=meta.ObjectMeta(name=register.name))
    update_node(node, register, write_site)
    update_node_status(node, register)
    _update_resources_annotation(node, register)
    return node


def _update_resources_annotation(node: core.Node, register: agent.Register) -> bool:
    """Records which extended resources the agent declares. Returns whether that has changed."""
    declared = ",".join(sorted(filter(is_extended, register.capacity)))
    annotations = node.metadata.annotations
    before = annotations.pop(ANNOTATION_RESOURCES, "")
    if declared:
        annotations[ANNOTATION_RESOURCES] = declared
    return update_reported_annotations(node, register) or before != declared


def update_reported_annotations(node: core.Node, report: agent.Register | agent.NodeReport) -> bool:
    """Records the parts of a report that a Node's status has no field for. Returns whether any changed."""
    cdi_devices = [name for name in report.cdi_devices[:CDI_DEVICES_MAX] if re.fullmatch(CDI_NAME, name)]
    has_changed = _set_names(node, CDI_DEVICES, cdi_devices)
    has_changed |= _set_names(node, FAILED_FOLDERS, report.failed_folders)
    if report.HasField("proxy_sockets"):
        has_changed |= _set_names(node, PROXY_SOCKETS, report.proxy_sockets.words[:PROXY_SOCKET_WORDS_MAX])
    if report.device_capacity or isinstance(report, agent.Register):
        has_changed |= _set_names(node, DEVICE_RESOURCES, filter(is_extended, report.device_capacity))
    return has_changed


def _set_names(node: core.Node, annotation: str, names: Iterable[str]) -> bool:
    text = ",".join(sorted(names))
    before = node.metadata.annotations.pop(annotation, "")
    if text:
        node.metadata.annotations[annotation] = text
    return before != text


def _update_devices(node: core.Node, report: agent.Register | agent.NodeReport) -> bool:
    """Sets the amounts of device plugins' resources in the Node's status. Returns whether any changed."""
    changed = False
    for name in filter(is_extended, report.device_capacity):
        for quantities, counts in (
            (node.status.capacity, report.device_capacity),
            (node.status.allocatable, report.device_allocatable),
        ):
            count = counts.get(name, 0)
            # A client may have rewritten 1000 as "1k".
            if name not in quantities or amount_of(name, quantities[name].string) != count:
                quantities[name].string = str(count)
                changed = True
    return changed


def update_node(node: core.Node, register: agent.Register, write_site: WriteSite = no_site) -> bool:
    """Copies the registration into the Node's metadata, and returns whether anything changed."""
    has_new_labels = _update_labels(node, register)
    has_new_site = write_site(node)
    return _accept_attachments(node) or has_new_labels or has_new_site


def _accept_attachments(node: core.Node) -> bool:
    """Marks that CSI volumes may be attached to the node. Returns whether the mark is new."""
    is_new = CONTROLLER_MANAGED not in node.metadata.annotations
    node.metadata.annotations[CONTROLLER_MANAGED] = "true"
    return is_new


def _update_labels(node: core.Node, register: agent.Register) -> bool:
    """Sets the agent's labels on the Node, and keeps all other labels. Returns whether anything changed."""
    wanted = dict(register.labels)
    wanted[LABEL_HOSTNAME] = register.name
    info = register.node_info
    if info.architecture:
        wanted[LABEL_ARCH] = info.architecture
    if info.operatingSystem:
        wanted[LABEL_OS] = info.operatingSystem
    labels = node.metadata.labels
    annotations = node.metadata.annotations
    wanted_keys = ",".join(sorted(wanted))
    stale = set(filter(None, annotations.get(AGENT_LABELS, "").split(","))) - set(wanted)
    changed = annotations.get(AGENT_LABELS) != wanted_keys or any(
        labels.get(key) != value for key, value in wanted.items()
    )
    if not changed:
        return False
    for key in stale:
        # Only an administrator may remove a restricted label, and this write is made as the node.
        if not is_restricted_node_label(key):
            labels.pop(key, None)
    for key, value in wanted.items():
        labels[key] = value
    annotations[AGENT_LABELS] = wanted_keys
    return True


def update_node_status(node: core.Node, register: agent.Register) -> bool:
    """Copies the registration into the Node's status, and returns whether anything changed.

    It keeps the extended resources that did not come from the agent, such as those from an administrator.
    """
    declared = node.metadata.annotations.get(ANNOTATION_RESOURCES, "").split(",")
    of_plugins = node.metadata.annotations.get(DEVICE_RESOURCES, "").split(",")
    declared += [name for name in of_plugins if name not in register.device_capacity]
    before = core.NodeStatus()
    before.CopyFrom(node.status)
    status = node.status
    del status.addresses[:]
    status.addresses.extend(register.addresses)
    for field in ("capacity", "allocatable"):
        for name in [name for name in getattr(status, field) if name in declared or not is_extended(name)]:
            del getattr(status, field)[name]
        for name, quantity in getattr(register, field).items():
            getattr(status, field)[name].CopyFrom(quantity)
    _update_devices(node, register)
    status.nodeInfo.CopyFrom(register.node_info)
    status.ClearField("features")
    if register.HasField("features"):
        status.features.CopyFrom(register.features)
    status.declaredFeatures[:] = sorted(set(register.declared_features))
    del status.runtimeHandlers[:]
    status.runtimeHandlers.extend(register.runtime_handlers)
    update_volumes_in_use(node, register.volumes_in_use)
    update_conditions(node, register.conditions)
    # These conditions are removed from the Node when the agent no longer reports them.
    optional = {POLICIES_ENFORCED, MIRRORS_SUPPORTED, DISK_FAILURE, *REBOOT_CONDITIONS, *_PASSING_CONDITIONS}
    _remove_unreported(node, optional | {STATIC_PODS_HIDDEN}, register.conditions)
    _update_images(node, register.images)
    _update_kubelet_port(node, register.kubelet_port)
    return bool(status != before)


def update_volumes_in_use(node: core.Node, report: agent.VolumesInUse) -> bool:
    """Replaces the Node's status.volumesInUse. Returns whether that has changed."""
    names = sorted(set(report.names))
    if node.status.volumesInUse == names:
        return False
    node.status.volumesInUse[:] = names
    return True


def _update_kubelet_port(node: core.Node, port: int) -> bool:
    endpoint = node.status.daemonEndpoints.kubeletEndpoint
    if endpoint.Port == port:
        return False
    endpoint.Port = port
    return True


def _update_images(node: core.Node, report: agent.ImageReport) -> bool:
    images = largest_images(report.largest)
    if list(node.status.images) == images:
        return False
    del node.status.images[:]
    node.status.images.extend(images)
    return True


def update_conditions(node: core.Node, reported: Iterable[core.NodeCondition]) -> bool:
    """Merges the conditions that an agent reports. Returns whether more than a timestamp changed."""
    known = {condition.type: condition for condition in node.status.conditions}
    changed = False
    for condition in reported:
        before = known.get(condition.type)
        if condition.type not in AGENT_CONDITIONS:
            continue
        if before is None:
            node.status.conditions.add().CopyFrom(condition)
        elif before.status != condition.status:
            before.CopyFrom(condition)
        elif (before.reason, before.message) != (condition.reason, condition.message):
            before.reason = condition.reason
            before.message = condition.message
        else:
            continue
        changed = True
    return changed


def _remove_unreported(node: core.Node, types: set[str], reported: Iterable[core.NodeCondition]) -> bool:
    """Removes the conditions of these types unless the agent reports them. Returns whether any went."""
    withdrawn = types - {each.type for each in reported}
    removed = [each for each in node.status.conditions if each.type in withdrawn]
    for condition in removed:
        node.status.conditions.remove(condition)
    return bool(removed)


def update_report(node: core.Node, report: agent.NodeReport) -> bool:
    """Merges a NodeReport into the Node's status. Returns whether anything changed."""
    changed = update_conditions(node, report.conditions)
    changed |= _remove_unreported(node, _PASSING_CONDITIONS, report.conditions)
    changed |= _update_devices(node, report)
    if report.HasField("images"):
        changed |= _update_images(node, report.images)
    if report.HasField("kubelet_port"):
        changed |= _update_kubelet_port(node, report.kubelet_port)
    if report.addresses and list(node.status.addresses) != list(report.addresses):
        del node.status.addresses[:]
        node.status.addresses.extend(report.addresses)
        changed = True
    return changed


def data_directory_id(register: agent.Register) -> str:
    """Returns the id of the agent's data directory, joined with its machine's boot ID, or "" if one is unset.

    Only one process can use a data directory at a time. So if a registering agent has the same id as an open
    session, that session is from an earlier process or connection of the agent, and may be replaced.
    """
    # `register.home` is the id of the data directory.
    boot = register.node_info.bootID
    return f"{register.home}/{boot}" if register.home and boot else ""


def refused_message(
    register: agent.Register,
    why: str,
    retry_after_ms: int = REFUSED_RETRY_MS,
    *,
    taken: bool = False,
    displaced: bool = False,
) -> agent.MasterMessage:
    """Logs a refusal, and returns the message that refuses the agent, with the time to wait before a retry.

    `taken` means that another agent has an open session under the same node name. That agent may have died
    unnoticed, so the refused agent keeps its pods, but starts no new ones. If `displaced` is set too, the
    other agent is certainly alive, and the refused agent stops its pods.
    """
    log.info("agent refused", node=register.name, why=why)
    refused = agent.Refused(reason=why, taken=taken, retry_after_ms=retry_after_ms, displaced=displaced)
    return agent.MasterMessage(refused=refused)


def is_node_up_to_date(
    node: core.Node | None, register: agent.Register, write_site: WriteSite = no_site
) -> bool:
    """Whether a Node already matches a registration, so that `write_node` would change nothing."""
    if node is None:
        return False
    copy = core.Node()
    copy.CopyFrom(node)
    changes = (partial(update_node, write_site=write_site), update_node_status, _update_resources_annotation)
    return not any(change(copy, register) for change in changes)


async def _delete_stored_lease(objects: ObjectStore, name: str) -> None:
    """Deletes a Lease from a restore or a former kubelet, because it would hide the node's derived Lease."""
    try:
        with suppress(NotFound):
            await objects.delete(LEASE, LEASE_NAMESPACE, name)
    except ApiError as error:
        log.warning("cannot delete the outdated Lease of a node", node=name, why=error)


async def write_node(objects: ObjectStore, register: agent.Register, write_site: WriteSite = no_site) -> str:
    """Creates or updates the agent's Node. Returns "", or the reason why the API rejects it.

    If an admission webhook or policy denies the creation of the Node, that is returned as the reason. If it
    denies an update, that is only logged. A webhook that fails or times out never causes a rejection.
    """
    name = register.name
    update_metadata = partial(update_node, write_site=write_site)

    async def update(change: Callable[[core.Node, agent.Register], bool], subresource: str = "") -> None:
        try:
            await yield_if_due()
            await objects.mutate(NODE, "", name, lambda node: change(node, register), subresource=subresource)
        except ApiError as error:
            if not error.is_from_review:
                raise
            log.warning("admission has rejected an agent's update of its Node", node=name, why=error)

    await _delete_stored_lease(objects, name)
    try:
        # Admission sees these writes as made by the user system:node:NAME, as it would for a kubelet.
        with writing_as(replace(authors.node_author(name), webhook_budget_seconds=WEBHOOK_BUDGET_SECONDS)):
            try:
                await update(update_metadata)
            except NotFound:
                try:
                    await yield_if_due()
                    created = await objects.create(node_of(register, write_site))
                    if is_node_up_to_date(created, register, write_site):
                        return ""
                except AlreadyExists:
                    await update(update_metadata)
            await update(update_node_status, "status")
            # This comes last, because the status update needs the old annotation to drop outdated resources.
            await update(_update_resources_annotation)
    except ApiError as error:
        if not (isinstance(error, Invalid) or error.is_from_review):
            raise
        return error.message
    return ""
