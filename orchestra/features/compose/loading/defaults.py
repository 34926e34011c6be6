"""Adds what Compose files leave out: default values, implied dependencies, and the names of resources.

`set_defaults` runs for the project and for each included project. `normalize` then runs once, for what
depends on the whole project.
"""

from collections.abc import Mapping
from functools import partial

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.nodes import Rewrite, rewrite
from orchestra.features.compose.loading.paths import clean_unix_path
from orchestra.features.compose.loading.scalars import as_boolean
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import Template, TreeNode

# The keys of a service whose value may be "service:NAME".
_SHARED_NAMESPACES = ("network_mode", "ipc", "pid", "uts")


def set_defaults(context: LoadContext, root: TreeNode, environment: Mapping[str, str]) -> TreeNode:
    """Adds default values, and gives variables without a value the value that they have in `environment`."""

    def inherit(node: TreeNode, path: KeyPath) -> TreeNode:
        value = environment.get(str(path[-1]))
        if node.value is not None or value is None:
            return node
        context.count_against_limits(node.location, characters=len(value))
        return node.substituted(value, f"${path[-1]}")

    changes: dict[str, Rewrite] = {
        "build": partial(_with_defaults, {"context": "."}),
        "build.args.*": inherit,
        "depends_on.*": partial(_with_defaults, {"required": True}),
        "deploy.resources.reservations.devices.[]": _with_device_count,
        "environment.*": inherit,
        "gpus.[]": _with_device_count,
        "ports.[]": partial(_with_defaults, {"mode": "ingress", "protocol": "tcp"}),
        "secrets.[]": _with_secret_target,
    }
    for pattern, change in changes.items():
        root = rewrite(context, root, f"services.*.{pattern}", change)
    return root


def _with_defaults(defaults: Mapping[str, Template], node: TreeNode, path: KeyPath) -> TreeNode:
    return node.with_defaults(defaults)


def _with_device_count(request: TreeNode, path: KeyPath) -> TreeNode:
    return request if "device_ids" in request.members else request.with_defaults({"count": "all"})


def _with_secret_target(secret: TreeNode, path: KeyPath) -> TreeNode:
    return secret.with_defaults({"target": f"/run/secrets/{secret.member('source').text}"})


def normalize(context: LoadContext, root: TreeNode, project_name: str) -> TreeNode:
    """Adds the default network, the dependencies that other keys imply, and Docker's names of resources."""

    def with_name(resource: TreeNode, path: KeyPath) -> TreeNode:
        if resource.value is None:
            resource = resource.derive({})
        is_external = as_boolean(resource.member("external").value)
        context.count_against_limits(resource.location, characters=len(project_name))
        return resource.with_defaults({"name": path[-1] if is_external else f"{project_name}_{path[-1]}"})

    root = rewrite(context, root, "services.*", partial(_normalize_service, context))
    root = rewrite(context, root, "services.*.build", _normalize_build)
    root = rewrite(context, root, "services.*.volumes.[].target", _clean_target)
    # `selection` removes this network again if no service uses it.
    root = root.with_defaults({"networks": {}})
    root = root.with_members({"networks": root.member("networks").with_defaults({"default": None})})
    for kind in ("networks", "volumes", "secrets", "configs"):
        root = rewrite(context, root, f"{kind}.*", with_name)
    return root


def _normalize_service(context: LoadContext, service: TreeNode, path: KeyPath) -> TreeNode:
    if not service.is_mapping:
        return service
    for key in ("deploy", "develop"):
        # Unlike other sections, these two may be null.
        if key in service.members and service.members[key].value is None:
            service = service.without(key)
    changes: dict[str, Template] = {}
    if service.member("pull_policy").text == "if_not_present":
        changes["pull_policy"] = service.member("pull_policy").derive("missing")

    has_networks = "networks" in service.members and service.member("networks").value != {}
    if not has_networks and "network_mode" not in service.members and "provider" not in service.members:
        changes["networks"] = {"default": None}

    implied = _implied_dependencies(service)
    if implied:
        changes["depends_on"] = service.members.get("depends_on", service.derive({})).with_defaults(implied)

    image = service.member("image")
    hooks = service.member("pre_start")
    if image.text and hooks.is_list:
        context.count_against_limits(hooks.location, characters=len(image.text) * len(hooks.items))
        changes["pre_start"] = hooks.derive([hook.with_defaults({"image": image}) for hook in hooks.items])
    return service.with_members(changes)


def _implied_dependencies(service: TreeNode) -> dict[str, TreeNode]:
    dependencies: dict[str, TreeNode] = {}

    def add(name: str, cause: TreeNode, *, restart: bool) -> None:
        settings: Template = {"condition": "service_started", "restart": restart, "required": True}
        dependencies.setdefault(name, cause.derive(settings))

    for link in service.member("links").items:
        if link.text is not None:
            add(link.text.partition(":")[0], link, restart=True)
    for key in _SHARED_NAMESPACES:
        mode = service.member(key)
        if mode.text and mode.text.startswith("service:"):
            add(mode.text.removeprefix("service:"), mode, restart=True)
    for source in service.member("volumes_from").items:
        if source.text is not None and not source.text.startswith("container:"):
            add(source.text.partition(":")[0], source, restart=False)
    return dependencies


def _normalize_build(build: TreeNode, path: KeyPath) -> TreeNode:
    if "dockerfile_inline" not in build.members:
        build = build.with_defaults({"dockerfile": "Dockerfile"})
    arguments = build.member("args")
    if not arguments.is_mapping:
        return build
    # An argument without a value keeps the default of the Dockerfile.
    with_values = {name: value for name, value in arguments.members.items() if value.value is not None}
    return build.with_members({"args": arguments.derive(with_values)})


def _clean_target(target: TreeNode, path: KeyPath) -> TreeNode:
    return target.derive(clean_unix_path(target.text)) if target.text else target
