namespace: argocd
resources: [namespace.yaml, argo-cd.yaml]
patches:
  - patch: |
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: argocd-cm}
      data: {timeout.reconciliation: 60s, timeout.reconciliation.jitter: 0s}
  # Argo CD's API server would generate this key, but the core installation has no such server.
  - patch: |
      apiVersion: v1
      kind: Secret
      metadata: {name: argocd-secret}
      stringData: {server.secretkey: unused}
