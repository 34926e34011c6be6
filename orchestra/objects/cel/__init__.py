"""The Common Expression Language with Kubernetes' environment, on plain JSON values.

    self_type = cel.type_of_schema(schema)
    program = cel.Environment({"self": self_type}).compile("self.replicas <= self.max")
    program.evaluate({"self": {"replicas": 1, "max": 3}}, cel.Budget())

The first `compile` loads the parser and the functions, and the first pattern loads RE2. docs/cel.md says
which parts are libraries.
"""

from orchestra.objects.cel.authorizer import AUTHORIZER, RESOURCE_CHECK, AccessCheck, Authorizer, Decision
from orchestra.objects.cel.budget import CALL_COST_MAX, QUICK_COST, REQUEST_COST_MAX, Budget
from orchestra.objects.cel.environment import Environment, Program
from orchestra.objects.cel.errors import CompileError, CostLimitExceeded, EvalError, OutOfBudget
from orchestra.objects.cel.schema_types import REQUEST_BYTES_MAX, SchemaType, escape, type_of_schema
from orchestra.objects.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    INT,
    NULL,
    STRING,
    TIMESTAMP,
    UINT,
    Type,
    list_of,
    map_of,
    object_type,
    optional_of,
)
from orchestra.objects.cel.values import NONE, Lazy, Optional

__all__ = [
    "AUTHORIZER", "BOOL", "BYTES", "CALL_COST_MAX", "DOUBLE", "DURATION", "DYN", "INT", "NONE", "NULL",
    "QUICK_COST", "REQUEST_BYTES_MAX", "REQUEST_COST_MAX", "RESOURCE_CHECK", "STRING", "TIMESTAMP", "UINT",
    "AccessCheck", "Authorizer", "Budget", "CompileError", "CostLimitExceeded", "Decision", "Environment",
    "EvalError", "Lazy", "Optional", "OutOfBudget", "Program", "SchemaType", "Type",
    "escape", "list_of", "map_of", "object_type", "optional_of", "type_of_schema",
]  # fmt: skip
