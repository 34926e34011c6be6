"""The strategy for Node."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.kinds import POD
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.resources import RequestsOrLimits, is_extended, pod_amounts, pod_quantity
from orchestra.objects.printers.ages import age, time_since
from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.objects.quantity import NANO, ZERO, Quantity, parse_quantity
from orchestra.objects.strategies.strategy import RelatedQuery, Strategy
from orchestra.objects.validation.addresses import cidr_field_problem, cidr_warnings, family_of
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, meta

DOCS = {
    "Node": {
        "": "A machine of the cluster, registered by its agent.",
        "spec": "How pods are scheduled to the node.",
        "status": "The node's resources and health, reported by its agent.",
    },
    "NodeSpec": {
        "": "How pods are scheduled to the node.",
        "podCIDR": "The address range of the node's pods. The masters set it when the agent registers.",
        "podCIDRs": "The address ranges of the node's pods, one for each IP family. The first is podCIDR.",
        "taints": "Taints keep pods without a matching toleration off the node.",
        "unschedulable": "No new pods are scheduled to the node. Set by cordon.",
    },
    "NodeStatus": {
        "": "The node's resources and health.",
        "addresses": "The node's addresses.",
        "allocatable": "The part of the capacity that pods can use.",
        "capacity": "The node's resources: cpu, memory, pods, and extended ones such as example.com/dongle.",
        "conditions": "Ready, MemoryPressure, DiskPressure, PIDPressure, PodNetwork and others.",
        "nodeInfo": "The operating system, the kernel, the architecture, the agent's version.",
    },
    "Taint": {
        "": "Keeps pods without a matching toleration off a node.",
        "effect": "NoSchedule, PreferNoSchedule, or NoExecute, which also evicts running pods.",
        "key": "The taint's name.",
        "timeAdded": "When the taint was added.",
        "value": "The taint's value, which tolerations can match.",
    },
}
_ROLE_PREFIX = "node-role.kubernetes.io/"
# The resources that `describe` always lists under "Allocated resources".
_RESOURCES = ("cpu", "memory", "ephemeral-storage")
_SECTIONS: tuple[RequestsOrLimits, ...] = ("requests", "limits")


class NodeStrategy(Strategy[core.Node]):
    """A create keeps the status, because an agent registers its node with one."""

    keeps_status_on_create = True
    has_generation = False
    columns = ("NAME", "STATUS", "ROLES", "AGE", "VERSION")
    wide_columns = ("INTERNAL-IP", "EXTERNAL-IP", "OS-IMAGE", "KERNEL-VERSION", "CONTAINER-RUNTIME")
    docs = DOCS

    def set_defaults(self, obj: core.Node) -> None:
        if not obj.status.allocatable:
            for name, quantity in obj.status.capacity.items():
                obj.status.allocatable[name].CopyFrom(quantity)
        if obj.spec.podCIDR and obj.spec.podCIDRs[:1] != [obj.spec.podCIDR]:
            # The two fields disagree, so a client that knows only podCIDR has changed it. podCIDR wins.
            obj.spec.podCIDRs[:] = [obj.spec.podCIDR]
        elif obj.spec.podCIDRs:
            obj.spec.podCIDR = obj.spec.podCIDRs[0]

    def prepare_update(self, new: core.Node, old: core.Node, now_ns: int) -> None:
        """Keeps the pod CIDRs if the update omits them."""
        if old.spec.podCIDR and not new.spec.podCIDRs:
            new.spec.podCIDR = old.spec.podCIDR
            new.spec.podCIDRs[:] = old.spec.podCIDRs

    def prepare_status_update(self, new: core.Node, old: core.Node) -> None:
        """Makes an extended resource's allocatable amount follow its capacity, as a kubelet does.

        A write that sets a new allocatable amount itself keeps that amount. So does the resource of a device
        plugin, of which only the healthy devices are allocatable.
        """
        after = new.status
        before = old.status
        of_plugins = new.metadata.annotations.get(names.DEVICE_RESOURCES, "").split(",")
        for name in filter(is_extended, {*after.capacity, *before.capacity}):
            capacity = after.capacity.get(name)
            if capacity is None:
                after.allocatable.pop(name, None)
            elif name not in after.allocatable or (
                capacity != before.capacity.get(name)
                and name not in of_plugins
                and after.allocatable[name] == before.allocatable.get(name)
            ):
                after.allocatable[name].CopyFrom(capacity)

    def validate(self, errors: FieldErrors, obj: core.Node) -> None:
        seen = set[tuple[str, str]]()
        for index, taint in enumerate(obj.spec.taints):
            path = f"spec.taints[{index}]"
            # Kubernetes reports these errors at `metadata.taints`, although the field is in the spec. REST
            # clients get that path here too.
            taint_errors = errors.with_kubernetes_path(path, f"metadata.taints[{index}]")
            taint_errors.check(f"{path}.key", taint.key, names.qualified_name)
            taint_errors.check(f"{path}.value", taint.value, names.label_value)
            taint_errors.one_of(
                f"{path}.effect",
                taint.effect,
                ("NoSchedule", "PreferNoSchedule", "NoExecute"),
                optional=False,
            )
            key = (taint.key, taint.effect)
            if key in seen:
                taint_errors.duplicate(path, f"{taint.key}:{taint.effect}")
            seen.add(key)
        cidrs = obj.spec.podCIDRs
        for index, cidr in enumerate(cidrs):
            errors.check(f"spec.podCIDRs[{index}]", cidr, cidr_field_problem)
        if len(set(map(family_of, cidrs))) < len(cidrs):
            why = "may specify no more than one CIDR for each IP family"
            errors.invalid("spec.podCIDRs", list(cidrs), why)
        _validate_status(errors, obj.status)

    def validate_update(self, errors: FieldErrors, new: core.Node, old: core.Node) -> None:
        if old.spec.podCIDR and list(new.spec.podCIDRs) != list(old.spec.podCIDRs):
            errors.forbidden("spec.podCIDRs", 'node updates may not change podCIDR except from "" to valid')
        if old.spec.providerID and new.spec.providerID != old.spec.providerID:
            change = "modified" if new.spec.providerID else "cleared"
            errors.invalid("spec.providerID", None, f"field cannot be {change} once set")
        if new.spec.externalID != old.spec.externalID:
            errors.forbidden("spec.externalID", "may not be updated")

    def validate_status_update(self, errors: FieldErrors, new: core.Node, old: core.Node) -> None:
        _validate_status(errors, new.status)

    def warnings(self, obj: core.Node) -> Iterator[Violation]:
        if obj.spec.HasField("configSource"):
            yield Violation("spec.configSource", "the feature is removed")
        if obj.spec.externalID:
            yield Violation("spec.externalID", "this field is deprecated, and is unused by Kubernetes")
        if obj.spec.HasField("podPreemptionPolicy"):
            yield Violation("spec.podPreemptionPolicy", "it is ignored: a resize never preempts pods")
        for index, cidr in enumerate(obj.spec.podCIDRs):
            yield from cidr_warnings(cidr, f"spec.podCIDRs[{index}]")

    def table_row(self, obj: core.Node, now_ns: int) -> list[str]:
        info = obj.status.nodeInfo
        return [
            obj.metadata.name,
            node_status(obj),
            _roles_text(obj),
            age(obj.metadata, now_ns),
            info.kubeletVersion,
            _address(obj, "InternalIP"),
            _address(obj, "ExternalIP"),
            info.osImage or "<unknown>",
            (info.kernelVersion or "<unknown>") + (f" ({info.architecture})" if info.architecture else ""),
            info.containerRuntimeVersion or "<unknown>",
        ]

    def related_queries(self, obj: core.Node) -> RelatedQuery:
        """Returns the query for the node's pods."""
        return RelatedQuery(POD, fields=f"spec.nodeName={obj.metadata.name}")

    def describe(self, out: Description, obj: core.Node, related: Sequence[core.Pod]) -> None:
        from orchestra.objects.printers.containers import describe_resources

        out.name_and_namespace(obj.metadata)
        out.field("Roles", _roles_text(obj))
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        out.field("CreationTimestamp", timestamp_text(obj.metadata.creationTimestamp))
        # Sort by effect first, and then by key and value.
        taints = sorted(map(_taint_text, obj.spec.taints), key=lambda text: text.rsplit(":", 1)[::-1])
        out.values("Taints", taints)
        out.field("Unschedulable", str(obj.spec.unschedulable).lower())
        _describe_conditions(out, obj)
        out.line("Addresses:")
        for address in obj.status.addresses:
            out.field(address.type, address.address, level=1)
        for name, amounts in (("Capacity", obj.status.capacity), ("Allocatable", obj.status.allocatable)):
            if amounts:
                out.line(f"{name}:")
                describe_resources(out, amounts, level=1)
        _describe_system(out, obj.status.nodeInfo)
        if obj.spec.podCIDR:
            out.field("PodCIDR", obj.spec.podCIDR)
        if obj.spec.podCIDRs:
            out.field("PodCIDRs", ",".join(obj.spec.podCIDRs))
        _describe_pods(out, obj, [pod for pod in related if pod.status.phase not in FINISHED])


