"""What an app that speaks FIX imports: `from leftfold import fix`."""

from leftfold.actors.fix import BusinessReject, Hours, Session, group, message, on, tag

__all__ = ["BusinessReject", "Hours", "Session", "group", "message", "on", "tag"]
