"""Implements `orchestra compose config` and `orchestra compose manifests`, which need no cluster."""

from collections.abc import Iterable
from graphlib import TopologicalSorter
from pathlib import Path

from orchestra.base.errors import Reported
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.client.context_writing import write_file
from orchestra.features.compose.commands.projects import namespace_for, read_project
from orchestra.features.compose.conversion.builds import image_name
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.disk_files import DiskFiles
from orchestra.features.compose.project import Project
from orchestra.features.compose.rendering import render_json, render_yaml
from orchestra.objects.codec import to_manifest
from orchestra.objects.syntax.yaml_writer import yaml_text


async def run_config(session: Session) -> int:
    options = session.options
    project = read_project(session, session.arguments, profiles=["*"] if options.profiles else ())
    names = _listed_names(session, project)
    if options.quiet:
        return 0
    if names is not None:
        _write(session, "".join(f"{name}\n" for name in names))
    else:
        _write(
            session, render_json(project.model) if options.format == "json" else render_yaml(project.model)
        )
    return 0


def _listed_names(session: Session, project: Project) -> Iterable[str] | None:
    """Returns the lines for a flag such as --services, or None if the whole project is to be printed."""
    options = session.options
    services = project.model["services"]
    if options.services:
        graph = {name: sorted(services[name].get("depends_on", {})) for name in sorted(services)}
        return [name for name in TopologicalSorter(graph).static_order() if name in services]
    if options.volumes:
        return sorted(project.model.get("volumes", {}))
    if options.networks:
        return sorted(project.model.get("networks", {}))
    if options.profiles:
        return sorted({profile for service in services.values() for profile in service.get("profiles", ())})
    if options.images:
        return [image_name(project, name) for name in sorted(services)]
    if options.environment:
        return [f"{name}={value}" for name, value in sorted(project.environment.items())]
    return None


async def run_manifests(session: Session) -> int:
    project = read_project(session, session.arguments)
    conversion = convert(project, Target(namespace=namespace_for(session, project.name), files=DiskFiles()))
    if conversion.has_errors:
        raise Reported([str(note) for note in conversion.notes])
    session.warn_all(map(str, conversion.notes))
    _write(
        session, "---\n".join(yaml_text(to_manifest(obj, fill_required=False)) for obj in conversion.objects)
    )
    return 0


def _write(session: Session, text: str) -> None:
    # The text has the values of the project's variables, among them passwords.
    if session.options.output:
        write_file(Path(session.options.output), text.encode(errors="surrogateescape"), is_secret=True)
    else:
        make_private(session.out)
        session.write(text)
