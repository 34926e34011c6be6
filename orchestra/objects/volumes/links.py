"""Lets claims in several namespaces use the files of one provisioned volume.

A *link* is a PersistentVolume with the path and the node of such a volume, its *source*. It has no data of
its own, and is deleted with its claim. While a source has links, its data is neither erased, even after its
own claim is gone, nor moved. Creating a link takes the permission to create PersistentVolumes,
with which one can mount any folder of a node anyway.

Once a source's own claim has been deleted, the claim of a link *inherits* it: that claim is bound to the
source, and its link is deleted. It had all the files before, so nobody gains access to anything.
"""

from typing import Final

from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.pb import storage

# On a source: the claims of its links, as NAMESPACE/NAME, sorted and separated by commas.
SHARED_WITH: Final = "orchestra.dev/shared-with"


def sharing_claims(volume: storage.PersistentVolume) -> list[str]:
    """Returns the entries of SHARED_WITH."""
    return [each for each in volume.metadata.annotations.get(SHARED_WITH, "").split(",") if each]


def source_name(volume: storage.PersistentVolume) -> str:
    """Returns the name of the volume that has the data: a link's source, or else the volume itself."""
    return volumes.link_source(volume) or volume.metadata.name


def node_of(volume: storage.PersistentVolume) -> str:
    """Returns the node of a link or of a provisioned volume, or "" for other volumes."""
    if not volumes.link_source(volume):
        return volumes.node_of(volume)
    terms = volume.spec.nodeAffinity.required.nodeSelectorTerms
    return next((name for term in terms for field in term.matchFields for name in field.values), "")


def new_link(original: storage.PersistentVolume) -> storage.PersistentVolume:
    """Returns a link to the data of a provisioned volume or of another link. It lacks a name and a claim."""
    link = storage.PersistentVolume()
    link.metadata.annotations[volumes.LINK_TO] = source_name(original)
    link.spec.capacity["storage"].CopyFrom(original.spec.capacity["storage"])
    link.spec.accessModes.append("ReadWriteOnce")
    link.spec.persistentVolumeReclaimPolicy = "Retain"
    link.spec.persistentVolumeSource.local.path = volumes.data_path(original)
    volumes.set_node(link, node_of(original))
    return link


def following(link: storage.PersistentVolume, source: storage.PersistentVolume) -> storage.PersistentVolume:
    """Returns a copy of a link with the node and the hold of its source, which a restore changes."""
    changed = copy_of(link)
    volumes.set_node(changed, volumes.node_of(source))
    changed.metadata.annotations.pop(volumes.HOLD, None)
    if volumes.HOLD in source.metadata.annotations:
        changed.metadata.annotations[volumes.HOLD] = source.metadata.annotations[volumes.HOLD]
    return changed


def why_fixed(volume: storage.PersistentVolume) -> str:
    """Returns why a volume's data must stay in its folder, or "" if it has no links."""
    claims = sharing_claims(volume)
    return (
        f"other claims share its files, and have to be deleted first: {', '.join(claims)}" if claims else ""
    )
