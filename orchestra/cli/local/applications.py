"""Reads the applications that `orchestra up` is given with -f, and deploys them once its cluster runs.

The files are read before the cluster starts, so that a mistake in them costs no start.
"""

from typing import TYPE_CHECKING, Protocol, cast

from orchestra.base.errors import Reported
from orchestra.cli.config import DEFAULT_NAMESPACE
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.resources.sources import is_chart
from orchestra.cli.session import Session
from orchestra.hosts.local.records import ClusterRecord
from orchestra.hosts.local.running import deploy, wait_until_served
from orchestra.objects.kinds import SERVICE, kind_of
from orchestra.objects.network import gateways

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestra.cli.charts import Chart
    from orchestra.cli.resources.files import LoadedManifests
    from orchestra.client import Client
    from orchestra.objects.kinds.served import CustomKind
    from orchestra.pb import core


class Deployable(Protocol):
    """What `up` runs: manifests and charts, or a Compose project."""

    # Whether -f has named anything.
    are_given: bool
    # The values of the cluster's flags that suit it, for a cluster that has never started.
    cluster_defaults: dict[str, str]

    async def deploy(
        self, client: "Client", cluster: ClusterRecord, progress: ProgressPrinter
    ) -> "list[core.Service]":
        """Applies it, and waits until it is ready. Returns the Services that may get a name in localhost."""


class Applications:
    """The applications of one `up` command. The constructor raises OrchestraError for errors in the files."""

    def __init__(self, session: Session) -> None:
        self._session = session
        options = session.options
        self.are_given = bool(options.filename)
        self.cluster_defaults: dict[str, str] = {}
        self._loaded: LoadedManifests | None = None
        self._charts: list[Chart] = []
        if chart_paths := [name for name in options.filename if is_chart(name)]:
            from orchestra.cli.charts import read_chart

            self._charts = [read_chart(path) for path in chart_paths]
        names = [name for name in options.filename if name not in chart_paths]
        if not names:
            return
        from orchestra.cli.resources.files import load

        # With `custom`, objects of unknown kinds are loaded as dictionaries, which `_resolve` replaces.
        self._loaded = load(names, recursive=options.recursive, custom=True)
        session.warn_all(self._loaded.warnings)
        # A cluster with a persistent data directory may have CustomResourceDefinitions of its own, and every
        # cluster serves the Gateway API.
        may_define_kinds = options.detach or options.data_dir or self._has_unknown_kinds(f"{gateways.GROUP}/")
        if not (may_define_kinds and self._has_unknown_kinds()):
            self._resolve(self._loaded, served_kinds=())
        elif self._loaded.problems:
            raise Reported(self._loaded.problems)

    def _has_unknown_kinds(self, api_version_prefix: str = "") -> bool:
        objects = () if self._loaded is None else self._loaded.objects
        return any(
            isinstance(obj, dict) and obj["apiVersion"].startswith(api_version_prefix) for obj in objects
        )

    def _resolve(self, loaded: "LoadedManifests", served_kinds: "Sequence[CustomKind]") -> None:
        """Parses the custom objects, and sets the objects' namespaces. Raises: Reported."""
        from orchestra.cli.resources.custom import defined_kinds, resolve_custom_objects
        from orchestra.cli.resources.files import set_namespaces

        kinds = [*defined_kinds(loaded), *served_kinds]
        resolve_custom_objects(loaded, kinds, remedy="add its CustomResourceDefinition to the files")
        if loaded.problems:
            raise Reported(loaded.problems)
        set_namespaces(loaded.objects, self._namespace, self._session.settings.is_namespace_explicit)

    @property
    def _namespace(self) -> str:
        # Only the flag -n counts. The user's configured default namespace is meant for some other cluster.
        settings = self._session.settings
        return settings.namespace if settings.is_namespace_explicit else DEFAULT_NAMESPACE

    async def deploy(
        self, client: "Client", cluster: ClusterRecord, progress: ProgressPrinter
    ) -> "list[core.Service]":
        """Applies the manifests and the charts, and waits until they are ready. Returns their Services."""
        services = await self._deploy_manifests(client, cluster, progress)
        for chart in self._charts:
            services += await self._deploy_chart(chart, client, cluster, progress)
        return services

    async def _deploy_chart(
        self, chart: "Chart", client: "Client", cluster: ClusterRecord, progress: ProgressPrinter
    ) -> "list[core.Service]":
        from orchestra.cli.charts import install_chart, release_objects
        from orchestra.client import Credentials

        progress.show(f"helm installs {chart.name}")
        progress.say(await install_chart(chart, client, Credentials(), self._namespace, progress.say))
        objects = await release_objects(client, chart.name, self._namespace)
        seconds = self._session.options.timeout
        await wait_until_served(client, cluster, objects, progress.show, progress.say, seconds)
        return [cast("core.Service", obj) for obj in objects if kind_of(obj) is SERVICE]

    async def _deploy_manifests(
        self, client: "Client", cluster: ClusterRecord, progress: ProgressPrinter
    ) -> "list[core.Service]":
        if self._loaded is None:
            return []
        from orchestra.cli.resources.files import namespaces_first
        from orchestra.objects.kinds.served import CustomKind

        if self._has_unknown_kinds():
            self._resolve(self._loaded, [*map(CustomKind, await client.kinds(only_custom=True))])
        objects = namespaces_first(self._loaded.objects)
        seconds = self._session.options.timeout
        return await deploy(
            client, cluster, objects, self._loaded.manifests, progress.show, progress.say, seconds
        )
