"""Removes passwords from third-party text, before it is printed or replicated."""

import re

USER_INFO = re.compile(r"(?<=://)[^\s/]*@|(?<=://)[^\s/:]*:(?!\d*[/,])[^\s]*@")
"""Matches the user and password in a URL. The second form has a slash in its password, which is
invalid but does occur."""
PARAMETER = re.compile(
    r"((?:password|passwd|pwd|secret|token|api_?key|signature)=)('[^']*'|[^\s&'\"]+)", re.IGNORECASE
)


def redact(text: str) -> str:
    """Return the text without the credentials in its URLs and connection strings."""
    return USER_INFO.sub("...@", PARAMETER.sub(r"\1...", text))
