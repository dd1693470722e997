"""The project of docs/guides/own-routes.md, and the visitors of its site."""

import base64
import json
import re
from datetime import UTC, datetime
from pathlib import Path

from paths import ROOT
from processes.replica import DEADLINE_S
from standardwebhooks import Webhook

from .manual import FILE

GUIDE = ROOT / "docs/guides/own-routes.md"
SECRET = "whsec_" + base64.b64encode(b"the provider's secret").decode()
PASSWORD = "a long password"
OWN_PAGE = {"Sec-Fetch-Site": "same-origin"}


def save_project(folder: Path, web_port=8080, routes_port=9000) -> None:
    ports = {"8080": str(web_port), "9000": str(routes_port)}
    text = re.sub("8080|9000", lambda found: ports[found[0]], GUIDE.read_text())
    text = text.replace("deadline_s=5,", f"deadline_s={DEADLINE_S},")  # The machine may be busy.
    for source in re.findall(r"^```\w+\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
        if name := FILE.match(source):
            (folder / name[1]).parent.mkdir(exist_ok=True)
            (folder / name[1]).write_text(source)


class Visitor:
    """A browser on the site's own page. `http` is an httpx client for the site."""

    def __init__(self, http, name):
        self.http, self.name, self.cookie = http, name, ""

    def send(self, method, path, headers=OWN_PAGE, **options):
        headers = {"Cookie": self.cookie, **headers}
        response = self.http.request(method, path, headers=headers, **options)
        self.http.cookies.clear()
        return response

    def enter(self, route, password=PASSWORD, **options):
        body = {"user": self.name, "password": password}
        response = self.send("POST", f"/auth/{route}", json=body, **options)
        self.cookie = response.headers.get("Set-Cookie", self.cookie).partition(";")[0]
        return response

    def upload(self, name, content, **options):
        return self.send("POST", "/files/", params={"name": name}, content=content, **options)

    def files(self):
        """As the web server lists them."""
        return self.send("GET", "/query/App/my_files")


def deliver(http, payment, user, credits, *, secret=SECRET, at=None):
    """Send the payment provider's webhook."""
    at = at or datetime.now(UTC)
    body = json.dumps({"payment": payment, "user": user, "credits": credits})
    headers = {
        "webhook-id": payment,
        "webhook-timestamp": str(int(at.timestamp())),
        "webhook-signature": Webhook(secret).sign(payment, at, body),
    }
    return http.post("/hooks/payments", content=body, headers=headers)
