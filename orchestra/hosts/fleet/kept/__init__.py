"""The volumes, projects and store that an uninstalled host keeps, and their return to a cluster."""
