"""The warnings about what is open although nobody has asked for it. It is pure."""

from collections.abc import Iterable, Iterator

from orchestra.objects.findings.finding import Finding, abbreviate_names
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL, PROTECTED
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb


def inherited_findings(openings: Iterable[pb.Opening]) -> Iterator[Finding]:
    """Yields a warning that names what is open only because it was before an upgrade."""
    inherited = [each for each in openings if each.inherited_at]
    if not inherited:
        return
    # What the internet reaches comes first, so that a list which is cut short has it.
    inherited.sort(key=lambda each: (each.reach != pb.Opening.INTERNET, not each.namespace))
    names = list(dict.fromkeys(map(_name_of, inherited)))
    is_on_internet = inherited[0].reach == pb.Opening.INTERNET
    yield Finding(
        f"open {'to the internet ' if is_on_internet else ''}only because it was before the upgrade: "
        f"{abbreviate_names(names)}",
        "see `orchestra exposure`, keep what you need with `orchestra exposure public TYPE/NAME`, "
        "and close the rest with `orchestra exposure close-inherited`",
        is_fatal=False,
        id="exposure/inherited",
        is_quiet=not is_on_internet,
    )


def _name_of(opening: pb.Opening) -> str:
    if opening.type == pb.Opening.HOST and opening.host != "*":
        return opening.host
    if opening.type == pb.Opening.NETWORK:
        return opening.object
    owner = f"{opening.object} in {opening.namespace}" if opening.namespace else opening.object
    return f"port {opening.ports[0]} ({owner})" if opening.type == pb.Opening.PORT else owner


def misplaced_findings(pods: Iterable[core.Pod]) -> Iterator[Finding]:
    """Yields a warning about the pods on public nodes that would now be kept at home."""
    names = sorted(f"{pod.metadata.namespace}/{pod.metadata.name} on {pod.spec.nodeName}" for pod in pods)
    if names:
        yield Finding(
            f"pods that belong at home run on a public node, with their Secrets: {abbreviate_names(names)}",
            "create them again, which puts them at home, or name the node in their nodeSelector",
            is_fatal=False,
            id="exposure/misplaced-pods",
        )


def old_project_findings(workloads: Iterable[ApiObject]) -> Iterator[Finding]:
    """Yields a warning about the Compose projects that lack protections until their next `up`."""
    projects = {
        each.metadata.labels[PROJECT_LABEL]
        for each in workloads
        if PROJECT_LABEL in each.metadata.labels and PROTECTED not in each.metadata.annotations
    }
    if projects:
        yield Finding(
            "Compose projects that an older release has deployed may show viewers the values from .env, and "
            f"have open internal networks: {', '.join(sorted(projects))}",
            "run `orchestra compose up -d` for each, with all of its profiles",
            is_fatal=False,
            id="exposure/old-compose-projects",
        )
