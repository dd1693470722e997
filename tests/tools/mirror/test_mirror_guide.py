"""The guide to the mirror, from an empty server to a report in psql and a page of Django's admin."""

import re
import shlex
import shutil
import subprocess
import sys

import pytest
from paths import ROOT
from processes.command import leftfold
from processes.replica import wait_until
from services import external_services

GUIDE = (ROOT / "docs/guides/mirror.md").read_text()
ADMIN = """
import sys, django
from django.conf import settings

reports = {"NAME": "reports", "USER": "finance", "HOST": "127.0.0.1", "PORT": sys.argv[1]}
parts = "admin", "auth", "contenttypes", "sessions", "messages"
settings.configure(
    SECRET_KEY="test", ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, STATIC_URL="/static/",
    INSTALLED_APPS=["backoffice", *(f"django.contrib.{part}" for part in parts)],
    DATABASES={
        "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
        "reports": {"ENGINE": "django.db.backends.postgresql", **reports},
    },
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[{
        "BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True,
        "OPTIONS": {"context_processors": ["django.contrib.auth.context_processors.auth"]},
    }],
)
django.setup()
from django.contrib import admin
from django.contrib.auth.models import User
from django.core.management import call_command
from django.test import Client
from django.urls import path

urlpatterns = [path("", admin.site.urls)]
call_command("migrate", verbosity=0)
browser = Client()
browser.force_login(User.objects.create_superuser("clerk"))
for page in "?q=acm", "acme/change/":
    assert "19.90" in browser.get(f"/backoffice/customer/{page}").content.decode(), page
assert browser.post("/backoffice/customer/acme/change/", {"owed": 0}).status_code == 403
"""


def typed(program):
    return [shlex.split(line) for line in re.findall(rf"^{program} (.*)", GUIDE, re.MULTILINE)]


@pytest.mark.campaign
@pytest.mark.skipif(not shutil.which("psql"), reason="needs psql")
def test_the_guide(tmp_path):
    def psql(words):
        words = [word.replace("127.0.0.1", f"127.0.0.1:{port}") for word in words]
        return subprocess.run(["psql", "-At", *words], capture_output=True, text=True, check=False)

    with external_services.Postgresql(tmp_path) as server:
        port = re.search(r":(\d+)/", server.url)[1]
        for program, *words in typed("sudo -u postgres"):  # This server asks for no passwords.
            words = [word for word in words if word != "--pwprompt"]
            subprocess.run([program, "-h127.0.0.1", f"-p{port}", "-Utest", *words], check=True)
        for name, text in re.findall(r"```\w+\n# ([\w./]+)\n(.*?)```", GUIDE, re.DOTALL):
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text.replace("127.0.0.1", f"127.0.0.1:{port}"))
        (run, mirror, call), (grant, report) = typed("leftfold"), typed("psql")
        logs = tmp_path / "run.log", tmp_path / "mirror.log"
        with external_services.leftfold(logs[0], *run, "--port", 0, cwd=tmp_path):
            wait_until(lambda: "Ready on" in logs[0].read_text(), "a replica", logs[0].read_text)
            with external_services.leftfold(logs[1], *mirror, cwd=tmp_path) as mirroring:
                assert leftfold(*call, cwd=tmp_path).returncode == 0
                wait_until(lambda: psql(grant).returncode == 0, "the schema", logs[1].read_text)
                wait_until(lambda: psql(report).stdout == "acme|19.90|1\n", "the report")
                assert "mirror to 127.0.0.1" in leftfold("status", cwd=tmp_path).stdout
                assert mirroring.stop() == 0
            assert leftfold(*mirror, "--omit", "Customer.invoices", "--once", cwd=tmp_path).stdout
        assert psql([report[0], "-c", "table leftfold.customer"]).stdout == "acme|19.90\n"
        subprocess.run([sys.executable, "-c", ADMIN, port], cwd=tmp_path, check=True)
