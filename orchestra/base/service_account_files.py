"""The paths of the ServiceAccount files in a pod.

The node's agent (Orchestra's kubelet) writes the files, and `orchestra.client` reads them as its in-cluster
configuration.
"""

MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
# An environment variable that tells a container where the folder is. Its value is MOUNT_PATH, or the folder's
# path on the node if the node runs containers without Linux namespaces, and so cannot mount it.
FOLDER_VARIABLE = "ORCHESTRA_SERVICE_ACCOUNT"

# The names of the files in the folder.
TOKEN = "token"
CA_FILE = "ca.crt"
NAMESPACE = "namespace"
# This file is Orchestra's addition. It has the addresses of the API servers, separated by commas.
SERVER = "server"
