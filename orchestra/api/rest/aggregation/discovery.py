"""Puts aggregated APIs into discovery, beside the masters' own. Pure."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from orchestra.api.rest.calls import Route
from orchestra.objects.aggregation import DiscoveredResource, is_proxied, priorities
from orchestra.objects.kinds.registry import GROUP_ORDER, version_rank

if TYPE_CHECKING:
    from orchestra.pb import apiregistration

# The routes of each version of each group. A version that another server has is None.
Merged = Mapping[str, Mapping[str, Sequence[Route] | None]]


def merged(
    own: Merged, services: "Mapping[str, apiregistration.APIService]", only: str | None = None
) -> Merged:
    """Returns all groups or only one, in the order of the APIServices' priorities."""
    groups = {name: dict(versions) for name, versions in own.items()}
    for spec in (each.spec for each in services.values() if is_proxied(each)):
        if only in (None, spec.group):
            groups.setdefault(spec.group, {})[spec.version] = None

    def group_rank(name: str) -> tuple[int, int, str]:
        highest = max(priorities(f"{version}.{name}", services)[0] for version in groups[name])
        return -highest, (*GROUP_ORDER, name).index(name), name

    def versions(name: str) -> list[str]:
        return sorted(
            groups[name],
            key=lambda each: (-priorities(f"{each}.{name}", services)[1], version_rank(each), each),
        )

    return {
        name: {each: groups[name][each] for each in versions(name)} for name in sorted(groups, key=group_rank)
    }


def listed_version(version: str, listed: Sequence[DiscoveredResource]) -> dict[str, Any]:
    """Returns the APIVersionDiscovery of a server's resources."""
    resources: dict[str, dict[str, Any]] = {}
    for each in listed:
        plural, _, subresource = each.name.partition("/")
        # A server may list a subresource without its resource. Clients pass over one that has no kind.
        resource = resources.setdefault(
            plural,
            {
                "resource": plural,
                "responseKind": {"group": "", "version": "", "kind": ""},
                "scope": "Namespaced" if each.namespaced else "Cluster",
                "singularResource": "",
                "verbs": [],
            },
        )
        shared = {
            "responseKind": {"group": each.group, "version": each.version, "kind": each.kind},
            "verbs": list(each.verbs),
        }
        if subresource:
            resource.setdefault("subresources", []).append({"subresource": subresource, **shared})
        else:
            aliases = {"shortNames": each.short_names, "categories": each.categories}
            resource |= {"singularResource": each.singular, **shared}
            resource |= {key: list(names) for key, names in aliases.items() if names}
    return {"version": version, "resources": list(resources.values()), "freshness": "Current"}
