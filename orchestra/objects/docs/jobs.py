"""What `explain` says of a Job's spec, which a CronJob's template has too."""

JOB_SPEC_DOCS = {
    "JobSpec": {
        "": "The pods to run, how many must succeed, and when to give up.",
        "activeDeadlineSeconds": "The job fails this long after its start. Resuming it starts the time anew.",
        "backoffLimit": "Retries before the job fails. Default 6; no limit with backoffLimitPerIndex.",
        "backoffLimitPerIndex": "Retries before an index fails. The other indexes go on.",
        "completionMode": "NonIndexed (default), or Indexed: each pod gets a JOB_COMPLETION_INDEX.",
        "completions": "How many pods must succeed. Unset with parallelism: one, and the others must end.",
        "managedBy": "The name of another controller that runs this job.",
        "manualSelector": "Whether the manifest gives the selector. Otherwise it is generated.",
        "maxFailedIndexes": "The job fails at once when more indexes than this have failed.",
        "parallelism": "How many pods run at once, at most. Default 1.",
        "podFailurePolicy": "What exit codes and conditions of failed pods mean for the job.",
        "podReplacementPolicy": "When a deleted pod is replaced: TerminatingOrFailed, or Failed (ended).",
        "selector": "Selects the job's pods. Generated unless manualSelector is true.",
        "successPolicy": "When an indexed job has succeeded before all its indexes have.",
        "suspend": "Stops the running pods and starts no others. Successes are kept.",
        "template": "The template of the pods. Its restartPolicy is Never or OnFailure.",
        "ttlSecondsAfterFinished": "The job and its pods are deleted this long after it has finished.",
    },
    "PodFailurePolicy": {
        "": "What the failure of a pod means for its job.",
        "rules": "The first rule that matches decides. Without one the failure counts.",
    },
    "PodFailurePolicyRule": {
        "": "What to do about the failures that match.",
        "action": "FailJob, FailIndex, Ignore (retry without counting) or Count.",
        "onExitCodes": "Matches by the exit codes of containers that failed.",
        "onPodConditions": "Matches a pod that has one of these conditions.",
    },
    "PodFailurePolicyOnExitCodesRequirement": {
        "": "Matches a pod by its containers' exit codes.",
        "containerName": "Only this container. Default: any.",
        "operator": "In or NotIn.",
        "values": "Exit codes.",
    },
    "PodFailurePolicyOnPodConditionsPattern": {
        "": "Matches a pod by one of its conditions.",
        "status": "True (default), False or Unknown.",
        "type": "The type of the condition, such as DisruptionTarget.",
    },
    "SuccessPolicy": {
        "": "When an indexed job has succeeded.",
        "rules": "The job succeeds when one rule is met. Its other pods are stopped.",
    },
    "SuccessPolicyRule": {
        "": "A set or a number of indexes that must succeed.",
        "succeededCount": "How many indexes must succeed; among succeededIndexes, if that is set.",
        "succeededIndexes": "The indexes that must succeed: 1,3-5.",
    },
}
