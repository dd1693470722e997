"""The JavaScript client, which the web server serves and `leftfold types` packs for npm.

leftfold.js            the client in the browser; leftfold.d.ts has its types, react.js its hooks
leftfold-session.js    what outlasts its connections: the outbox, and the commands for leaving
leftfold-values.js     encodes, decodes, copies and patches values
npm_package.py         packs these files for npm
"""

from pathlib import Path

FOLDER = Path(__file__).parent
