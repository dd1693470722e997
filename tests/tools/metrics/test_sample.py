"""A reading covers the servers of `leftfold up` only for that command's own replicas."""

from pathlib import Path

from processes.replica import replica

from leftfold.tools.metrics.sample import take_reading


def test_another_programs_cluster_file_beside_a_replica_is_not_read(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text('{"nodes": 3}')
    with replica(tmp_path / "leftfold-data") as running:
        assert take_reading(running.directory).alive
