"""An app whose validators must run outside the replica."""

import hashlib
import os
from datetime import datetime

from pydantic import BaseModel, field_validator

from leftfold import Actor, App, command


class Signup(BaseModel):
    password: str
    at: datetime

    @field_validator("password")
    @classmethod
    def hashed(cls, password: str) -> str:
        if len(password) < 8:
            raise ValueError("too short")
        salt = os.urandom(8)
        return f"{salt.hex()}:{hashlib.sha256(salt + password.encode()).hexdigest()}"


class User(Actor[str], allow="anyone"):
    password: str = ""

    @command
    def sign_up(self, form: Signup) -> tuple[str, str]:
        self.password = form.password
        return self.password, form.at.isoformat()


app = App(actors=[User], datetimes="as_sent", scratch=[])
