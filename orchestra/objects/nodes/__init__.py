"""Reads and writes the data about reboots, shutdowns and container images on Node objects.

Unlike Kubernetes, Orchestra's control plane can drain a node and then reboot it. The modules are:

    reboots               the Node annotation that records how far such a reboot has come
    reboot_conditions     the conditions by which a node reports that it can reboot, and that it needs to
    maintenance_windows   the times at which an automatic reboot may begin
    images                limits the list of container images in a Node's status
    out_of_service        the taint for a node that is switched off
"""
