"""A definition with most features, and its objects."""

import yaml

DEFINITION = """\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets, shortNames: [wg], categories: [all, toys]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}
    selectableFields: [{jsonPath: .spec.color}]
    additionalPrinterColumns:
    - {name: Size, type: integer, jsonPath: .spec.size}
    - {name: Fine Color, type: string, jsonPath: .spec.color, priority: 1}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    schema:
      openAPIV3Schema:
        type: object
        description: A toy.
        properties:
          spec:
            type: object
            required: [size]
            x-kubernetes-validations: [{rule: "self.size != 7", message: seven is unlucky}]
            properties:
              size: {type: integer, maximum: 10, description: How big.}
              color: {type: string, enum: [red, green], default: red}
              baseURL: {type: string}
              byName: {type: object, additionalProperties: {type: object, properties: {count: {type: integer}}}}
              parts: {type: array, items: {type: object, required: [name], properties: {name: {type: string}}}}
              free: {type: object, x-kubernetes-preserve-unknown-fields: true}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
  - name: v1beta1
    served: true
    storage: false
    deprecated: true
    schema:
      openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}
"""
DEPRECATED = "example.com/v1beta1 Widget is deprecated; use example.com/v1 Widget"


def text(name, spec="{size: 1}", labels="{}"):
    return f"apiVersion: example.com/v1\nkind: Widget\nmetadata: {{name: {name}, labels: {labels}}}\nspec: {spec}\n"


def widget(name, spec="{size: 1}", labels="{}"):
    return yaml.safe_load(text(name, spec, labels))


async def define(client):
    """Returns once the kind is served."""
    await client.apply(yaml.safe_load(DEFINITION))
    await client.create(widget("probe"), dry_run=True)
