"""Encodes a pod without what differs between the pods of one template and does not concern the scheduler.

The encoding is the key under which a pod's shape is remembered. Protobuf makes it without any Python code, by
reading the pod as a message type that lacks those fields. That is several times quicker than reading a shape.
"""

from typing import Any, Final

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

from orchestra.pb import core

# For each of these messages, the fields that stay.
_ONLY: Final = {
    "ObjectMeta": ("namespace", "labels", "annotations", "ownerReferences", "deletionTimestamp"),
    "OwnerReference": ("uid", "controller"),
    "Time": (),
    "Volume": ("volumeSource",),
    "VolumeSource": ("image",),
    "PodStatus": ("qosClass", "conditions", "containerStatuses", "initContainerStatuses"),
    "PodCondition": ("type", "reason"),
    "ContainerStatus": ("name", "allocatedResources", "resources"),
}
# For each of these, the fields that go. Other messages stay whole.
_WITHOUT: Final = {
    "Pod": (),
    "PodSpec": ("nodeName", "hostname"),
    "Container": ("command", "args", "env", "volumeMounts"),
}


def _describe(message: Any, file: FileDescriptorProto) -> None:
    """Adds the excerpt of a message type to a file, and those of its parts."""
    if any(each.name == message.name for each in file.message_type):
        return
    described = file.message_type.add(name=message.name)
    for field in message.fields:
        is_kept = field.name in _ONLY[message.name] if message.name in _ONLY else True
        if not is_kept or field.name in _WITHOUT.get(message.name, ()):
            continue
        own = described.field.add(name=field.name, number=field.number, type=field.type)
        # A repeated field keeps whatever it is given, also the one value of a singular field.
        own.label = FieldDescriptorProto.LABEL_REPEATED
        if field.message_type is None:
            continue
        if field.message_type.name in (*_ONLY, *_WITHOUT):
            own.type_name = field.message_type.name
            _describe(field.message_type, file)
        else:
            own.type = FieldDescriptorProto.TYPE_BYTES


def _excerpt_type() -> Any:
    file = FileDescriptorProto(name="excerpts")
    pool = descriptor_pool.DescriptorPool()
    _describe(core.Pod.DESCRIPTOR, file)
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Pod"))


_EXCERPT: Final = _excerpt_type()


def excerpt_of(pod: core.Pod) -> bytes:
    """Returns the encoding of a Pod that has all that the pod's shape depends on."""
    excerpt = _EXCERPT.FromString(pod.SerializeToString())
    excerpt.DiscardUnknownFields()
    encoded: bytes = excerpt.SerializeToString()
    return encoded
