"""Translates the `build` section of a Compose service into options for docker, podman or buildah.

Each key is applied, or else reported with the reason. The module does no I/O.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.containers import looks_secret
from orchestra.features.compose.model.build import Build
from orchestra.features.compose.project import Project
from orchestra.features.registry.building.dockerfiles import Builder

# The variables through which the builder gets secrets whose source is a variable begin with this.
_SECRET_VARIABLE_PREFIX: Final = "ORCHESTRA_BUILD_SECRET_"
# The variables that would change what the builder itself does.
_BUILDER_VARIABLE: Final = re.compile(
    r"PWD|\w+_PROXY|(DOCKER|BUILDKIT|BUILDX|BUILDAH|PODMAN|CONTAINERS?|REGISTRY|SSH|LD)_\w+", re.IGNORECASE
)
_NEEDS_BUILDKIT: Final = "needs docker with the buildx plugin"
_NEEDS_MORE_THAN_CLASSIC: Final = "needs podman, buildah, or docker with the buildx plugin"


class BuilderOptions(NamedTuple):
    arguments: list[str]
    # Further variables for the builder's process.
    environment: dict[str, str]
    # For each key of `build` that is not applied, the reason.
    unapplied: dict[str, str]


def builder_options(
    build: Build, project: Project, builder: Builder, local_tags: Mapping[str, str]
) -> BuilderOptions:
    """Returns the options for one build. `local_tags` has the builder's own name of each service's image."""
    options = BuilderOptions([], {}, {})
    arguments = options.arguments
    for name, value in build.get("args", {}).items():
        # An argument without a value, here and in the environment, keeps the Dockerfile's default.
        given = project.environment.get(name) if value is None else value
        if given is not None and looks_secret(name, given) and not _BUILDER_VARIABLE.fullmatch(name):
            # Other users of the machine can read a command line. The builder looks this name up instead.
            options.environment[name] = given
            arguments.append(f"--build-arg={name}")
        elif given is not None:
            arguments.append(f"--build-arg={name}={given}")
    arguments += [f"--label={name}={value}" for name, value in build.get("labels", {}).items()]
    arguments += [f"--add-host={entry.replace('=', ':', 1)}" for entry in build.get("extra_hosts", ())]
    if "target" in build:
        arguments.append(f"--target={build['target']}")
    if build.get("network", "default") != "default":
        arguments.append(f"--network={build['network']}")
    if "shm_size" in build:
        arguments.append(f"--shm-size={build['shm_size']}")
    if build.get("no_cache"):
        arguments.append("--no-cache")
    if build.get("pull"):
        arguments.append("--pull" if builder.name == "docker" else "--pull=always")
    for name, limit in build.get("ulimits", {}).items():
        soft, hard = (
            (limit, limit) if isinstance(limit, int) else (limit.get("soft", 0), limit.get("hard", 0))
        )
        arguments.append(f"--ulimit={name}={soft}:{hard}")
    if builder.name == "docker" and not builder.has_buildx:
        for key in build.keys() & {"secrets", "ssh", "additional_contexts"}:
            options.unapplied[key] = _NEEDS_MORE_THAN_CLASSIC
    else:
        _add_mounts(options, build, project, local_tags)
    _add_buildkit_options(options, build, builder)
    if build.get("isolation", "default") != "default":
        options.unapplied["isolation"] = "is a setting of Windows containers"
    for key in build.keys() & {"provenance", "sbom"}:
        options.unapplied[key] = "is not applied: the cluster's images have no attestations"
    return options


def _add_mounts(
    options: BuilderOptions, build: Build, project: Project, local_tags: Mapping[str, str]
) -> None:
    """Adds what the build can read besides its context: secrets, SSH keys and further contexts."""
    for index, use in enumerate(build.get("secrets", ())):
        secret = project.model.get("secrets", {})[use["source"]]
        identifier = use.get("target") or use["source"]
        if "file" in secret:
            options.arguments.append(f"--secret=id={identifier},src={secret['file']}")
        elif secret.get("environment", "") in project.environment:
            variable = f"{_SECRET_VARIABLE_PREFIX}{index}"
            options.environment[variable] = project.environment[secret["environment"]]
            options.arguments.append(f"--secret=id={identifier},env={variable}")
        else:
            options.unapplied["secrets"] = f"{use['source']} has neither a file nor a variable that is set"
    options.arguments.extend(f"--ssh={entry}" for entry in build.get("ssh", ()))
    for name, source in build.get("additional_contexts", {}).items():
        service = source.removeprefix("service:")
        location = f"docker-image://{local_tags[service]}" if service != source else source
        options.arguments.append(f"--build-context={name}={location}")


def _add_buildkit_options(options: BuilderOptions, build: Build, builder: Builder) -> None:
    entitlements = [
        *build.get("entitlements", ()),
        *(["security.insecure"] if build.get("privileged") else []),
    ]
    if not builder.has_buildx:
        for key in ("cache_from", "cache_to", "no_cache_filter", "entitlements", "privileged"):
            if build.get(key):
                options.unapplied[key] = _NEEDS_BUILDKIT
        return
    options.arguments.extend(f"--cache-from={each}" for each in build.get("cache_from", ()))
    options.arguments.extend(f"--cache-to={each}" for each in build.get("cache_to", ()))
    options.arguments.extend(f"--no-cache-filter={each}" for each in build.get("no_cache_filter", ()))
    options.arguments.extend(f"--allow={each}" for each in dict.fromkeys(entitlements))
