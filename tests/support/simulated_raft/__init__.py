"""Raft cores with simulated disks and a simulated network, in one thread."""
