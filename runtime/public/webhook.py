"""What an app that calls URLs imports: `from leftfold.webhook import Webhook`.

`leftfold` does not export these names: an App finds its effects among a module's globals, so
`from leftfold import *` would add this one to it.
"""

from leftfold.actors.webhook import Response, Webhook

__all__ = ["Response", "Webhook"]
