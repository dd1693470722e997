"""Sources, schemas, logs and snapshots for tests to read."""
