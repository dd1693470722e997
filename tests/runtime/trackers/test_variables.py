"""The variables of trackers reach the logic process, and the files that they name stay out of the log."""

from leftfold.runtime.builds.data_files import find_data_files
from leftfold.runtime.replica import environment
from leftfold.runtime.replica.environment import clean_environment, environment_warnings


def test_only_the_variables_of_trackers_are_inherited(monkeypatch):
    wanted = {"SENTRY_DSN", "OTEL_SERVICE_NAME", "https_proxy", "SSL_CERT_FILE"}
    reads = dict.fromkeys([*wanted, "DATABASE_URL"], "shop.py:1")
    for name in reads:
        monkeypatch.setenv(name, "set")
    assert clean_environment(1).keys() & reads.keys() == wanted
    [warning] = environment_warnings(reads)
    assert "DATABASE_URL" in warning


def test_the_template_is_not_instrumented_before_it_forks(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"/venv/{environment.INSTRUMENTATION}:/app")
    variables = clean_environment(1)
    assert variables["PYTHONPATH"] == "/app" and environment.INSTRUMENTED in variables


def test_a_collectors_key_is_not_stored_with_the_build(tmp_path, monkeypatch):
    read = [tmp_path / "collector-identity", tmp_path / "rates.csv"]
    for file in read:
        file.touch()
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_CLIENT_KEY", str(read[0]))
    assert list(find_data_files([], tmp_path, read).wanted) == ["rates.csv"]
