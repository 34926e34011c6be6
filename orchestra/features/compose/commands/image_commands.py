"""Implements `orchestra compose pull` and `orchestra compose build`. Neither changes a running service."""

import asyncio
from dataclasses import replace

from orchestra.base.errors import Reported
from orchestra.cli.local.on_demand import ensure_cluster
from orchestra.cli.session import Session
from orchestra.features.compose.commands.facts import read_target
from orchestra.features.compose.commands.images import check_image_names
from orchestra.features.compose.commands.node_images import NodeImages, PullFailure, digest_of
from orchestra.features.compose.commands.projects import (
    DeployedProject,
    namespace_for,
    progress_of,
    read_with_selection,
    with_dependencies,
)
from orchestra.features.compose.conversion.builds import ImageBuild, image_name, plan_builds


async def run_pull(session: Session) -> int:
    options = session.options
    project, named = read_with_selection(session, session.arguments)
    defined = project.model["services"]
    services = (with_dependencies(project, named) if options.include_deps else named) or list(defined)
    check_image_names(project, services)
    await ensure_cluster(session, out=session.err)
    progress = progress_of(session, is_quiet=options.quiet)
    deployed = DeployedProject(session.client, project.name, namespace_for(session, project.name))
    nodes = NodeImages(deployed, await read_target(deployed), progress)
    built_names = {plan.name for plan in plan_builds(project)}
    digests = {}
    errors = []

    async def pull(service: str) -> None:
        model = defined[service]
        name = image_name(project, service)
        is_buildable = name in built_names
        is_excluded = model.get("pull_policy") in ("never", "build") or (
            is_buildable and options.ignore_buildable
        )
        if "image" not in model or is_excluded:
            progress.say(
                f"Image {name}  Skipped: {'it is built' if is_buildable else 'its pull_policy is never'}"
            )
            return
        if options.policy == "missing" and await nodes.find(service, name) is not None:
            progress.say(f"Image {name}  Skipped: a node has it")
            return
        try:
            digests[name] = digest_of((await nodes.pull(service, name)).id)
        except PullFailure as failure:
            problem = project.problem(("services", service, "image"), f"cannot pull {name}: {failure}")
            if is_buildable or options.ignore_pull_failures:
                progress.clear()
                session.warn(f"warning: {problem}")
            else:
                errors.append(f"error: {problem}")
            return
        running = {digest_of(each.status.imageID) for each in nodes.containers(service)} - {""}
        news = f": `orchestra compose up -d` updates {service}" if running - {digests[name]} else ""
        progress.say(f"Image {name}  Pulled{news}")

    await asyncio.gather(*map(pull, services))
    progress.clear()
    await nodes.record_digests(digests)
    if errors:
        raise Reported(errors)
    return 0


async def run_build(session: Session) -> int:
    from orchestra.features.compose.commands.builds import open_builds

    options = session.options
    project, named = read_with_selection(session, session.arguments)
    plans = plan_builds(project, with_dependencies(project, named) if options.with_dependencies else named)
    if not plans:
        session.warn("warning: no service has `build`")
        return 0
    check_image_names(project, [plan.service for plan in plans])
    await ensure_cluster(session, out=session.err)
    progress = progress_of(session, is_quiet=options.quiet)
    async with open_builds(session, session.client, project, progress, is_quiet=options.quiet) as builds:
        for plan in plans:
            await builds.build(_with_flags(session, plan))
    return 0


def _with_flags(session: Session, plan: ImageBuild) -> ImageBuild:
    options = session.options
    build = plan.build.copy()
    arguments = dict(build.get("args", {}))
    for text in options.build_arg:
        name, has_value, value = text.partition("=")
        arguments[name] = value if has_value else None
    build["args"] = arguments
    if options.no_cache:
        build["no_cache"] = True
    if options.pull:
        build["pull"] = True
    if options.ssh:
        build["ssh"] = [*build.get("ssh", ()), *options.ssh]
    return replace(plan, build=build)
