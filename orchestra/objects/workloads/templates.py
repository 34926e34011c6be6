"""Compares pod templates, and drops what the server has added to them."""

from collections.abc import Iterator

from orchestra.objects.codec.zero_values import same
from orchestra.objects.defaults import set_pod_defaults
from orchestra.pb import core

HASH_LABEL = "pod-template-hash"


def same_template(one: core.PodTemplateSpec, other: core.PodTemplateSpec) -> bool:
    """Whether pods of both templates are equal.

    A request that equals its limit makes no difference: it is the default of a pod.
    """
    if one.spec == other.spec and bare_template(one) == bare_template(other):
        return True
    return same(comparable_pod(one), comparable_pod(other))


def comparable_pod(template: core.PodTemplateSpec) -> core.Pod:
    """The template as a pod with all defaults, whichever version has stored it."""
    bare = bare_template(template)
    pod = core.Pod(metadata=bare.metadata, spec=bare.spec)
    set_pod_defaults(pod)
    return pod


def bare_template(template: core.PodTemplateSpec) -> core.PodTemplateSpec:
    """The template without the label pod-template-hash and without a creationTimestamp."""
    bare = core.PodTemplateSpec()
    bare.CopyFrom(template)
    bare.metadata.labels.pop(HASH_LABEL, None)
    bare.metadata.ClearField("creationTimestamp")
    return bare


def forget_copied_requests(
    new: core.PodTemplateSpec, old: core.PodTemplateSpec, stated: core.PodTemplateSpec
) -> None:
    """Removes from `new` requests that are copies of limits which change.

    Templates that old versions stored may hold such copies. They would keep a limit from being lowered, and
    would not follow when it is raised. stated: the template as written by the user, whose requests stay.
    """
    before = {container.name: container.resources for container in _containers(old)}
    written = {container.name: container.resources for container in _containers(stated)}
    for container in _containers(new):
        old_resources = before.get(container.name)
        own_resources = written.get(container.name)
        if old_resources is None or own_resources is None:
            continue
        limits = container.resources.limits
        requests = container.resources.requests
        for name, limit in old_resources.limits.items():
            is_copy = name in requests and requests[name] == limit and name not in own_resources.requests
            if is_copy and (name not in limits or limits[name] != limit):
                del requests[name]


def _containers(template: core.PodTemplateSpec) -> Iterator[core.Container]:
    yield from template.spec.containers
    yield from template.spec.initContainers
