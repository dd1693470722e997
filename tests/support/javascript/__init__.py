"""Lints and type-checks all JavaScript that leftfold ships, for `make check`.

__main__.py       installs ESLint and TypeScript, and runs them
sources.py        lays the scripts out as modules, each page's next to the types of its app
package.json      the tools, whose versions package-lock.json pins
eslint.config.js  the rules
tsconfig*.json    the options of the type check: for browsers, Node.js and the React starter
"""
