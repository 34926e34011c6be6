"""The table of the features' gRPC services, and their other parts in the API."""

from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.api.grpc.server import GrpcApi
from orchestra.apiserver import ObjectStore
from orchestra.features.backups.api.setup import BackupsApi
from orchestra.features.chaos.api import FAULT_HOLDERS, FAULTS, FaultsService
from orchestra.features.diagnosis.api.service import INSIGHT, Insight, check_extensions
from orchestra.features.maintenance.api import DRAINS, DrainsService
from orchestra.features.mesh.api import SITES, SitesService
from orchestra.features.registry.api.service import RegistryService
from orchestra.pb import api_v1_pb2 as api

if TYPE_CHECKING:
    from orchestra.pb import networking


class FeatureServices:
    """Adds the features' services to a server, before it starts. The server's guard checks their calls.

    `registry` is None if this master stores no images.
    """

    def __init__(self, server: GrpcApi, registry: RegistryService | None = None) -> None:
        self.server = server
        objects = server.store
        agents = server.agents
        forwarding = server.forwarding
        server.cluster.home_root = partial(_home_root, objects)
        server.cluster.check_extensions = partial(check_extensions, objects)
        self.insight = Insight(objects, forwarding)
        server.add(INSIGHT, self.insight)
        self.backups = BackupsApi(server, registry)
        self.sites = SitesService(agents, forwarding)
        server.add(SITES, self.sites)
        self.drains = DrainsService(forwarding)
        server.add(DRAINS, self.drains)
        self.faults = FaultsService(objects, agents, forwarding, server.info, server.members)
        server.add(FAULTS, self.faults)
        server.add(FAULT_HOLDERS, self.faults)


def ingress_warnings(ingress: "networking.Ingress") -> list[str]:
    from orchestra.features.ingress.model.annotations.parsing import messages_for_author

    return messages_for_author(ingress)


async def _home_root(objects: ObjectStore) -> api.HomeRootResponse:
    await import_in_thread("orchestra.features.ingress.control.certificates.ca_secrets")
    from orchestra.features.ingress.control.certificates.ca_secrets import home_authority

    # `home_authority` creates the CA's Secret if it is missing. That is the master's own write, so it uses a
    # store without the admission plugins that check the API caller.
    return api.HomeRootResponse(certificate=(await home_authority(objects.guarded(guards=()))).root)
