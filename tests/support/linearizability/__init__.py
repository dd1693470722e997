"""A checker of recorded histories, and histories to test it with."""
