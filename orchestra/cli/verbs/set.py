"""`orchestra set` changes images, variables, resources, selectors and service accounts."""

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.words import object_name
from orchestra.cli.resources.generated import key_values
from orchestra.cli.resources.setting import CONTAINERS, FLAGS, TARGETS, change_all, containers_of, pod_spec_of
from orchestra.cli.session import Session
from orchestra.cli.verbs.label import split_words
from orchestra.cli.verbs.set_env import SET_ENV
from orchestra.objects.kinds import SERVICE, ApiObject
from orchestra.objects.quantity import parse_quantity
from orchestra.objects.selectors import parse_label_selector


async def _image(session: Session) -> int:
    named, edits = split_words(session.words, "container")
    if edits.remove or not edits.set or not all(edits.set.values()):
        raise UsageError("name each image as CONTAINER=IMAGE, or as '*=IMAGE' for all containers")
    if "*" in edits.set and len(edits.set) > 1:
        raise UsageError("* names all containers: leave out the others")

    def change(obj: ApiObject) -> None:
        for name, image in edits.set.items():
            for container in containers_of(obj, name):
                container.image = image

    return await change_all(session, named, change, "image updated")


def _amounts(text: str, flag: str) -> dict[str, str | None]:
    """Parses `cpu=1,memory=0` into quantities by resource. A 0 becomes None, which means removal."""
    try:
        pairs = key_values(text, flag).items()
        return {name: value if parse_quantity(value).nanos else None for name, value in pairs}
    except ValueError as error:
        raise UsageError(f"invalid {flag}: {error}") from None


async def _resources(session: Session) -> int:
    options = session.options
    wanted = {field: _amounts(getattr(options, field), f"--{field}") for field in ("limits", "requests")}
    if not any(wanted.values()):
        raise UsageError("--limits or --requests is required, such as --limits=cpu=200m,memory=512Mi")

    def change(obj: ApiObject) -> None:
        for container in containers_of(obj, options.containers):
            for field, amounts in wanted.items():
                held = getattr(container.resources, field)
                for name, amount in amounts.items():
                    if amount is not None:
                        held[name].string = amount
                    elif name in held:
                        del held[name]

    return await change_all(session, session.words, change, "resource requirements updated")


def _last_word(session: Session, what: str) -> tuple[list[str], str]:
    """Splits the arguments into the words that name objects, and the value that follows them."""
    if len(session.words) < (1 if session.options.filename else 2) or not session.words[-1].strip():
        raise UsageError(f"name the resources, then {what}")
    return session.words[:-1], session.words[-1]


async def _selector(session: Session) -> int:
    named, text = _last_word(session, "the selector")
    selector = parse_label_selector(text)
    labels = selector.exact()
    if len(labels) != len(selector.requirements):
        raise UsageError(f'a service selects by KEY=VALUE only, each key once: "{text}"')

    def change(obj: ApiObject) -> None:
        if not isinstance(obj, SERVICE.message):
            raise OrchestraError(f"{object_name(obj)}: set selector is for services")
        obj.spec.selector.clear()
        obj.spec.selector.update(labels)

    return await change_all(session, named, change, "selector updated")


async def _service_account(session: Session) -> int:
    named, account = _last_word(session, "the service account")

    def change(obj: ApiObject) -> None:
        pod_spec_of(obj).serviceAccountName = account

    return await change_all(session, named, change, "serviceaccount updated")


_SERVICE_ACCOUNT = Command(
    "set serviceaccount",
    "Update the service account of a pod template.",
    f"{TARGETS} SERVICE_ACCOUNT [options]",
    FLAGS,
    "orchestra set serviceaccount deploy/web reader",
    _service_account,
)
COMMANDS = (
    Command(
        "set",
        "Change one setting of workloads or services. A change of a pod template starts a rollout.",
        "SUBCOMMAND [options]",
        examples="orchestra set image deploy/web web=nginx:1.27\norchestra set env ds/exporter LEVEL=debug",
        commands=(
            SET_ENV,
            Command(
                "set image",
                "Update the images of a pod or a pod template.",
                f"{TARGETS} CONTAINER_1=IMAGE_1 ... CONTAINER_N=IMAGE_N [options]",
                FLAGS,
                """
                # One container, or all
                orchestra set image deploy/web web=nginx:1.27
                orchestra set image ds/exporter '*=exporter:2'
                # Print a changed manifest, without a cluster
                orchestra set image -f web.yaml web=nginx:1.27 --local -o yaml
                """,
                _image,
            ),
            Command(
                "set resources",
                "Update the requests and limits of a pod template.",
                f"{TARGETS} [--limits=LIMITS] [--requests=REQUESTS] [options]",
                (
                    *FLAGS,
                    CONTAINERS,
                    Flag("limits", "Such as cpu=200m,memory=512Mi. 0 removes a limit."),
                    Flag("requests", "Such as cpu=100m,memory=256Mi. 0 removes a request."),
                ),
                "orchestra set resources deploy/web -c web --limits=cpu=200m,memory=512Mi",
                _resources,
            ),
            Command(
                "set selector",
                "Replace the selector of a service.",
                f"{TARGETS} KEY_1=VAL_1,...,KEY_N=VAL_N [options]",
                (*FLAGS, Flag("resource-version", "Change the service only if this is its resourceVersion.")),
                "orchestra set selector svc/web app=web,colour=green",
                _selector,
            ),
            _SERVICE_ACCOUNT,
            _SERVICE_ACCOUNT._replace(name="set sa", summary="Short for serviceaccount."),
        ),
    ),
)
