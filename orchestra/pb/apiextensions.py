"""apiextensions.k8s.io/v1 messages: CustomResourceDefinition, and JSONSchemaProps for its OpenAPI schema."""

from orchestra.pb.apiextensions_v1_pb2 import *
from orchestra.pb.apiextensions_v1_schema_pb2 import *
