"""The message that holds a custom resource: an object of a kind that a CustomResourceDefinition defines."""

from orchestra.pb.custom_v1_pb2 import *
