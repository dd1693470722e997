"""The app of the guide to tenants shows no tenant's secrets to anybody else."""

import json
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection

import pytest
from documentation.browsers_guide import lamps
from documentation.manual import PAGE, steps_of
from processes.replica import DEADLINE_S

LOGIN = """
from leftfold import Guest

def who(token):
    return f"user:{token}" if token else Guest()
"""
ARGUMENTS = {"user": "user:ann", "text": "defaced", "url": "https://hooks.example"}


def send(server, user, path, /, **body):
    """The status, and the JSON of a response that is no stream."""
    headers = {"Authorization": f"Bearer {user}"} if user else {}
    with closing(HTTPConnection("127.0.0.1", server.port, timeout=DEADLINE_S)) as connection:
        if path.startswith("/ask/"):
            connection.request("POST", path, json.dumps(body), headers)
        else:
            connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        is_json = "json" in response.headers["Content-Type"]
        return response.status, json.load(response) if is_json else None


def calls_in(document):
    """The path and some valid arguments of each command and query in an OpenAPI document."""
    for path, operations in document["paths"].items():
        if "post" in operations:
            schema = operations["post"]["requestBody"]["content"]["application/json"]["schema"]
            fields = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
            yield path, {name: ARGUMENTS[name] for name in fields["properties"]}
        elif path.startswith("/query/"):
            yield path, {}


@pytest.mark.campaign
def test_guests_other_tenants_and_removed_members_are_refused_everything(tmp_path):
    def done(user, path, /, **body):
        status, reply = send(server, user, path, **body)
        assert status == HTTPStatus.OK, reply
        return reply

    (tmp_path / "orgs.py").write_text(steps_of(PAGE["tenants"])[0].text)
    (tmp_path / "login.py").write_text(LOGIN)
    with lamps(tmp_path, "--caller", "login:who", app="orgs:app") as server:
        done("ann", "/ask/Org/acme/found")
        done("eve", "/ask/Org/rival/found")
        used_code = done("ann", "/ask/Org/acme/invite")
        done("bob", f"/ask/Invitation/{used_code}/accept")
        doc = done("bob", "/ask/Org/acme/write", text="MARKER")
        old_link = done("bob", f"/ask/Doc/{doc}/share")
        done("ann", "/ask/Org/acme/remove", user="user:bob")
        link = done("ann", f"/ask/Doc/{doc}/share")
        done("ann", f"/ask/Doc/{doc}/edit", text="MARKER 2")
        keys = {"Org": "acme", "Invitation": used_code, "Doc": doc, "Link": old_link}
        calls = list(calls_in(done("", "/openapi.json")))
        assert len(calls) > 10

        for user in "", "eve", "bob", "staff":
            for path, body in calls:
                status, reply = send(
                    server, user, path.format(key=keys[path.split("/")[2]]), **body
                )
                assert status in (401, 403, 404, 409), (user, path, reply)
                assert "MARKER" not in str(reply) and link not in str(reply)
            for path in "/events/Link/Changed", "/events/Org/Written":
                assert send(server, user, path)[0] in (401, 403)
        assert done("", f"/query/Link/{link}/read") == "MARKER 2"

        code = done("ann", "/ask/Org/acme/invite")
        done("ann", "/ask/Org/acme/remove", user="user:ann")
        assert send(server, "ann", f"/ask/Invitation/{code}/accept")[0] == HTTPStatus.CONFLICT
