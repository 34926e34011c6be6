# The variable `self` of expressions.txt and costs.txt.
schema:
  type: object
  properties:
    count: {type: integer}
    ratio: {type: number}
    flag: {type: boolean}
    name: {type: string, maxLength: 63}
    text: {type: string}
    mode: {type: string, enum: [fast, careful]}
    absent: {type: string, maxLength: 10}
    nothing: {type: string, nullable: true}
    port: {x-kubernetes-int-or-string: true}
    share: {x-kubernetes-int-or-string: true, maxLength: 8}
    since: {type: string, format: date-time}
    day: {type: string, format: date}
    period: {type: string, format: duration}
    blob: {type: string, format: byte, maxLength: 40}
    namespace: {type: string, maxLength: 10}
    a-b.c/d__e: {type: integer}
    free: {x-kubernetes-preserve-unknown-fields: true}
    numbers: {type: array, maxItems: 20, items: {type: integer}}
    many: {type: array, items: {type: integer}}
    words: {type: array, maxItems: 10, items: {type: string, maxLength: 20}}
    holes: {type: array, maxItems: 10, items: {type: integer, nullable: true}}
    labels: {type: object, maxProperties: 8, additionalProperties: {type: string, maxLength: 30}}
    table: {type: object, additionalProperties: {type: array, maxItems: 4, items: {type: number}}}
    records:
      type: array
      items: {type: object, required: [id, kind], properties: {id: {type: integer}, kind: {type: string, default: x}}}
    sets:
      type: array
      maxItems: 4
      items: {type: array, maxItems: 8, x-kubernetes-list-type: set, items: {type: string, maxLength: 4}}
    keyed:
      type: array
      maxItems: 4
      items:
        type: array
        maxItems: 8
        x-kubernetes-list-type: map
        x-kubernetes-list-map-keys: [key]
        items: {type: object, required: [key], properties: {key: {type: string, maxLength: 4}, value: {type: integer}}}
    open:
      type: array
      maxItems: 4
      items: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {known: {type: integer}}}
    embedded: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
value:
  count: 3
  ratio: 2
  flag: true
  name: web-1
  text: Grüße
  mode: fast
  nothing: null
  port: 80
  share: 50%
  since: "2026-01-31T12:00:00.5+01:00"
  day: "2026-02-01"
  period: 2 days
  blob: aGk=
  namespace: shop
  a-b.c/d__e: 7
  free: {x: 1}
  numbers: [3, 1, 2]
  many: [1]
  words: [b, a, c]
  holes: [1, null]
  labels: {app: web, a.b/c: d}
  table: {x: [1, 2.5]}
  records: [{id: 1, kind: x}]
  sets: [[a, b], [b, a], [b, c]]
  keyed:
    - [{key: a, value: 1}, {key: b, value: 2}]
    - [{key: b, value: 2}, {key: a, value: 1}]
    - [{key: b, value: 5}, {key: c}]
  open: [{known: 1, more: 1}, {known: 1, more: 1}, {known: 1, more: 2}]
  embedded: {apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {}}
