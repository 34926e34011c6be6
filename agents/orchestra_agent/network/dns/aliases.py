"""An index of the DNS aliases of Services, for names that no Service has."""

from orchestra.objects.network.dns_aliases import aliases_of
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey


class AliasIndex:
    """Finds the Services that have an alias. The index is built when a query first needs it."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        self._is_built = False
        # The names of the Services with each (namespace, alias). No set is empty.
        self._owners: dict[tuple[str, str], set[str]] = {}
        # The aliases of each Service that has any.
        self._aliases: dict[ServiceKey, list[str]] = {}

    def owners(self, namespace: str, alias: str) -> list[ServiceKey]:
        """Returns the keys of the Services that have an alias, sorted. `alias` is in lower case."""
        if not self._is_built:
            self._is_built = True
            for key in self._catalog.service_keys():
                self.service_changed(key)
        return [(namespace, name) for name in sorted(self._owners.get((namespace, alias), ()))]

    def service_changed(self, key: ServiceKey) -> list[str]:
        """Updates the index for a changed Service. Returns the Service's current and former aliases."""
        if not self._is_built:
            return []
        namespace, name = key
        before = self._aliases.pop(key, [])
        for alias in before:
            self._owners[namespace, alias].remove(name)
            if not self._owners[namespace, alias]:
                del self._owners[namespace, alias]
        service = self._catalog.service(key)
        aliases = [] if service is None else aliases_of(service)
        if aliases:
            self._aliases[key] = aliases
        for alias in aliases:
            self._owners.setdefault((namespace, alias), set()).add(name)
        return before + aliases