def node_status(node: core.Node) -> str:
    """Returns `Ready`, `NotReady` or `Unknown`, followed by `SchedulingDisabled` if the node is cordoned."""
    ready = next((each for each in node.status.conditions if each.type == "Ready"), None)
    if ready is None:
        status = "Unknown"
    else:
        status = "Ready" if ready.status == "True" else "NotReady"
    return status + (",SchedulingDisabled" if node.spec.unschedulable else "")


def _validate_status(errors: FieldErrors, status: core.NodeStatus) -> None:
    for field, amounts in (("capacity", status.capacity), ("allocatable", status.allocatable)):
        for name, quantity in sorted(amounts.items()):
            path = f"status.{field}[{name}]"
            amount = errors.quantity(path, quantity.string)
            # Pods and extended resources are counted in whole units.
            if amount and amount.nanos % NANO and (name == "pods" or "/" in name):
                errors.invalid(path, quantity.string, "must be an integer")
    seen = set[tuple[str, str]]()
    for index, address in enumerate(status.addresses):
        path = f"status.addresses[{index}]"
        if (address.type, address.address) in seen:
            errors.duplicate(path, f"{address.type}:{address.address}")
        seen.add((address.type, address.address))


def _roles_text(node: core.Node) -> str:
    labels = node.metadata.labels
    roles = {key.removeprefix(_ROLE_PREFIX) for key in labels if key.startswith(_ROLE_PREFIX)}
    roles.add(labels.get("kubernetes.io/role", ""))
    return ",".join(sorted(filter(None, roles))) or "<none>"


