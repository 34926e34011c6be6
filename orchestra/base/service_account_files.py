"""The paths of the ServiceAccount files in a pod, which the agent writes and `orchestra.client` reads."""

MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
# The environment variable that tells a container which folder has these files. That is normally MOUNT_PATH.
# For a container that Orchestra runs as a plain process, without mounts, it is a path on the node instead.
FOLDER_VARIABLE = "ORCHESTRA_SERVICE_ACCOUNT"

# The names of the files in the folder.
TOKEN = "token"
CA_FILE = "ca.crt"
NAMESPACE = "namespace"
# This file is Orchestra's addition. It has the addresses of the masters, separated by commas.
SERVER = "server"
