"""Field documentation for security contexts, ephemeral containers and resize policies.

Unlike in Kubernetes, a container may omit its image, and then runs programs from the node's file system.
"""

from collections.abc import Mapping

_SECCOMP_FIELDS = {
    "localhostProfile": "For type Localhost: the path below seccomp/ in the agent's data directory.",
    "type": "RuntimeDefault (the default), Unconfined, or Localhost for a profile on the node.",
}
_UNUSED = "Accepted for compatibility with Kubernetes. It has no effect."
# The fields that the security contexts of containers and of pods share.
_COMMON_FIELDS = {
    "appArmorProfile": "The AppArmor profile. A node without AppArmor refuses a pod that asks for one.",
    "runAsGroup": "The group ID of the processes. Default: the user's primary group.",
    "runAsNonRoot": "Whether to refuse to run the container as root.",
    "runAsUser": "The user ID of the processes. Default: the image's user or, without an image, the user of "
    "the node's agent.",
    "seLinuxOptions": "Has no effect and causes a warning, because nodes do not give containers an SELinux "
    "label.",
    "seccompProfile": "The seccomp profile, which filters system calls.",
    "windowsOptions": _UNUSED,
}

SECURITY_DOCS: Mapping[str, Mapping[str, str]] = {
    "SecurityContext": {
        **_COMMON_FIELDS,
        "": "The user, group and privileges of a container. They override the pod's.",
        "allowPrivilegeEscalation": "Whether programs such as sudo can gain privileges. Default false, "
        "unlike in Kubernetes.",
        "capabilities": "Linux capabilities to add or drop.",
        "privileged": "Whether the container has all privileges of root on the node, and all its devices.",
        "procMount": "Default (the default) hides parts of /proc that reveal the node. Unmasked shows them.",
        "readOnlyRootFilesystem": "Whether only volumes and the working directory are writable.",
    },
    "PodSecurityContext": {
        **_COMMON_FIELDS,
        "": "The users, groups and kernel parameters of all containers of a pod.",
        "fsGroup": "An additional group of all processes, which owns the pod's volumes.",
        "fsGroupChangePolicy": "When the owner of files in volumes is set to fsGroup: OnRootMismatch or "
        "Always.",
        "seLinuxChangePolicy": _UNUSED,
        "supplementalGroups": "The IDs of additional groups of all processes.",
        "supplementalGroupsPolicy": "Merge (the default) adds the user's groups from /etc/group. Strict "
        "does not.",
        "sysctls": "Kernel parameters of the pod.",
    },
    "Capabilities": {
        "": "Linux capabilities, such as NET_ADMIN and SYS_TIME. See capabilities(7).",
        "add": "Capabilities to add to the default ones. ALL adds all.",
        "drop": "Capabilities to drop. ALL drops every capability that is not listed in `add`.",
    },
    "SeccompProfile": {"": "The seccomp profile, which filters system calls.", **_SECCOMP_FIELDS},
    "Sysctl": {
        "": "A kernel parameter.",
        "name": "The parameter's name, such as kernel.shm_rmid_forced.",
        "value": "The parameter's value.",
    },
    "SleepAction": {"": "Sleeps.", "seconds": "The duration."},
    "EphemeralContainer": {
        "": "A container that is added to a running pod for debugging, as orchestra debug does.",
        "targetContainerName": "The container whose PID namespace the ephemeral container shares.",
    },
    "ContainerResizePolicy": {
        "": "Whether a change of a resource restarts the container.",
        "resourceName": "cpu or memory.",
        "restartPolicy": "NotRequired (the default) or RestartContainer.",
    },
    "SELinuxOptions": {
        "": "The SELinux label of a container.",
        "level": "The label's level.",
        "role": "The label's role.",
        "type": "The label's type.",
        "user": "The label's user.",
    },
    "WindowsSecurityContextOptions": {
        "": "Settings for containers on Windows. They have no effect on Linux.",
        "gmsaCredentialSpec": "The credentials of a group managed service account.",
        "gmsaCredentialSpecName": "The name of a GMSA credential spec.",
        "hostProcess": "Whether the container runs as a process of the host.",
        "runAsUserName": "The user to run as.",
    },
    "AppArmorProfile": {
        "": "The AppArmor profile of a container.",
        "localhostProfile": "The name of a profile on the node, for the type Localhost.",
        "type": "RuntimeDefault, Localhost or Unconfined.",
    },
}
