"""What a Node records about its images and its reboots, and when a reboot may begin."""
