# What Argo CD installs: the operators with server-side apply, and the rest with client-side apply.
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default, namespace: argocd}
spec:
  sourceRepos: ["*"]
  destinations: [{server: "*", namespace: "*"}]
  clusterResourceWhitelist: [{group: "*", kind: "*"}]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: prometheus-operator, namespace: argocd}
spec:
  project: default
  source: {repoURL: "@GIT_URL@", targetRevision: main, path: prometheus-operator}
  destination: {server: "https://kubernetes.default.svc", namespace: default}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    retry: {limit: -1, refresh: true, backoff: {maxDuration: 30s}}
    syncOptions: [ServerSideApply=true]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: keda, namespace: argocd}
spec:
  project: default
  source: {repoURL: "@GIT_URL@", targetRevision: main, path: keda}
  destination: {server: "https://kubernetes.default.svc", namespace: keda}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    retry: {limit: -1, refresh: true, backoff: {maxDuration: 30s}}
    syncOptions: [ServerSideApply=true]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: monitoring, namespace: argocd}
spec:
  project: default
  source: {repoURL: "@GIT_URL@", targetRevision: main, path: monitoring}
  destination: {server: "https://kubernetes.default.svc", namespace: monitoring}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    retry: {limit: -1, refresh: true, backoff: {maxDuration: 30s}}
    syncOptions: [CreateNamespace=true]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: queue, namespace: argocd}
spec:
  project: default
  source: {repoURL: "@GIT_URL@", targetRevision: main, path: queue}
  destination: {server: "https://kubernetes.default.svc", namespace: queue}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    retry: {limit: -1, refresh: true, backoff: {maxDuration: 30s}}
    syncOptions: [CreateNamespace=true]
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: notes, namespace: argocd}
spec:
  project: default
  source: {repoURL: "@GIT_URL@", targetRevision: main, path: notes}
  destination: {server: "https://kubernetes.default.svc", namespace: notes}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    retry: {limit: -1, refresh: true, backoff: {maxDuration: 30s}}
    syncOptions: [CreateNamespace=true]
