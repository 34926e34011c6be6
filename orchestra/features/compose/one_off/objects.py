"""Makes the objects of one `compose run` from a converted project."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.features.compose.containers import ONE_OFF_LABEL
from orchestra.features.compose.conversion.container.substituted import literal
from orchestra.features.compose.conversion.context import object_key
from orchestra.features.compose.conversion.labels import DATA_LABEL
from orchestra.features.compose.conversion.result import Conversion
from orchestra.features.compose.networks.names import format_names, is_name_service, names_in
from orchestra.features.compose.networks.pods import RUN_LABEL
from orchestra.features.compose.one_off.overrides import Overrides
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.network import dns_aliases, published_ports
from orchestra.objects.pods import start_order
from orchestra.objects.pods.docker_options import format_options, parse_options
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.phases import OWN_SERVICES
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.workloads.replica_claims import IDENTITY
from orchestra.pb import core, networking

# The scheduling gate that holds the pod until its own objects are in place.
GATE: Final = "orchestra.dev/compose-run"


@dataclass(frozen=True, slots=True)
class OneOff:
    """The objects of one run."""

    pod: core.Pod
    # The project's objects that the pod needs, such as claims. They are applied first.
    shared: Sequence[ApiObject]
    # The objects that select the pod alone. They get it as their owner. If there are any, it has the GATE.
    owned: Sequence[core.Service | networking.NetworkPolicy]


def plan_one_off(
    plain: Conversion,
    changed: Conversion,
    service: str,
    overrides: Overrides,
    *,
    name: str,
    run_id: str,
    waits: bool,
) -> OneOff:
    """Returns the objects of a run. `changed` is the conversion with the overrides, and `plain` that without.

    waits: whether the pod waits for the service's dependencies.
    """
    objects = changed.objects_for([service])
    template = next(filter(None, map(template_of, objects)))
    pod = one_off_pod(template, name, changed.namespace, overrides, waits=waits)
    pod.metadata.labels[RUN_LABEL] = run_id
    _use_new_anonymous_volumes(pod, objects, service)
    owned = list(_own_objects(objects, changed, service, overrides, run_id))
    if owned:
        pod.spec.schedulingGates.add(name=GATE)
    if services := [obj.metadata.name for obj in owned if isinstance(obj, core.Service)]:
        pod.metadata.annotations[OWN_SERVICES] = ",".join(services)

    # An override must not change what the services use, such as the record of where their data is.
    shared = {object_key(obj): obj for obj in plain.objects_for([service])}
    for obj in objects:
        if not (isinstance(obj, core.ConfigMap) and DATA_LABEL in obj.metadata.labels):
            shared.setdefault(object_key(obj), obj)
    needed = [obj for obj in shared.values() if not (_serves_replicas(obj) or _is_anonymous(obj, service))]
    return OneOff(pod, needed, owned)


def _is_anonymous(obj: ApiObject, service: str) -> bool:
    return obj.metadata.annotations.get(IDENTITY, "").startswith(f"anonymous:{service}:")


def _serves_replicas(obj: ApiObject) -> bool:
    is_of_service = SERVICE_LABEL in obj.metadata.labels
    is_routing = isinstance(obj, core.Service | networking.Ingress | networking.NetworkPolicy)
    return template_of(obj) is not None or (is_routing and is_of_service)


def one_off_pod(
    template: core.PodTemplateSpec, name: str, namespace: str, overrides: Overrides, *, waits: bool
) -> core.Pod:
    """Returns a pod that runs a service's container once. With `waits`, it waits for the dependencies."""
    pod = core.Pod(metadata=template.metadata, spec=template.spec)
    metadata = pod.metadata
    metadata.name = name
    metadata.namespace = namespace
    metadata.labels[ONE_OFF_LABEL] = "true"
    for key in (SERVICE_LABEL, start_order.CONFIG_HASH_LABEL):
        metadata.labels.pop(key, None)
    metadata.annotations.pop(start_order.EXCLUSIVE, None)
    if not waits or start_order.DEPENDS_ON not in metadata.annotations:
        metadata.annotations.pop(start_order.DEPENDS_ON, None)
        del pod.spec.schedulingGates[:]
    pod.spec.restartPolicy = "Never"
    container = pod.spec.containers[0]
    container.ClearField("restartPolicy")
    all_options = parse_options(metadata.annotations[DOCKER_OPTIONS])
    options = all_options[container.name]
    options["healthcheck"] = {"test": ["NONE"]}
    if overrides.entrypoint is not None:
        container.command[:] = map(literal, overrides.entrypoint)
        options["ignoreEntrypoint"] = not overrides.entrypoint
    if overrides.command or overrides.entrypoint is not None:
        container.args[:] = map(literal, overrides.command)
    if overrides.user:
        options["user"] = overrides.user
    if overrides.working_dir:
        container.workingDir = overrides.working_dir
    metadata.annotations[DOCKER_OPTIONS] = format_options(all_options)
    return pod