def _address(node: core.Node, type_: str) -> str:
    return next((each.address for each in node.status.addresses if each.type == type_), "<none>")


def _taint_text(taint: core.Taint) -> str:
    return f"{taint.key}={taint.value}:{taint.effect}" if taint.value else f"{taint.key}:{taint.effect}"


def _describe_conditions(out: Description, node: core.Node) -> None:
    if not node.status.conditions:
        return
    out.line("Conditions:")
    # The trailing spaces reproduce the column widths of `kubectl describe`.
    out.table(
        ("Type", "Status", "LastHeartbeatTime", "LastTransitionTime", "Reason", "Message"),
        (
            (
                f"{each.type} ",
                f"{each.status} ",
                f"{timestamp_text(each.lastHeartbeatTime)} ",
                f"{timestamp_text(each.lastTransitionTime)} ",
                f"{each.reason} ",
                each.message,
            )
            for each in node.status.conditions
        ),
    )


def _describe_system(out: Description, info: core.NodeSystemInfo) -> None:
    out.line("System Info:")
    for name, value in (
        ("Machine ID", info.machineID),
        ("System UUID", info.systemUUID),
        ("Boot ID", info.bootID),
        ("Kernel Version", info.kernelVersion),
        ("OS Image", info.osImage),
        ("Operating System", info.operatingSystem),
        ("Architecture", info.architecture),
        ("Container Runtime Version", info.containerRuntimeVersion),
        ("Kubelet Version", info.kubeletVersion),
    ):
        out.field(name, value, level=1)


def _describe_pods(out: Description, node: core.Node, pods: Sequence[core.Pod]) -> None:
    """Writes the requests and limits of each pod on the node, and then their totals."""
    allocatable = node.status.allocatable or node.status.capacity
    out.field("Non-terminated Pods", f"({len(pods)} in total)")
    rows = []
    for pod in sorted(pods, key=lambda pod: (pod.metadata.namespace, pod.metadata.name)):
        cells = [
            _amount_with_percent(_pod_quantity(pod, name, section), _amount(allocatable, name))
            for name in ("cpu", "memory")
            for section in _SECTIONS
        ]
        created = time_since(pod.metadata.creationTimestamp, out.now_ns)
        rows.append((pod.metadata.namespace, pod.metadata.name, "", *cells, created))
    # The empty column reproduces the layout of `kubectl describe`.
    out.table(
        ("Namespace", "Name", "", "CPU Requests", "CPU Limits", "Memory Requests", "Memory Limits", "Age"),
        rows,
    )
    out.line("Allocated resources:")
    out.line("(Total limits may be over 100 percent, i.e., overcommitted.)", level=1)
    totals = []
    for name in (*_RESOURCES, *sorted(filter(is_extended, allocatable))):
        cells = [
            _amount_with_percent(
                _sum(_pod_quantity(pod, name, section) for pod in pods), _amount(allocatable, name)
            )
            for section in _SECTIONS
        ]
        totals.append((name, *cells))
    out.table(("Resource", "Requests", "Limits"), totals)


def _pod_quantity(pod: core.Pod, name: str, section: RequestsOrLimits) -> Quantity:
    """Returns a pod's effective request or limit for a resource, computed as the scheduler does."""
    return pod_quantity(pod.spec, section, name, pod_amounts(pod.spec, section).get(name, 0))


def _amount(amounts: Mapping[str, meta.Quantity], name: str) -> Quantity:
    return parse_quantity(amounts[name].string) if name in amounts and amounts[name].string else ZERO


def _sum(amounts: Iterable[Quantity]) -> Quantity:
    total = ZERO
    for amount in amounts:
        total = total + amount
    return total


def _amount_with_percent(amount: Quantity, total: Quantity) -> str:
    return f"{amount} ({amount.nanos * 100 // total.nanos if total.nanos else 0}%)"


STRATEGY = NodeStrategy()
