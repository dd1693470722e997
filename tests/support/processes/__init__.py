"""Real replicas, servers and clients, each in a process of its own."""