def _use_new_anonymous_volumes(pod: core.Pod, objects: Sequence[ApiObject], service: str) -> None:
    """Replaces the claims of the service's anonymous volumes by emptyDirs."""
    claims = {obj.metadata.name for obj in objects if _is_anonymous(obj, service)}
    for volume in pod.spec.volumes:
        if volume.volumeSource.persistentVolumeClaim.claimName in claims:
            volume.volumeSource.CopyFrom(core.VolumeSource(emptyDir=core.EmptyDirVolumeSource()))


def _own_objects(
    objects: Sequence[ApiObject],
    conversion: Conversion,
    service: str,
    overrides: Overrides,
    run_id: str,
) -> Iterator[core.Service | networking.NetworkPolicy]:
    """Yields copies of the service's NetworkPolicies, and of those of its Services that the pod needs."""
    publishes = overrides.service_ports or bool(overrides.ports)
    converted = conversion.services[service]
    own = [
        obj
        for obj in objects
        if SERVICE_LABEL in obj.metadata.labels and obj.metadata.namespace == conversion.namespace
    ]
    for number, obj in enumerate(own):
        copy: core.Service | networking.NetworkPolicy
        if isinstance(obj, networking.NetworkPolicy):
            copy = copy_of(obj)
            selector = copy.spec.podSelector.matchLabels
            if not publishes:
                _close_published_ports(copy)
        elif isinstance(obj, core.Service) and published_ports.publishes_ports(obj) and publishes:
            copy = copy_of(obj)
            selector = copy.spec.selector
        elif (
            isinstance(obj, core.Service)
            and is_name_service(obj)
            and (overrides.use_aliases or names_in(obj).links)
        ):
            copy = _with_names_for_run(obj, use_aliases=overrides.use_aliases)
            selector = copy.spec.selector
        else:
            continue
        copy.metadata.name = f"{converted.container[:40]}-run-{run_id}-{number}"
        for labels in (copy.metadata.labels, selector):
            labels.pop(SERVICE_LABEL, None)
            labels[RUN_LABEL] = run_id
        yield copy


def _with_names_for_run(service: core.Service, *, use_aliases: bool) -> core.Service:
    """Returns a copy of a headless Service that has the service's `links`, and perhaps its names."""
    copy = copy_of(service)
    annotations = copy.metadata.annotations
    names = names_in(service)
    annotations.pop(dns_aliases.DNS_ALIASES, None)
    if use_aliases:
        aliases = [service.metadata.name, *dns_aliases.aliases_of(service)][: dns_aliases.ALIASES_MAX]
        annotations[dns_aliases.DNS_ALIASES] = dns_aliases.format_aliases(aliases)
    else:
        names = names._replace(names=(), aliases={})
    annotations[dns_aliases.COMPOSE_NAMES] = format_names(names)
    return copy


def _close_published_ports(policy: networking.NetworkPolicy) -> None:
    """Removes the rule that lets anyone reach the service's published ports."""
    # `from` is a keyword in Python.
    kept = [rule for rule in policy.spec.ingress if getattr(rule, "from") or not rule.ports]
    del policy.spec.ingress[:]
    policy.spec.ingress.extend(kept)


def folders_in_claims(plain: Conversion, changed: Conversion) -> list[str]:
    """Returns the folders of --volume that no node can see, and that would thus become empty claims."""
    known = {object_key(obj) for obj in plain.objects}
    identities = (
        obj.metadata.annotations.get(IDENTITY, "") for obj in changed.objects if object_key(obj) not in known
    )
    return [each.removeprefix("folder:") for each in identities if each.startswith("folder:")]
