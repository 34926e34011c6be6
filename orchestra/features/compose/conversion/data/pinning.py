"""Pins services to the digests of their images, so that only an update of its own project changes an image.

A pod that names a tag runs whatever the tag means on its node when it starts, and any project can pull it.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from orchestra.features.compose.conversion.builds import image_name
from orchestra.features.compose.conversion.context import Context, object_key
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.labels import config_hash_of, containers_of
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.project import Project
from orchestra.pb import core


def pin_images(
    project: Project, target: Target, digests: Mapping[str, str], recreated: Collection[str] = ()
) -> Target:
    """Returns a target in which each service in `digests` runs that version of its image.

    `target.images` has the facts of these versions under the references NAME@DIGEST. A service that was
    deployed with a bare tag keeps it if the digest would be the only reason to replace its containers.
    recreated: the services whose containers are replaced in any case.
    """
    context = Context(project, target)
    tags = {
        service: image_name(project, service)
        for service, digest in digests.items()
        if service not in recreated and _runs_by_tag(context, service, digest)
    }
    pinned = {service: _pinned_reference(context, service, digest) for service, digest in digests.items()}
    facts = dict(target.images)
    for service, reference in (*pinned.items(), *tags.items()):
        known = target.images.get(f"{image_name(project, service)}@{digests[service]}")
        if known is not None:
            facts[reference] = known
    target = replace(target, references={**target.references, **pinned, **tags}, images=facts)
    if not tags:
        return target
    trial = convert(project, target, validates=False)
    stored = {object_key(obj): config_hash_of(obj) for obj in context.own_existing()}
    changed = {
        (object_key(obj)[0], obj.metadata.name)
        for obj in trial.objects
        if config_hash_of(obj) != stored.get(object_key(obj))
    }
    late = {
        name: pinned[name]
        for name in tags
        if (trial.services[name].kind, trial.services[name].workload) in changed
    }
    return replace(target, references={**target.references, **late})


def _pinned_reference(context: Context, service: str, digest: str) -> str:
    """Returns a reference with this digest. A deployed one stays, even if it spells the name differently."""
    name = image_name(context.project, service)
    deployed = context.deployed_container(service)
    if deployed is not None and deployed[1] == name and deployed[0].image.endswith(f"@{digest}"):
        return deployed[0].image
    return f"{name}@{digest}"


def _runs_by_tag(context: Context, service: str, digest: str) -> bool:
    """Whether a service is deployed without a digest, and has containers, none of which runs another one."""
    deployed = context.deployed_container(service)
    if deployed is None or deployed[0].image != image_name(context.project, service):
        return False
    running = set()
    for pod in context.own_existing():
        if isinstance(pod, core.Pod) and pod.metadata.ownerReferences:
            statuses = (*pod.status.initContainerStatuses, *pod.status.containerStatuses)
            image_ids = {each.name: each.imageID for each in statuses}
            names = [name for name, origin in containers_of(pod).items() if origin.service == service]
            running |= {image_ids.get(name, "").partition("@")[2] for name in names}
    return bool(running) and running <= {digest, ""}
