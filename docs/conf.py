"""Sphinx's settings for the manual. `make docs` gathers the pages and builds the site."""

project = "leftfold"
extensions = ["myst_parser"]
exclude_patterns = ["DESCRIPTION.md"]
myst_heading_anchors = 4
highlight_language = "python"
# Diagrams and shortened examples are not valid in any language.
suppress_warnings = ["misc.highlighting_failure"]

html_theme = "furo"
html_title = "leftfold"
html_show_copyright = False
