"""The messages between a master and its child process that converts a pasted Compose file.

1. The master sends a `PlanRequest`.
2. The child loads the project, and sends a `Query`. If loading fails, it sends an empty line instead.
3. After a `Query`, the master sends `ClusterFacts`.
4. The child sends a `Plan`, and exits.

The master's messages are pickled. The child has handled a user's text, so its messages are lines of JSON.
"""

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple, NotRequired, TypedDict


class ImageSettings(TypedDict):
    """The response of POST /compose/v1/image. It has the fields of `ImageFacts`, and the image's digest."""

    volumes: list[str]
    ports: list[str]
    health_test: list[str]
    digest: NotRequired[str]


class PlanRequest(NamedTuple):
    """The HTTP request. `namespace` is a query parameter, and the body has the other fields as JSON."""

    # The texts of compose.yaml and of .env.
    compose: str = ""
    env: str = ""
    # The name of a project whose texts give it none.
    name: str = ""
    # The options -n, --remove-orphans and --start-empty of `orchestra compose up`.
    namespace: str = ""
    remove_orphans: bool = False
    start_empty: bool = False
    # Random text for the names of new Secrets. Two plans are equal only if their requests have the same salt.
    # If it is "", the child process chooses one.
    salt: str = ""
    # By reference, the settings of the images that the browser has asked for. None means that an image cannot
    # be read, so that its service cannot be deployed.
    images: Mapping[str, ImageSettings | None] = {}


class Query(TypedDict):
    """Says which objects the conversion needs. The master lists them only as far as the user may."""

    namespace: str
    # The names of the kinds whose objects in the namespace are needed.
    kinds_inside: list[str]
    # The kinds whose objects are needed wherever they are, if they match the label selector.
    kinds_outside: list[str]
    selector: str


class ClusterFacts(NamedTuple):
    """The answer to a `Query`."""

    # The kind's name and the protobuf bytes of each object. The Nodes are among them.
    objects: Sequence[tuple[str, bytes]]
    cluster_domain: str


class PlanNote(TypedDict):
    """An error, a warning or a piece of information for the user."""

    level: str
    # "compose.yaml", ".env", or "" if the note is about no file.
    file: str
    # It counts from 1, and is 0 if the note is about no line.
    line: int
    message: str
    # The field of the PlanRequest that has to be changed, if it is not a text.
    field: NotRequired[str]


class PlanStep(TypedDict):
    """One write. An object that is `unchanged` is applied too, in case the comparison has missed a field."""

    verb: Literal["create", "update", "unchanged", "start", "delete"]
    # A manifest. For a deletion it has only the kind, the name and the uid.
    object: dict[str, object]
    # Only for "start", which updates a workload that `orchestra compose stop` has stopped: the merge patch to
    # send after applying the object.
    patch: NotRequired[dict[str, object]]
    # For a workload with stopped containers: the merge patches to send to it before applying it, and to its
    # pods and Services afterwards. Each has `object`, with the kind and the name, and `patch`.
    patches_before: NotRequired[list[dict[str, object]]]
    patches_after: NotRequired[list[dict[str, object]]]


class Plan(TypedDict):
    """The body of the HTTP response. If a note is an error, the three lists of steps are empty."""

    # Both are "" if the project cannot be loaded.
    project: str
    namespace: str
    # Whether the cluster has this project already, if only its volumes.
    exists: bool
    # The services that it has now.
    deployed_services: list[str]
    notes: list[PlanNote]
    # The services that are deployed, but are not in the file any more.
    orphans: list[str]
    # Whether a service would start empty in place of its data, which is an error without `start_empty`.
    leaves_data: bool
    # The references of the project's images that `PlanRequest.images` lacks. Until these have been read, the
    # plan has no claims for their VOLUMEs, except for claims that exist already.
    unread_images: list[str]
    # The unread images that must not be pulled.
    unpulled_images: list[str]
    # These objects and their pods must be gone before anything is applied.
    delete_before: list[PlanStep]
    apply: list[PlanStep]
    delete_after: list[PlanStep]
