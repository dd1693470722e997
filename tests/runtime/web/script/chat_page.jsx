/** A page for team_chat.py that checks everything React commits, and so every frame that can be painted.
 *
 * Its findings are kept in sessionStorage, across reloads.
 */

import { memo, useLayoutEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { connect } from "leftfold";
import { useLive, usePaginated, usePending, useStatus } from "leftfold/react";

const PAGE_SIZE = 4;
const COPIED = "blue"; // Optimistic updates copy the lines of this channel, so they do not stay the same objects.
const cursor = line => line.number;
const record = window.record = JSON.parse(sessionStorage.record ?? '{ "user": "ann", "frames": 0, "staleFrames": 0, "problems": [], "outcomes": {} }');
addEventListener("pagehide", () => { sessionStorage.record = JSON.stringify(record); });

function expect(isRight, problem, shown) {
  if (!isRight) record.problems.push(`${problem}: ${JSON.stringify(shown)}`);
}

let socket, hasExpired = false;
window.WebSocket = class extends WebSocket { constructor(url) { super(url); socket = this; } };
const app = window.app = connect({
  url: `ws://127.0.0.1:${location.hash.slice(1)}/leftfold`,
  token: () => (hasExpired ? null : record.user),
  waitForLogin: true,
  resumed: (name, reply, error, call) => {
    if (!call) return;
    expect(call.fields.text.endsWith(record.user), "another user's text came back", call);
    record.outcomes[call.fields.text] = error?.name ?? "ran";
  },
});

window.say = (key, text) => {
  text += ` by ${record.user}`;
  const channel = app.Channel(key);
  const optimistic = update => {
    update(channel, "latest", lines => [{ text }, ...(lines ?? []).map(line => (key === COPIED ? { ...line } : line))]);
    update(app, "said_by_all", count => count + 1);
  };
  channel.ask("say", { text }, { optimistic }).then(() => "ran", error => error.name).then(outcome => { record.outcomes[text] = outcome; });
};

window.logIn = user => {
  record.user = user;
  hasExpired = false;
  before = {};
  app.renew();
};

/** The connection fails, and the next one is refused. */
window.expire = () => {
  hasExpired = true;
  app[Symbol.for("leftfold.address")][0].reconnect("the test has cut the connection");
};
app.status(() => { if (app.isLoggedOut) before = {}; });

/** The page hears nothing more, until it notices the silence or `drop` is called. */
window.deafen = () => { if (socket) socket.onmessage = null; };
window.pause = ms => new Promise(done => setTimeout(done, ms));
window.drop = () => socket?.close();

/** How many messages a channel has by this list, including the optimistic ones. */
const totalOf = lines => lines.filter(line => !line.number).length + (lines.find(cursor)?.number ?? 0);

function checkList(lines, earlier = [], isCopied = false) {
  const texts = new Set(lines.map(({ text }) => text));
  expect(!texts.has(undefined), "a message has lost its text", lines);
  const numbers = lines.filter(cursor).map(cursor);
  expect(texts.size === lines.length, "a message is drawn twice", lines);
  expect(numbers.every((number, at) => number === numbers[0] - at), "the list has a gap", lines);
  for (const line of earlier) {
    const now = lines.find(({ number }) => number === line.number);
    const hasNewName = now?.body !== line.body;
    if (line.number) expect(now && (now === line || isCopied || hasNewName), "a message is gone, or is another object", [line, lines]);
    else expect(texts.has(line.text) || line.text.startsWith("rude"), "an optimistic message has flickered", [line, lines]);
  }
}

let before = {};

/** The list and the answer whose keys change. */
function checkFiltered(frame) {
  for (const name of ["filtered", "reader"]) {
    expect(frame[name] !== undefined || before[name] === undefined, `${name} has blinked`, frame);
  }
  expect(!frame.reader || frame.reader === record.user, "another user's answer is kept", frame);
  if (app.isLoggedOut) expect(!frame.filtered && !frame.reader, "an answer is kept after the login", frame);
  if (!frame.filtered) return;
  checkList(frame.filtered);
  if (frame.isStale) record.staleFrames++;
  else if (frame[frame.filter]) {
    expect(frame.filtered[0].text === frame[frame.filter][0].text, "a stale list passes for fresh", frame);
  }
}

function checkFrame(frame) {
  checkFiltered(frame);
  const { red, blue, preview, total, user, pending, errors } = frame;
  record.frames++;
  expect(errors.length === 0, "a hook has an error", errors.map(String));
  expect(user === undefined || user === record.user, "another user's answer is shown", user);
  expect(pending.every(({ fields }) => fields.text.endsWith(record.user)), "another user's command is shown", pending);
  for (const name of ["red", "blue"]) {
    if (frame[name] || before[name]) checkList(frame[name] ?? [], before[name], name === COPIED);
  }
  if (preview) checkList(preview);
  if (preview && red) expect(totalOf(preview) === totalOf(red), "two lists of one channel differ", frame);
  if (red && blue && total !== undefined) expect(totalOf(red) + totalOf(blue) === total, "half a transaction", frame);
  expect(document.querySelectorAll("li").length === (red?.length ?? 0) + (blue?.length ?? 0), "the document differs", frame);
  before = window.frame = frame;
}

const Line = memo(({ line }) => <li>{line.text}</li>);

function Chat() {
  const [hasPreview, setHasPreview] = useState(false);
  const [filter, setFilter] = useState("red");
  const { isOutdated } = useStatus(app);
  const hooks = {
    filtered: usePaginated(app.Channel(filter), "latest", {}, { pageSize: PAGE_SIZE, cursor, keepPrevious: true }),
    reader: useLive(app.Desk(filter), "user", {}, { keepPrevious: true }),
    red: usePaginated(app.Channel("red"), "latest", {}, { pageSize: PAGE_SIZE, cursor }),
    blue: usePaginated(app.Channel("blue"), "latest", {}, { pageSize: PAGE_SIZE, cursor }),
    preview: usePaginated(hasPreview ? app.Channel("red") : null, "latest", {}, { pageSize: PAGE_SIZE }),
    total: useLive(app, "said_by_all"),
    user: useLive(app.Desk("front"), "user"),
  };
  const pending = usePending(app);
  useLayoutEffect(() => {
    const shown = Object.fromEntries(Object.entries(hooks).map(([name, { data }]) => [name, data]));
    const errors = Object.values(hooks).flatMap(({ error }) => error ?? []);
    checkFrame({ ...shown, pending, errors, filter, isOutdated, isStale: hooks.filtered.isStale });
    window.toggleFilter = () => setFilter(filter === "red" ? "blue" : "red");
    window.loadMore = name => hooks[name].loadMore();
    window.togglePreview = () => setHasPreview(!hasPreview);
  });
  return ["red", "blue"].map(name => <ol key={name}>{hooks[name].data?.map(line => <Line key={line.text} line={line} />)}</ol>);
}

createRoot(document.querySelector("main")).render(<Chat />);
