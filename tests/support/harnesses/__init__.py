"""One part of a replica in isolation: the test stands in for the other parts."""
