"""Type checkers know the public names, and no others."""

import leftfold
from leftfold import Acount  # type: ignore[attr-defined]  # pyright: ignore
from leftfold.webhook import Webhook

__all__ = ["Acount"]

version: str = leftfold.__version__
error: leftfold.LeftfoldError = leftfold.DefinitionError()
url: str = Webhook("http://127.0.0.1").url
