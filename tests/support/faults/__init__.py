"""Disks, networks and machines that a test can break."""
