# Faults for `orchestra chaos run`, which web.yaml must survive.
#
#     orchestra up -d -f examples/web.yaml
#     orchestra chaos run examples/chaos-scenario.yaml
seed: 1
probes:
  - service: web
steps:
  # A node that runs one of the Deployment's pods.
  - power-off: deployment/web
    for: 10s
  - repeat: 2
    steps:
      - kill: random-node
        for: 3s
      - wait: 1s
expect:
  longest-gap: 2s
  failed-requests: 20%
  recovery: 1m
