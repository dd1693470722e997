"""Follows the manual and the project template as a reader would."""
