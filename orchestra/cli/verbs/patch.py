"""Implements `orchestra patch`, which works like `kubectl patch`."""

from typing import Any

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, FILENAME, KUSTOMIZE, OUTPUT, RECURSIVE, Flag
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.files import read_bytes
from orchestra.cli.resources.finding import find, request_namespace
from orchestra.cli.session import Session
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.syntax.documents import read_value
from orchestra.objects.syntax.tree import Unreadable

_PATCH_BYTES_MAX = 1 << 20


def parse_patch(text: bytes, patch_type: str) -> Any:
    """Parses a patch in JSON or YAML. `patch_type` is "strategic", "merge" or "json". Raises: UsageError."""
    if len(text) > _PATCH_BYTES_MAX:
        raise UsageError(f"the patch is larger than {_PATCH_BYTES_MAX} bytes")
    try:
        patch = read_value(text)
    except Unreadable as problem:
        raise UsageError(f"unable to parse the patch: line {problem.line}: {problem.message}") from None
    if patch_type == "json" and not isinstance(patch, list):
        raise UsageError(
            "a JSON patch is a list of operations: [{op: replace, path: /spec/replicas, value: 3}]"
        )
    if patch_type != "json" and not isinstance(patch, dict):
        raise UsageError(f"a {patch_type} patch is an object, like {{spec: {{replicas: 3}}}}")
    return patch


def patch_locally(obj: ApiObject, patch: Any, patch_type: str) -> ApiObject:
    """Returns a patched copy of an object, for --dry-run=client. Raises: ApiError for an invalid patch."""
    from orchestra.apiserver.verbs.patching import patched
    from orchestra.cli.printing.structured import manifest
    from orchestra.cli.resources.custom import custom_object
    from orchestra.objects.kinds.served import CustomKind
    from orchestra.objects.patches import json_patch, merge_patch

    kind = kind_of(obj)
    if isinstance(kind, CustomKind):
        # A custom object is patched as a dict, including metadata.managedFields, and then converted back.
        as_dict = manifest(obj, managed_fields=True)
        apply_patch = json_patch if patch_type == "json" else merge_patch
        return custom_object(kind, apply_patch(as_dict, patch))
    # A built-in kind is patched by the same function as on the server.
    result: ApiObject = patched(kind, obj, patch_type, patch)
    return result


async def _patch(session: Session) -> int:
    options = session.options
    printer = ChangePrinter(session)
    if bool(options.patch) == bool(options.patch_file):
        raise UsageError("must specify --patch or --patch-file, and not both")
    text = (
        options.patch.encode("utf-8", "surrogateescape") if options.patch else read_bytes(options.patch_file)
    )
    patch = parse_patch(text, options.type)
    found = await find(session, custom=True)
    for obj in found.objects:
        kind = kind_of(obj)
        if options.type == "strategic" and not kind.is_built_in:
            raise UsageError(f"{kind.resource} take no strategic merge patch: add --type=merge")
        if printer.is_client_dry_run:
            result = patch_locally(obj, patch, options.type)
        else:
            result = await session.client.patch(
                kind,
                request_namespace(kind, obj.metadata.namespace),
                obj.metadata.name,
                patch,
                options.type,
                subresource=options.subresource,
                dry_run=printer.is_server_dry_run,
            )
        # A dry run keeps the resourceVersion even if the patch has an effect, so it never says "no change".
        is_dry_run = printer.is_client_dry_run or printer.is_server_dry_run
        is_unchanged = not is_dry_run and result.metadata.resourceVersion == obj.metadata.resourceVersion
        printer.report(result, action="patched (no change)" if is_unchanged else "patched")
    printer.finish()
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "patch",
        "Update fields of a resource by a patch, in JSON or YAML.",
        "(-f FILE | TYPE NAME | TYPE/NAME) (-p PATCH | --patch-file FILE) [options]",
        (
            DRY_RUN,
            FIELD_MANAGER,
            FILENAME,
            OUTPUT,
            Flag("patch", "The patch, in JSON or YAML.", "p"),
            Flag("patch-file", "A file with the patch."),
            KUSTOMIZE,
            RECURSIVE,
            Flag(
                "subresource",
                "The subresource to patch: status, or resize for a pod's requests and limits.",
                choices=("status", "resize"),
            ),
            Flag(
                "type",
                "The type of the patch: strategic, merge or json. Custom objects do not support strategic.",
                default="strategic",
                choices=("json", "merge", "strategic"),
            ),
        ),
        """
        orchestra patch deploy/web -p '{"spec":{"minReadySeconds":5}}'
        orchestra patch pod web --subresource resize --type=json \\
            -p '[{"op":"replace","path":"/spec/containers/0/resources/limits/memory","value":"1Gi"}]'
        orchestra patch node n1 --type=json -p '[{"op":"remove","path":"/spec/unschedulable"}]'
        """,
        _patch,
    ),
)
