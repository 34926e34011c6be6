"""The preset zlib dictionary with which `packing.py` compresses the entries of metadata.managedFields.

It consists of text that is common in serialized entries: field names, manager names, and the fields of a
typical pod. Stored objects can only be decompressed with exactly these bytes, so never change them.
"""

from typing import Final

_NAMES: Final = """
aggregationRule rules roleRef subjects subsets endpoints addressType holderIdentity leaseDurationSeconds
acquireTime renewTime leaseTransitions accessModes storageClassName volumeMode volumeName storage capacity
schedule concurrencyPolicy jobTemplate backoffLimit completionMode completions manualSelector parallelism
podReplacementPolicy suspend serviceName podManagementPolicy updateStrategy volumeClaimTemplates
externalTrafficPolicy internalTrafficPolicy sessionAffinity targetPort port data immutable
observedGeneration availableReplicas readyReplicas updatedReplicas containerStatuses hostIP podIP phase
startTime conditions lastProbeTime lastTransitionTime lastUpdateTime message reason status
progressDeadlineSeconds replicas revisionHistoryLimit selector strategy rollingUpdate maxSurge maxUnavailable
template affinity nodeAffinity podAntiAffinity preferredDuringSchedulingIgnoredDuringExecution
requiredDuringSchedulingIgnoredDuringExecution topologySpreadConstraints imagePullSecrets initContainers
hostNetwork hostname subdomain nodeName nodeSelector priorityClassName tolerations
automountServiceAccountToken serviceAccount serviceAccountName allowPrivilegeEscalation capabilities drop
readOnlyRootFilesystem runAsGroup runAsNonRoot runAsUser fsGroup seccompProfile type lifecycle preStop exec
volumes configMap defaultMode items emptyDir hostPath persistentVolumeClaim claimName projected sources secret
secretName volumeMounts mountPath readOnly subPath workingDir envFrom valueFrom configMapKeyRef secretKeyRef
fieldRef env value startupProbe livenessProbe readinessProbe tcpSocket failureThreshold httpGet path scheme
initialDelaySeconds periodSeconds successThreshold timeoutSeconds finalizers args command
"""

ZLIB_DICTIONARY: Final = (
    "".join(f'"f:{name}":{{}},' for name in _NAMES.split()).encode()
    + b"before-first-apply kubelet helm orchestra-client-side-apply kubectl-create "
    b"kubectl-client-side-apply\x12\x05Apply\x1a\x07apps/v1 batch/v1 "
    b'"f:annotations":{".":{},"f:deployment.kubernetes.io/revision":{},'
    b'"f:kubectl.kubernetes.io/last-applied-configuration":{}},'
    b'"f:app.kubernetes.io/component":{},"f:app.kubernetes.io/instance":{},'
    b'"f:app.kubernetes.io/managed-by":{},"f:app.kubernetes.io/name":{},"f:app.kubernetes.io/version":{},'
    b'"f:helm.sh/chart":{},"f:controller-revision-hash":{},"f:batch.kubernetes.io/job-name":{},'
    b'"k:{\\"type\\":\\"Ready\\"}":{".":{},"k:{\\"mountPath\\":\\"/'
    b'"f:resources":{".":{},"f:limits":{".":{},"f:cpu":{},"f:memory":{}},"f:requests":{".":{},"f:cpu":{}}},'
    b"\n\x17kube-controller-manager\x12\x06Update\x1a\x02v12\x08FieldsV1:"
    b'{"f:metadata":{"f:generateName":{},"f:labels":{".":{},"f:app":{},"f:pod-template-hash":{}},'
    b'"f:ownerReferences":{".":{},"k:{\\"uid\\":\\"\\"}":{}}},'
    b'"f:spec":{"f:containers":{"k:{\\"name\\":\\"\\"}":{".":{},"f:image":{},"f:imagePullPolicy":{},'
    b'"f:name":{},"f:ports":{".":{},"k:{\\"containerPort\\":80,\\"protocol\\":\\"TCP\\"}":{".":{},'
    b'"f:containerPort":{},"f:name":{},"f:protocol":{}}},"f:resources":{},"f:terminationMessagePath":{},'
    b'"f:terminationMessagePolicy":{}}},"f:dnsPolicy":{},"f:enableServiceLinks":{},"f:restartPolicy":{},'
    b'"f:schedulerName":{},"f:securityContext":{},"f:terminationGracePeriodSeconds":{}}}'
)
