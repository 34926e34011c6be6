"""The Common Expression Language (CEL) with Kubernetes' functions and costs, evaluated on plain JSON values.

It runs the validation rules of custom resources, admission policies and match conditions.

    self_type = cel.type_of_schema(schema)
    program = cel.Environment({"self": self_type}).compile("self.replicas <= self.max")
    program.evaluate({"self": {"replicas": 1, "max": 3}}, cel.CostBudget())

Start reading at `environment.py`. `compiler/` turns an expression into a Python function, and `library/` has
the functions that expressions can call. These two packages are imported by the first call of `compile`, and
RE2 by the first regular expression.

All but RE2 is our own code, because no Python library limits the cost of an evaluation, or checks types
against an OpenAPI schema.
"""

from orchestra.objects.cel.authorizer import (
    AUTHORIZER,
    RESOURCE_CHECK,
    AccessCheck,
    AccessDecision,
    Authorizer,
)
from orchestra.objects.cel.budget import CALL_COST_MAX, QUICK_COST, REQUEST_COST_MAX, CostBudget
from orchestra.objects.cel.environment import Environment, Program
from orchestra.objects.cel.errors import CompileError, CostLimitExceeded, EvalError, OutOfBudget
from orchestra.objects.cel.extensions import Extension
from orchestra.objects.cel.schema_types import REQUEST_BYTES_MAX, SchemaType, escape, type_of_schema
from orchestra.objects.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    INT,
    JSON_PATCH,
    NULL,
    OBJECT,
    STRING,
    TIMESTAMP,
    UINT,
    CelType,
    list_of,
    map_of,
    object_type,
    optional_of,
)
from orchestra.objects.cel.values import NONE, Initialized, Lazy, Optional

__all__ = [
    "AUTHORIZER", "BOOL", "BYTES", "CALL_COST_MAX", "DOUBLE", "DURATION", "DYN", "INT", "JSON_PATCH", "NONE",
    "NULL", "OBJECT", "QUICK_COST", "REQUEST_BYTES_MAX", "REQUEST_COST_MAX", "RESOURCE_CHECK", "STRING",
    "TIMESTAMP", "UINT",
    "AccessCheck", "AccessDecision", "Authorizer", "CelType", "CompileError", "CostBudget",
    "CostLimitExceeded", "Environment", "EvalError", "Extension", "Initialized", "Lazy", "Optional",
    "OutOfBudget", "Program", "SchemaType",
    "escape", "list_of", "map_of", "object_type", "optional_of", "type_of_schema",
]  # fmt: skip
