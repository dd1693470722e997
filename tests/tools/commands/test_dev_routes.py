"""What `leftfold dev` does with [routes]. test_own_routes_guide.py runs it with a real service."""

import socket

import pytest
from processes.replica import DEADLINE_S

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.settings_file import SettingsFile
from leftfold.tools.commands.parts.dev_routes import DevRoutes, routes_for_dev
from leftfold.tools.replicas.own_routes import OwnRoutes

FILES = {
    "shop/__init__.py": "from .orders import app",
    "shop/orders.py": "def later():\n    from . import prices",
    "shop/prices.py": "import shop",
    "shop/web/routes.py": "import json, login, mail\nfrom .. import prices, pdf\nfrom .forms import A",
    "shop/web/forms.py": "a syntax error",
    "shop/pdf.py": "",
    "login.py": "import sessions",
    "sessions.py": "",
    "mail.py": "",
    "plugin.py": "",
}


def test_the_service_restarts_alone_only_for_files_that_nothing_else_can_need(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    routes = DevRoutes(OwnRoutes(("/a/",), "shop.web.routes:service"), print)

    def is_alone(*names):
        saved = [tmp_path / name for name in names]
        return routes.is_sole_user(saved, tmp_path, ["shop:app", "login:who"])

    own = {name for name in (*FILES, "leftfold.toml") if is_alone(name)}
    assert own == {"shop/web/routes.py", "shop/web/forms.py", "shop/pdf.py", "mail.py"}
    assert not is_alone("mail.py", "sessions.py")


def test_a_service_that_its_author_starts_gets_its_paths_or_is_missed():
    with socket.create_server(("127.0.0.1", 0)) as public, socket.socket() as service:
        service.bind(("127.0.0.1", 0))
        service.settimeout(DEADLINE_S)
        routes = DevRoutes(OwnRoutes(("/auth/",), port=service.getsockname()[1]), print)
        web = routes.open(public)
        web.settimeout(DEADLINE_S)

        def send(path):
            client = socket.create_connection(public.getsockname(), DEADLINE_S)
            client.sendall(b"GET %s HTTP/1.1\r\nconnection: keep-alive\r\nHost: a\r\n\r\n" % path)
            return client

        try:
            with send(b"/auth/me") as client:
                assert client.recv(999).startswith(b"HTTP/1.1 502")
            service.listen()
            for path, server in (b"/auth/me", service), (b"/authors", web):
                with send(path), server.accept()[0] as accepted:
                    expected = b"GET %s HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n" % path
                    assert accepted.recv(999) == expected
        finally:
            routes.close()


@pytest.mark.parametrize(
    ("web", "remedy"), [(None, r"add \[web\]"), ({"tls-certificate": "a"}, "remove tls-cert")]
)
def test_routes_need_a_web_server_without_tls(web, remedy):
    file = SettingsFile(tables={"routes": {"paths": ["/a/"]}, "web": web or {}})
    with pytest.raises(OperatorError, match=remedy):
        routes_for_dev(file, has_web=web is not None)
