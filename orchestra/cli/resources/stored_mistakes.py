"""Lets a manifest repeat a mistake that its object in the cluster has already, as the master does."""

from orchestra.base.errors import BadRequest, Forbidden, NotFound, OrchestraError
from orchestra.cli.resources.files import LoadedManifests
from orchestra.cli.session import Session
from orchestra.objects.kinds import kind_of


async def accept_stored_mistakes(session: Session, loaded: LoadedManifests) -> None:
    """Moves each invalid object that adds no violation to the stored one into `loaded.objects`.

    Its problems become warnings.
    """
    for invalid in loaded.invalid:
        obj = invalid.manifest.obj
        kind = kind_of(obj)
        namespace = (obj.metadata.namespace or session.settings.namespace) if kind.namespaced else ""
        try:
            stored = await session.client.get(kind, namespace, obj.metadata.name)
        except (BadRequest, Forbidden, NotFound):
            continue
        except OrchestraError:
            # Without a cluster, the manifests' problems are still worth reporting.
            return
        if invalid.adds_nothing_to(stored):
            loaded.objects.append(obj)
            loaded.manifests[id(obj)] = invalid.manifest
            for problem in invalid.problems:
                loaded.problems.remove(str(problem))
                loaded.warnings.append(f"Warning: {problem}")
