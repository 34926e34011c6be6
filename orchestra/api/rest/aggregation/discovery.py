"""Merges aggregated APIs into a master's API discovery. It does no I/O."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from orchestra.api.rest.calls import RestRoute
from orchestra.objects.aggregation import DiscoveredResource, is_proxied, priorities
from orchestra.objects.kinds.registry import GROUP_ORDER, version_rank

if TYPE_CHECKING:
    from orchestra.pb import apiregistration

# Routes by group name and then by version. The value is None for a version that an extension server serves.
MergedGroups = Mapping[str, Mapping[str, Sequence[RestRoute] | None]]


def merge_groups(
    local_groups: MergedGroups,
    services: "Mapping[str, apiregistration.APIService]",
    only_group: str | None = None,
) -> MergedGroups:
    """Adds the aggregated APIs to the master's own groups, and sorts groups and versions by priority.

    `services` are all APIServices by name. If `only_group` is set, aggregated APIs of other groups are
    omitted.
    """
    groups = {name: dict(versions) for name, versions in local_groups.items()}
    # `is_proxied` is false for the metrics API while that API's server is unavailable, because the master
    # then serves it itself.
    for spec in (each.spec for each in services.values() if is_proxied(each)):
        if only_group in (None, spec.group):
            groups.setdefault(spec.group, {})[spec.version] = None

    def group_rank(name: str) -> tuple[int, int, str]:
        """Sorts by highest priority first, then by GROUP_ORDER (unlisted groups last), then by name."""
        highest = max(priorities(f"{version}.{name}", services)[0] for version in groups[name])
        return -highest, (*GROUP_ORDER, name).index(name), name

    def sorted_versions(name: str) -> list[str]:
        def version_key(version: str) -> tuple[object, ...]:
            _, version_priority = priorities(f"{version}.{name}", services)
            return -version_priority, version_rank(version), version

        return sorted(groups[name], key=version_key)

    return {
        name: {version: groups[name][version] for version in sorted_versions(name)}
        for name in sorted(groups, key=group_rank)
    }


def version_discovery(version: str, discovered: Sequence[DiscoveredResource]) -> dict[str, Any]:
    """Converts the resources of an extension server's APIResourceList to an APIVersionDiscovery."""
    resources: dict[str, dict[str, Any]] = {}
    for each in discovered:
        plural, _, subresource = each.name.partition("/")
        # A server may list a subresource without its resource. Clients skip a resource that has no kind.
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
        common_fields = {
            "responseKind": {"group": each.group, "version": each.version, "kind": each.kind},
            "verbs": list(each.verbs),
        }
        if subresource:
            resource.setdefault("subresources", []).append({"subresource": subresource, **common_fields})
        else:
            aliases = {"shortNames": each.short_names, "categories": each.categories}
            resource |= {"singularResource": each.singular, **common_fields}
            resource |= {key: list(names) for key, names in aliases.items() if names}
    return {"version": version, "resources": list(resources.values()), "freshness": "Current"}
