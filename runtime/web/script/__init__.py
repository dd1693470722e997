"""The JavaScript client, which the web server serves and `leftfold types` packs for npm.

leftfold.js                the calls that pages use; leftfold.d.ts has their types, react.js the hooks
leftfold-client.js         the connection and its login
leftfold-frames.js         the frames on that connection
leftfold-requests.js       sends commands and queries
leftfold-session.js        the outbox, which keeps each command until it is answered
leftfold-storage.js        keeps the outbox across a reload
leftfold-pending.js        shows the outbox to the page, and warns before the tab closes
leftfold-releases.js       tells the page that the app has changed
leftfold-presence.js       the commands for entering and leaving
leftfold-subscriptions.js  starts subscriptions on each connection, and delivers events
leftfold-live.js           decides when live queries are drawn, and with which optimistic changes
leftfold-views.js          draws one live query
leftfold-lists.js          paginated lists
leftfold-identity.js       keeps the unchanged parts of an answer the same objects
leftfold-values.js         encodes, decodes, copies and patches values
npm_package.py             packs these files for npm
"""

from pathlib import Path

FOLDER = Path(__file__).parent
