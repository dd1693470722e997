"""What an app that speaks FIX imports: `from leftfold import fix`."""

from leftfold.actors.fix import Session, group, message, on, tag

__all__ = ["Session", "group", "message", "on", "tag"]
