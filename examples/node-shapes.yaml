# The shapes for `orchestra master --node-shapes`: up to two spare Raspberry Pis, which leave when they are idle.
shapes:
  - name: pi
    resources: {cpu: 4, memory: 3500Mi}
    labels: {place: rack}
    max: 2
    removable: true
