"""Field documentation for the keywords in the schema of a CustomResourceDefinition.

`orchestra explain` and the OpenAPI documents show these texts. The outer keys are the names of Kubernetes API
types, and the inner keys are their fields. The inner key "" describes the type itself.
"""

_UNSUPPORTED = "A JSON Schema keyword that CustomResourceDefinitions do not support."

SCHEMA_DOCS = {
    "JSONSchemaProps": {
        "": "A schema in OpenAPI 3.0, with Kubernetes' extensions.",
        **dict.fromkeys(
            ("$ref", "$schema", "additionalItems", "definitions", "dependencies", "id", "patternProperties"),
            _UNSUPPORTED,
        ),
        "additionalProperties": "The schema of the values of a map.",
        "allOf": "The value must satisfy all of these schemas.",
        "anyOf": "The value must satisfy at least one of these schemas.",
        "default": "The value of the field if an object leaves it out.",
        "description": "What the value means. `explain` shows it.",
        "enum": "The values that are allowed.",
        "example": "An example value.",
        "exclusiveMaximum": "Whether the maximum itself is refused.",
        "exclusiveMinimum": "Whether the minimum itself is refused.",
        "externalDocs": "Where to read more about the value.",
        "format": "The format of the value, such as date-time or uuid. Unknown formats are not checked.",
        "items": "The schema of the items of a list.",
        "maxItems": "The maximum number of items in a list.",
        "maxLength": "The maximum length of a string, in characters.",
        "maxProperties": "The maximum number of fields in an object.",
        "maximum": "The largest number that is allowed.",
        "minItems": "The minimum number of items in a list.",
        "minLength": "The minimum length of a string, in characters.",
        "minProperties": "The minimum number of fields in an object.",
        "minimum": "The smallest number that is allowed.",
        "multipleOf": "A number must be a multiple of this one.",
        "not": "The value must not satisfy this schema.",
        "nullable": "Whether null is kept. Otherwise it is pruned.",
        "oneOf": "The value must satisfy exactly one of these schemas.",
        "pattern": "A regular expression in RE2's syntax that a string must match.",
        "properties": "The schemas of the fields of an object.",
        "required": "The fields that an object must have.",
        "title": "A short name for the value.",
        "type": "One of array, boolean, integer, number, object and string.",
        "uniqueItems": "Must be false. The list type `set` makes items unique.",
        "x-kubernetes-embedded-resource": "Whether the value has apiVersion, kind and metadata.",
        "x-kubernetes-int-or-string": "Whether the value is an integer or a string.",
        "x-kubernetes-list-map-keys": "The fields that identify an item of a list of the type `map`.",
        "x-kubernetes-list-type": "How server-side apply merges a list: atomic, set or map.",
        "x-kubernetes-map-type": "How server-side apply merges an object: granular or atomic.",
        "x-kubernetes-preserve-unknown-fields": "Whether fields without a schema are kept.",
        "x-kubernetes-validations": "Rules in CEL that the value must satisfy.",
    },
    "ExternalDocumentation": {
        "": "Where to read more about a value.",
        "description": "What the page is about.",
        "url": "The address of the page.",
    },
    "ValidationRule": {
        "": "A rule in CEL that a value must satisfy.",
        "fieldPath": "The relative path of the field at which a failure is reported, such as .size.",
        "message": "The error message if the rule fails.",
        "messageExpression": "A CEL expression that computes the error message.",
        "optionalOldSelf": "Whether the rule also runs if there is no old value. `oldSelf` then has CEL's "
        "optional type.",
        "reason": "The reason for a failure. The default is FieldValueInvalid.",
        "rule": "An expression that must be true. `self` is the value, and `oldSelf` is the value before an "
        "update.",
    },
    "JSON": {"": "Any JSON value."},
    "JSONSchemaPropsOrArray": {"": "A schema, or a list of them."},
    "JSONSchemaPropsOrBool": {"": "A schema, or true or false."},
    "JSONSchemaPropsOrStringArray": {"": "A schema, or a list of names."},
}
