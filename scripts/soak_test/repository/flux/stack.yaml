# What Flux installs. It also manages itself and this file, as after `flux bootstrap`.
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: stack, namespace: flux-system}
spec:
  url: "@GIT_URL@"
  ref: {branch: main}
  interval: 20s
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: flux, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: stack}
  path: flux
  interval: 1m
  prune: true
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: flux-system, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: stack}
  path: flux-system
  interval: 1m
  prune: true
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: csi, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: stack}
  path: csi
  interval: 1m
  prune: true
  wait: true
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: issuers, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: stack}
  path: issuers
  interval: 1m
  prune: true
  wait: true
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: cloudnative-pg, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: stack}
  path: cloudnative-pg
  interval: 1m
  prune: true
  wait: true
  patches:
    # The unoptimized build needs more than a tenth of a core to start in time.
    - target: {kind: Deployment}
      patch: '[{"op": "remove", "path": "/spec/template/spec/containers/0/resources/limits"}]'
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: database, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: stack}
  path: database
  interval: 1m
  prune: true
  wait: true
  dependsOn: [{name: cloudnative-pg}]
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: cert-manager, namespace: flux-system}
spec:
  chart: {spec: {chart: cert-manager, sourceRef: {kind: GitRepository, name: stack}}}
  releaseName: cert-manager
  targetNamespace: cert-manager
  interval: 1m
  install: {createNamespace: true, strategy: {name: RetryOnFailure, retryInterval: 30s}}
  driftDetection: {mode: enabled}
  values:
    installCRDs: true
    startupapicheck: {enabled: false}
    image: {tag: soak}
    webhook: {image: {tag: soak}}
    cainjector: {image: {tag: soak}}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: shop, namespace: flux-system}
spec:
  chart: {spec: {chart: shop, sourceRef: {kind: GitRepository, name: stack}}}
  releaseName: shop
  targetNamespace: shop
  interval: 1m
  install: {createNamespace: true, strategy: {name: RetryOnFailure, retryInterval: 30s}}
  upgrade: {strategy: {name: RetryOnFailure, retryInterval: 30s}}
  driftDetection: {mode: enabled}
