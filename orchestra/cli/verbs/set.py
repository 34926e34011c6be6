"""Implements `orchestra set image`, `resources`, `selector` and `serviceaccount`, which work like kubectl's.

Each subcommand defines a function that changes an object in place, and passes it to `change_all`.
"""

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.names import object_name
from orchestra.cli.resources.from_flags import parse_key_values
from orchestra.cli.resources.set_commands import (
    CONTAINERS,
    FLAGS,
    TARGETS_USAGE,
    change_all,
    containers_of,
    pod_spec_of,
)
from orchestra.cli.session import Session
from orchestra.cli.verbs.label import split_names_and_edits
from orchestra.cli.verbs.set_env import SET_ENV_COMMAND
from orchestra.objects.kinds import SERVICE, ApiObject
from orchestra.objects.quantity import parse_quantity
from orchestra.objects.selectors import parse_label_selector


async def _set_image(session: Session) -> int:
    object_arguments, edits = split_names_and_edits(session.arguments, noun="container")
    if edits.remove or not edits.set or not all(edits.set.values()):
        raise UsageError("name each image as CONTAINER=IMAGE, or as '*=IMAGE' for all containers")
    if "*" in edits.set and len(edits.set) > 1:
        raise UsageError("* names all containers: leave out the others")

    def change(obj: ApiObject) -> None:
        for name, image in edits.set.items():
            for container in containers_of(obj, name):
                container.image = image

    return await change_all(session, object_arguments, change, action="image updated")


def _parse_quantities(text: str, flag: str) -> dict[str, str | None]:
    """Parses `cpu=1,memory=0` into quantities by resource. A 0 becomes None, which means removal."""
    try:
        pairs = parse_key_values(text, flag).items()
        return {name: value if parse_quantity(value).nanos else None for name, value in pairs}
    except ValueError as error:
        raise UsageError(f"invalid {flag}: {error}") from None


async def _set_resources(session: Session) -> int:
    options = session.options
    wanted = {
        field: _parse_quantities(getattr(options, field), f"--{field}") for field in ("limits", "requests")
    }
    if not any(wanted.values()):
        raise UsageError("--limits or --requests is required, such as --limits=cpu=200m,memory=512Mi")

    def change(obj: ApiObject) -> None:
        for container in containers_of(obj, options.containers):
            for field, amounts in wanted.items():
                quantities = getattr(container.resources, field)
                for name, amount in amounts.items():
                    if amount is not None:
                        quantities[name].string = amount
                    elif name in quantities:
                        del quantities[name]

    return await change_all(session, session.arguments, change, action="resource requirements updated")


def _split_last_argument(session: Session, description: str) -> tuple[list[str], str]:
    """Splits the arguments into those that name objects, and the last one, which is the new value."""
    if len(session.arguments) < (1 if session.options.filename else 2) or not session.arguments[-1].strip():
        raise UsageError(f"name the resources, then {description}")
    return session.arguments[:-1], session.arguments[-1]


async def _set_selector(session: Session) -> int:
    object_arguments, text = _split_last_argument(session, "the selector")
    selector = parse_label_selector(text)
    labels = selector.exact()
    if len(labels) != len(selector.requirements):
        raise UsageError(f'a service selects by KEY=VALUE only, each key once: "{text}"')

    def change(obj: ApiObject) -> None:
        if not isinstance(obj, SERVICE.message):
            raise OrchestraError(f"{object_name(obj)}: set selector is for services")
        obj.spec.selector.clear()
        obj.spec.selector.update(labels)

    return await change_all(session, object_arguments, change, action="selector updated")


async def _set_service_account(session: Session) -> int:
    object_arguments, account = _split_last_argument(session, "the service account")

    def change(obj: ApiObject) -> None:
        pod_spec_of(obj).serviceAccountName = account

    return await change_all(session, object_arguments, change, action="serviceaccount updated")


_SERVICE_ACCOUNT = Command(
    "set serviceaccount",
    "Update the service account of a pod template.",
    f"{TARGETS_USAGE} SERVICE_ACCOUNT [options]",
    FLAGS,
    "orchestra set serviceaccount deploy/web reader",
    _set_service_account,
)
COMMANDS = (
    Command(
        "set",
        "Change one setting of workloads or services. A change of a pod template starts a rollout.",
        "SUBCOMMAND [options]",
        examples="orchestra set image deploy/web web=nginx:1.27\norchestra set env ds/exporter LEVEL=debug",
        commands=(
            SET_ENV_COMMAND,
            Command(
                "set image",
                "Update the images of a pod or a pod template.",
                f"{TARGETS_USAGE} CONTAINER_1=IMAGE_1 ... CONTAINER_N=IMAGE_N [options]",
                FLAGS,
                """
                # One container, or all
                orchestra set image deploy/web web=nginx:1.27
                orchestra set image ds/exporter '*=exporter:2'
                # Print a changed manifest, without a cluster
                orchestra set image -f web.yaml web=nginx:1.27 --local -o yaml
                """,
                _set_image,
            ),
            Command(
                "set resources",
                "Update the requests and limits of a pod template.",
                f"{TARGETS_USAGE} [--limits=LIMITS] [--requests=REQUESTS] [options]",
                (
                    *FLAGS,
                    CONTAINERS,
                    Flag("limits", "The limits, such as cpu=200m,memory=512Mi. 0 removes a limit."),
                    Flag("requests", "The requests, such as cpu=100m,memory=256Mi. 0 removes a request."),
                ),
                "orchestra set resources deploy/web -c web --limits=cpu=200m,memory=512Mi",
                _set_resources,
            ),
            Command(
                "set selector",
                "Replace the selector of a service.",
                f"{TARGETS_USAGE} KEY_1=VAL_1,...,KEY_N=VAL_N [options]",
                (*FLAGS, Flag("resource-version", "Change the service only if this is its resourceVersion.")),
                "orchestra set selector svc/web app=web,colour=green",
                _set_selector,
            ),
            _SERVICE_ACCOUNT,
            _SERVICE_ACCOUNT._replace(name="set sa", summary="Short for serviceaccount."),
        ),
    ),
)
