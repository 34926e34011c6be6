"""Encodes a pod without what differs between the pods of one template and does not concern the scheduler.

The encoding is the key under which a pod's shape is remembered. Protobuf makes it without any Python code, by
reading the pod as a message type that lacks those fields. That is several times quicker than reading a shape.
"""

from typing import Any, Final

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

from orchestra.pb import core

# For each of these messages, the fields that stay.
_KEPT_FIELDS: Final = {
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
_DROPPED_FIELDS: Final = {
    "Pod": (),
    "PodSpec": ("nodeName", "hostname"),
    "Container": ("command", "args", "env", "volumeMounts"),
}


def _add_excerpt_type(message: Any, file: FileDescriptorProto) -> None:
    """Adds the excerpt of a message type to a file, and those of its parts."""
    if any(each.name == message.name for each in file.message_type):
        return
    excerpt_type = file.message_type.add(name=message.name)
    for field in message.fields:
        is_kept = field.name in _KEPT_FIELDS[message.name] if message.name in _KEPT_FIELDS else True
        if not is_kept or field.name in _DROPPED_FIELDS.get(message.name, ()):
            continue
        copied = excerpt_type.field.add(name=field.name, number=field.number, type=field.type)
        # A repeated field keeps whatever it is given, also the one value of a singular field.
        copied.label = FieldDescriptorProto.LABEL_REPEATED
        if field.message_type is None:
            continue
        if field.message_type.name in (*_KEPT_FIELDS, *_DROPPED_FIELDS):
            copied.type_name = field.message_type.name
            _add_excerpt_type(field.message_type, file)
        else:
            copied.type = FieldDescriptorProto.TYPE_BYTES


def _excerpt_type() -> Any:
    file = FileDescriptorProto(name="excerpts")
    pool = descriptor_pool.DescriptorPool()
    _add_excerpt_type(core.Pod.DESCRIPTOR, file)
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Pod"))


_EXCERPT: Final = _excerpt_type()


def excerpt_of(pod: core.Pod) -> bytes:
    """Returns the encoding of a Pod that has all that the pod's shape depends on."""
    excerpt = _EXCERPT.FromString(pod.SerializeToString())
    excerpt.DiscardUnknownFields()
    encoded: bytes = excerpt.SerializeToString()
    return encoded
